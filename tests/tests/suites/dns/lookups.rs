//! What Pods resolve, on a node with the Pod network (n1) and on one without it (n2).

use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::patience::{eventually, seconds};
use tests::pod_network::{PodCluster, pod};
use tests::process::Ran;

use super::fixtures::{
    apply, database, dns_processes, external_name, fixture, glibc, probe, service, slice, wait_for_output,
};

const SEARCH: &str = "search default.svc.cluster.local svc.cluster.local cluster.local example.org";

#[test]
fn pods_resolve_services_with_and_without_the_pod_network() {
    let mut cluster = PodCluster::start(&[]);
    let resolv_conf = cluster.team.folder().join("resolv.conf");
    std::fs::write(&resolv_conf, "nameserver 127.0.0.53\nsearch example.org\n").unwrap();
    let flag = format!("--resolv-conf={}", resolv_conf.display());
    cluster.team.join_agent("n1", &[&flag]);
    cluster.team.join_agent("n2", &[&flag, "--pod-network=false"]);
    let resolvers = [("n1", "127.0.0.53 192.0.2.53"), ("n2", "127.0.0.53 192.0.2.53"), ("n1", "127.0.0.54 192.0.2.54")];
    let _resolvers = resolvers.map(|(node, args)| {
        cluster.spawn_on(node, &format!("exec /usr/bin/python3 '{}' {args}", fixture("resolver.py")))
    });
    cluster.wait_for_network("n1");
    assert!(dns_processes(&cluster.team.data_dir("n1")).is_empty(), "no Pod needs it yet");

    let db = the_first_lookup_succeeds(&cluster);
    real_resolvers_get_every_kind_of_record(&cluster, &db);
    a_node_without_the_pod_network_returns_endpoints(&cluster);
    each_dns_policy_has_its_resolv_conf(&cluster, &db);
    assert_eq!(cluster.exec("own", &probe("burst")).ok(), "800\n");
    bad_clients_harm_nobody(&cluster, &db);

    // The node's resolver changes. The first one that it names is cluster DNS itself, and the second is down.
    let own = cluster.exec("own", "grep nameserver /etc/resolv.conf").ok();
    std::fs::write(&resolv_conf, format!("{own}nameserver 127.0.0.55\nnameserver 127.0.0.54\n")).unwrap();
    wait_for_output(&cluster.admin(), "own", &glibc("db.example.org"), "192.0.2.54\n");
    cluster.admin().delete("service", "outside");
    wait_for_output(&cluster.admin(), "own", &glibc("outside"), "-\n");
}

/// Returns the cluster IP of `db`.
fn the_first_lookup_succeeds(cluster: &PodCluster) -> String {
    let script = format!("{}; exec sleep 1000", glibc("db"));
    let mut own = pod("own", "n1", &script);
    (own["spec"]["hostname"], own["spec"]["subdomain"]) = (json!("w-0"), json!("job"));
    let many: Vec<String> = (1..=200).map(|host| format!("203.0.113.{host}")).collect();
    let objects = [
        service("job", &json!({"clusterIP": "None", "selector": {"app": "own"}})),
        service("large", &json!({"clusterIP": "None", "ports": [{"name": "sql", "port": 5432}]})),
        slice("large", 5432, &many),
        external_name("outside", "db.example.org"),
        external_name("big", "big.example.org"),
        external_name("inside", "db.default.svc.cluster.local"),
        external_name("loop", "loop.default.svc.cluster.local"),
        slice("db", 6432, &["192.0.2.7"]),
        database("db"),
        own,
        pod("host", "n2", &script),
    ];
    let client = cluster.admin();
    apply(&client, &objects);
    let db = client.get("service", "db")["spec"]["clusterIP"].as_str().unwrap().to_owned();
    for (pod, expected) in [("own", db.as_str()), ("host", "192.0.2.7")] {
        cluster.ip(pod);
        let first = eventually(seconds(60), || {
            Some(client.logs(pod, None)?).filter(|log| !log.is_empty()).ok_or("no output".to_owned())
        });
        assert_eq!(first.trim(), expected, "{pod}");
    }
    db
}

fn real_resolvers_get_every_kind_of_record(cluster: &PodCluster, db: &str) {
    let (ip, client) = (cluster.ip("own"), cluster.admin());
    let dashed = format!("{}.default.pod.cluster.local", ip.replace('.', "-"));
    wait_for_output(&client, "own", &glibc("job"), &format!("{ip}\n"));
    let names = format!(
        "db DB.Default db.default.svc.cluster.local. inside {dashed} outside db.example.org none loop.default.svc.cluster.local."
    );
    let expected = format!("{db}\n{db}\n{db}\n{db}\n{ip}\n192.0.2.53\n192.0.2.53\n-\n-\n");
    assert_eq!(cluster.exec("own", &glibc(&names)).ok(), expected);
    // These need TCP: to the Pod, or to the node's resolver.
    let counts = "for name in large big big.example.org; do getent hosts $name | wc -l; done";
    assert_eq!(cluster.exec("own", counts).ok(), "200\n100\n100\n");

    let musl = cluster.team.folder().join("musl-lookup");
    Ran::run(Command::new("musl-gcc").arg("-static").arg(fixture("lookup.c")).arg("-o").arg(&musl)).ok();
    let script = format!("for name in db inside outside job none; do '{}' $name || echo -; done", musl.display());
    assert_eq!(cluster.exec("own", &script).ok(), format!("{db}\n{db}\n192.0.2.53\n{ip}\n-\n"));

    let script = format!(
        "busybox nslookup -type=srv _sql._tcp.db.default.svc.cluster.local; busybox nslookup {db}; busybox nslookup {ip}"
    );
    let output = cluster.exec("own", &script).ok();
    for record in ["0 100 5432 db.default.svc", "name = db.default.svc", "name = w-0.job.default.svc"] {
        assert!(output.contains(record), "{record}: {output}");
    }
}

fn a_node_without_the_pod_network_returns_endpoints(cluster: &PodCluster) {
    let expected = format!("192.0.2.7\n192.0.2.53\n192.0.2.53\n{}\n", cluster.ip("own"));
    wait_for_output(&cluster.admin(), "host", &glibc("inside outside db.example.org w-0.job"), &expected);
    cluster.admin().wait_for_event("host", "Connect to db:6432 instead of db:5432");
    assert!(!cluster.admin().events("own").contains("ServicePortNotTranslated"));

    // Port 443 stays free until a Pod needs it.
    cluster.exec("host", r#"python3 -c 'import socket; socket.create_server(("", 443))'"#).ok();
    let ca = cluster.team.data_dir("a").join("pki/ca.crt");
    let version = format!("curl -sS --noproxy '*' --cacert '{}' https://kubernetes.default.svc/version", ca.display());
    for pod in ["host", "own"] {
        assert!(cluster.exec(pod, &version).ok().contains("gitVersion"), "{pod}");
    }
}

fn each_dns_policy_has_its_resolv_conf(cluster: &PodCluster, db: &str) {
    let service = Client::at(cluster.admin().data(), "kube-system").get("service", "kube-dns");
    let dns = service["spec"]["clusterIP"].as_str().unwrap();
    let config =
        json!({"nameservers": ["192.0.2.1"], "searches": ["a.example"], "options": [{"name": "ndots", "value": "2"}]});
    let cases: [(&str, Value, String); 5] = [
        (
            "merged",
            json!({"dnsConfig": config}),
            format!("nameserver {dns}\nnameserver 192.0.2.1\n{SEARCH} a.example\noptions ndots:2\n{db}\n"),
        ),
        // The node's 127.0.0.53 is out of the Pod's reach.
        ("default", json!({"dnsPolicy": "Default"}), format!("nameserver {dns}\nsearch example.org\n192.0.2.53\n")),
        (
            "none",
            json!({"dnsPolicy": "None", "dnsConfig": {"nameservers": ["127.0.0.1"]}}),
            "nameserver 127.0.0.1\n-\n".into(),
        ),
        ("node", json!({"hostNetwork": true}), "nameserver 127.0.0.53\nsearch example.org\n192.0.2.53\n".into()),
        (
            "both",
            json!({"hostNetwork": true, "dnsPolicy": "ClusterFirstWithHostNet"}),
            format!("nameserver {dns}\n{SEARCH}\noptions ndots:5\n{db}\n"),
        ),
    ];
    let pods = cases.each_ref().map(|(name, spec, _)| {
        let mut pod = pod(name, "n1", &format!("cat /etc/resolv.conf; {}", glibc("db")));
        pod["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        pod
    });
    apply(&cluster.admin(), &pods);
    for (name, _, expected) in cases {
        assert_eq!(cluster.finish(name), expected, "{name}");
    }
}

fn bad_clients_harm_nobody(cluster: &PodCluster, db: &str) {
    let (client, process) = (cluster.admin(), dns_processes(&cluster.team.data_dir("n1")));
    assert_eq!(cluster.exec("own", &probe("malformed db.default.svc.cluster.local")).ok(), "1\n", "FORMERR");
    cluster.run(&pod("flood", "n1", &probe("flood large.default.svc.cluster.local")));
    eventually(seconds(60), || Some(client.logs("flood", None)?).filter(|log| !log.is_empty()).ok_or(String::new()));
    let script = format!("{}; getent hosts large | wc -l", glibc("db db.example.org"));
    wait_for_output(&client, "own", &script, &format!("{db}\n192.0.2.53\n200\n"));
    assert_eq!(client.get("pod", "flood")["status"]["phase"], "Running");
    client.delete("pod", "flood");
    for what in ["TCP connections over the limit (latest client: 10.", "queries over the", "queries of a flood"] {
        eventually(seconds(60), || cluster.team.log("n1").contains(what).then_some(()).ok_or(what.to_owned()));
    }
    assert_eq!((process.len(), dns_processes(&cluster.team.data_dir("n1"))), (1, process));
    assert!(cluster.exec("own", &probe("latency db.default.svc.cluster.local 100")).ok().starts_with("100 queries"));

    let subnet = cluster.wait_for_network("n1");
    let gateway = subnet.replace(".0/24", ".1");
    let ask = probe(&format!("is_served {gateway} 20053"));
    eventually(seconds(60), || {
        Some(cluster.on("n1", &ask).ok()).filter(|served| served == "True True\n").ok_or(subnet.clone())
    });
    cluster.on("outside", &format!("ip route add {subnet} via {}", cluster.team.host("n1"))).ok();
    assert_eq!(cluster.on("outside", &ask).ok(), "False False\n");
}

//! Turning the Pod network on and off, changing its ranges, and removing it.

use serde_json::json;
use tests::patience::{eventually, seconds};
use tests::pod_network::{PodCluster, pod};
use tests::process::binary;
use tests::team::{Setup, Team};

use super::{SERVE, ask, network_of, wait_for_output, wait_until_clean};

#[track_caller]
fn wait_for_network(cluster: &PodCluster, machine: &str, expected: &str) {
    eventually(seconds(60), || match network_of(cluster, machine) {
        network if network == expected => Ok(()),
        network => Err(network),
    });
}

#[test]
fn dev_has_the_pod_network_only_on_request_and_removes_it_at_its_end() {
    let mut cluster = PodCluster { team: Team::prepare(Setup { network: true, machines: 1, ..Setup::default() }) };
    let before = network_of(&cluster, "d");
    cluster.on("d", "sysctl net.ipv4.ip_forward=0").ok();
    let kubeconfig = cluster.team.data_dir("d").join("admin.kubeconfig");
    let run = format!("KUBECONFIG={} {} job run --image busybox", kubeconfig.display(), binary("raftsman").display());

    cluster.team.start_as("d", &["dev", "--pod-network", "--pod-cidr", "10.20.0.0/16"]);
    let addresses = cluster.on("d", &format!("{run} -- ip -4 -brief address show dev eth0")).ok();
    assert!(addresses.contains(" 10.20.0.2/32"), "{addresses}");
    cluster.on("d", &format!("{run} --detach -- sh -c '{SERVE}'")).ok();
    eventually(seconds(60), || match cluster.on("d", &ask("10.20.0.3")) {
        ran if ran.code == Some(0) => Ok(()),
        ran => Err(ran.to_string()),
    });
    assert_eq!(cluster.team.stop("d"), Some(0));
    assert_eq!((network_of(&cluster, "d"), cluster.leftovers("d")), (before.clone(), Vec::new()));
    assert_eq!(cluster.on("d", "sysctl -n net.ipv4.ip_forward").ok(), "0\n");

    cluster.team.start_as("d", &["dev"]);
    let namespace = "readlink /proc/self/ns/net";
    assert_eq!(cluster.on("d", &format!("{run} -- {namespace}")).ok(), cluster.on("d", namespace).ok());
    assert_eq!(network_of(&cluster, "d"), before);
    cluster.team.stop("d");
}

#[test]
fn the_ranges_move_and_the_network_is_turned_off_without_harming_pods() {
    let mut cluster = PodCluster::start(&[]);
    let before = network_of(&cluster, "n1");
    cluster.team.join_agent("n1", &[]);
    let address = cluster.run(&pod("old", "n1", SERVE));

    // An agent in a new mount namespace would not see the mount either.
    cluster.team.kill("n1");
    cluster.on("n1", &format!("umount {}/agent/network/pods/*", cluster.team.data_dir("n1").display())).ok();
    cluster.team.restart("n1");
    eventually(seconds(60), || match cluster.leftovers("n1") {
        held if held.iter().any(|item| item.starts_with("mount ")) => Ok(()),
        held => Err(format!("{held:?}")),
    });
    let (data, snapshot) = (cluster.team.data_dir("a"), cluster.team.folder().join("early.snap"));
    let (data, snapshot, program) = (data.display(), snapshot.display(), binary("raftsman").display().to_string());
    cluster
        .on(
            "a",
            &format!(
                "{program} snapshot save {snapshot} --pki-dir {data}/pki --store-endpoints https://127.0.0.1:2379"
            ),
        )
        .ok();

    for flag in ["--pod-cidr=10.20.0.0/16", "--service-cidr=10.21.0.0/16"] {
        let refusal = cluster.team.fails("a", &["server", flag], 1);
        assert!(refusal.contains("while Pod default/old uses that range"), "{refusal}");
    }
    let refusal = cluster.team.fails("a", &["server", "--service-cidr=10.50.0.0/16"], 1);
    assert!(refusal.contains("overlaps the Service range 10.50.0.0/16"), "{refusal}");

    // The old Pod keeps its network until it ends, and new ones get the node's.
    cluster.team.start_as("a", &["server", "--pod-network=false"]);
    cluster.admin().wait_for("node", "n1", seconds(60), |node| {
        !node["status"]["declaredFeatures"].to_string().contains("PodNetwork")
    });
    assert_eq!(cluster.run(&pod("new", "n1", "exec sleep 600")), cluster.team.host("n1"));
    cluster.team.restart("n1");
    wait_for_output("old", || cluster.exec("new", &ask(&address)));
    cluster.admin().delete("pod", "old");
    wait_until_clean(&cluster, "n1");
    wait_for_network(&cluster, "n1", &before);

    cluster.team.start_as("a", &["server", "--pod-network", "--pod-cidr=10.20.0.0/16", "--service-cidr=10.21.0.0/16"]);
    assert_eq!(cluster.wait_for_network("n1"), "10.20.0.0/24");
    assert_eq!(cluster.run(&pod("moved", "n1", SERVE)), "10.20.0.2");
    assert_eq!(cluster.admin().get("pod", "new")["status"]["podIP"], json!(cluster.team.host("n1")));

    // A restore brings back the old ranges, and the node follows.
    cluster.team.kill("a");
    let restore = format!(
        "{program} snapshot restore {snapshot} --name a --data-dir {data} --recovery-key {data}.old/recovery.key"
    );
    cluster.on("a", &format!("mv {data} {data}.old && {restore}")).ok();
    cluster.team.start_as("a", &["server"]);
    wait_for_output("0", || cluster.on("n1", r"ip route | grep -c '10\.2[01]\.0\.'"));
    assert!(cluster.run(&pod("restored", "n1", SERVE)).starts_with("10.48.0."));

    cluster.team.join_agent("n2", &["--pod-network=false"]);
    assert!(cluster.team.raftsman(&["status"]).ok().contains("nodes without the Pod network: n2;"));

    cluster.team.stop("n1");
    let reset = format!("{program} node reset-network");
    assert!(cluster.on("n1", &reset).fails(1).contains("--force"));
    // After the reset, the harness could not find this container by its namespace.
    let uid = cluster.admin().get("pod", "restored")["metadata"]["uid"].as_str().unwrap().to_owned();
    let start = cluster.team.data_dir("n1").join(format!("agent/pods/{uid}/main/0/start"));
    let pid = cluster.on("n1", &format!("sed -n 's/^pid=//p' {}", start.display())).ok();
    cluster.on("n1", &format!("{reset} --force")).ok();
    cluster.on("n1", &format!("kill -9 {pid}")).ok();
    assert_eq!((network_of(&cluster, "n1"), cluster.leftovers("n1")), (before, Vec::new()));
}

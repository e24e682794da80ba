//! Containers, probes, hooks, sysctls, port-forward and debug containers all see the Pod's own network.

use serde_json::json;
use tests::patience::{eventually, seconds};
use tests::pod_network::{PodCluster, pod};

use super::{condition, container, wait_until_clean};

const NAMESPACES: &str = "readlink /proc/self/ns/net /proc/self/ns/ipc";

#[test]
fn everything_of_a_pod_follows_its_sandbox() {
    let cluster = PodCluster::start(&["n1"]);
    init_and_main_containers_share_namespaces(&cluster);
    a_failed_sandbox_is_reported_and_blocks_nobody(&cluster);
    probes_hooks_and_sessions_reach_the_pod(&cluster);
    only_host_ports_conflict(&cluster);
    cluster.admin().kubectl(&["delete", "pods", "--all"]).ok();
    wait_until_clean(&cluster, "n1");
}

fn init_and_main_containers_share_namespaces(cluster: &PodCluster) {
    let script = format!(
        "{NAMESPACES}; echo $POD $HOST $(hostname -I) $(ls /sys/class/net/eth0/address) \
         $(cat /proc/sys/net/ipv4/tcp_keepalive_time) $(ipcs -m | grep -c 4711)"
    );
    let mut steps = pod("steps", "n1", &script);
    let field = |name: &str, path: &str| json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}});
    steps["spec"]["containers"][0]["env"] = json!([field("POD", "status.podIP"), field("HOST", "status.hostIP")]);
    steps["spec"]["initContainers"] = json!([container("init", &format!("{NAMESPACES}; ipcmk -M 4711 > /dev/null"))]);
    steps["spec"]["securityContext"] = json!({"sysctls": [{"name": "net.ipv4.tcp_keepalive_time", "value": "77"}]});
    cluster.apply(&steps);
    let (main, init) = (cluster.finish("steps"), cluster.admin().logs("steps", Some("init")).unwrap());
    // The address outlasts the sandbox.
    wait_until_clean(cluster, "n1");
    let ended = cluster.admin().get("pod", "steps");
    let (ip, host) = (ended["status"]["podIP"].as_str().unwrap(), cluster.team.host("n1"));
    assert_ne!(ip, host);
    assert_eq!(main, format!("{init}{ip} {host} {ip} /sys/class/net/eth0/address 77 1\n"));
    assert_eq!(ended["status"]["podIPs"], json!([{"ip": ip}]));
    assert_eq!(condition(&ended, "PodReadyToStartContainers"), "False");
    assert_ne!(cluster.on("n1", "cat /proc/sys/net/ipv4/tcp_keepalive_time").ok(), "77\n");

    let mut on_host = pod("on-host", "n1", "readlink /proc/self/ns/net");
    on_host["spec"]["hostNetwork"] = json!(true);
    cluster.apply(&on_host);
    assert_eq!(cluster.finish("on-host"), cluster.on("n1", "readlink /proc/self/ns/net").ok());
    assert_eq!(cluster.admin().get("pod", "on-host")["status"]["podIP"], host);
}

fn a_failed_sandbox_is_reported_and_blocks_nobody(cluster: &PodCluster) {
    let mut broken = pod("broken", "n1", "true");
    broken["spec"]["securityContext"] = json!({"sysctls": [{"name": "net.ipv4.no_such_setting", "value": "1"}]});
    cluster.apply(&broken);
    let admin = cluster.admin();
    admin.wait_for_event("broken", "FailedCreatePodSandBox");
    assert!(admin.events("broken").contains("net/ipv4/no_such_setting"), "{}", admin.events("broken"));
    let waiting = admin.wait_for("pod", "broken", seconds(60), |pod| pod["status"]["containerStatuses"].is_array());
    assert_eq!(condition(&waiting, "PodReadyToStartContainers"), "False");
    assert_eq!(waiting["status"]["containerStatuses"][0]["state"]["waiting"]["reason"], "ContainerCreating");
}

fn probes_hooks_and_sessions_reach_the_pod(cluster: &PodCluster) {
    let admin = cluster.admin();
    let serve = |address: &str, port: u16| format!("exec python3 -u -m http.server -d /etc -b {address} {port}");
    let mut web = pod("web", "n1", &serve("0.0.0.0", 8080));
    let main = &mut web["spec"]["containers"][0];
    main["startupProbe"] = json!({"tcpSocket": {"port": 8080}, "periodSeconds": 1, "failureThreshold": 120});
    main["readinessProbe"] =
        json!({"httpGet": {"path": "/hostname", "port": 8080}, "periodSeconds": 1, "timeoutSeconds": 20});
    main["lifecycle"] = json!({"preStop": {"httpGet": {"path": "/pre-stop", "port": 8080}}});
    let mut sidecar = container("private", &serve("127.0.0.1", 9090));
    sidecar["restartPolicy"] = json!("Always");
    web["spec"]["initContainers"] = json!([sidecar]);
    let ip = cluster.run(&web);
    admin.wait_for_condition("pod", "web", "Ready", seconds(120));
    assert_eq!(condition(&admin.get("pod", "web"), "PodReadyToStartContainers"), "True");
    assert_eq!(cluster.exec("web", "hostname -I").ok().trim(), ip);

    let port = tests::process::free_port();
    let forward = admin.kubectl_command(&["port-forward", "pod/web", &format!("{port}:9090")]);
    let words: Vec<_> = std::iter::once(forward.get_program()).chain(forward.get_args()).collect();
    let mut command = std::process::Command::new("sh");
    let script = format!(
        "\"$@\" > /dev/null & trap \"kill $!\" EXIT; curl -sf --retry 60 --retry-delay 1 --retry-all-errors 127.0.0.1:{port}/hostname"
    );
    command.args(["-c", &script, "sh"]).args(words);
    command.envs(forward.get_envs().filter_map(|(name, value)| Some((name, value?))));
    eventually(seconds(60), || match cluster.exec("web", "curl -sf 127.0.0.1:9090/hostname") {
        ran if ran.stdout == "web\n" => Ok(()),
        ran => Err(ran.to_string()),
    });
    assert_eq!(tests::process::Ran::run(&mut command).ok(), "web\n");

    let script = "curl -sf 127.0.0.1:9090/hostname";
    admin.kubectl(&["debug", "web", "--image=busybox", "-c", "debug", "--", "sh", "-c", script]).ok();
    eventually(seconds(60), || match admin.logs("web", Some("debug"))? {
        log if log == "web\n" => Ok(()),
        log => Err(log),
    });

    // The finalizer keeps the log.
    admin.kubectl(&["patch", "pod", "web", "-p", r#"{"metadata": {"finalizers": ["example.com/keep"]}}"#]).ok();
    admin.kubectl(&["delete", "pod", "web", "--grace-period=20", "--wait=false"]).ok();
    eventually(seconds(60), || match admin.logs("web", Some("main"))? {
        log if log.contains("GET /pre-stop") => Ok(()),
        log => Err(log),
    });
    admin.patch("pod", "web", &json!({"metadata": {"finalizers": null}}));
    admin.kubectl(&["delete", "pod", "web", "--grace-period=1", "--ignore-not-found"]).ok();
}

fn only_host_ports_conflict(cluster: &PodCluster) {
    let with_port = |name: &str, host_port: u16| {
        let mut pod = pod(name, "n1", "exec sleep 600");
        pod["spec"]["containers"][0]["ports"] = json!([{"containerPort": 5432, "hostPort": host_port}]);
        pod["spec"]["initContainers"] = json!([container("init", "true")]);
        pod
    };
    assert_ne!(cluster.run(&with_port("one", 0)), cluster.run(&with_port("two", 15432)));
    cluster.apply(&with_port("three", 15432));
    cluster.admin().wait_for_event("three", "Waiting for host port 15432/TCP, which Pod default/two uses");
    cluster.admin().delete("pod", "two");
    cluster.ip("three");
}

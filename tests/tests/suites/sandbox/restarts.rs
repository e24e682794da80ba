//! A sandbox keeps its network when the agent is restarted, also with the Pod network turned on or off.

use std::fs;

use serde_json::{Value, json};
use tests::patience::{eventually, seconds};
use tests::pod_network::{PodCluster, pod};
use tests::team::{Setup, Team};

use super::wait_until_clean;

/// A Pod whose container prints its network namespace, and fails once when its file appears.
fn restarting(cluster: &PodCluster, name: &str) -> Value {
    let script = format!("readlink /proc/self/ns/net; until rm /mnt/{name} 2> /dev/null; do sleep 0.2; done; exit 1");
    let mut pod = pod(name, "n1", &script);
    pod["spec"]["restartPolicy"] = json!("OnFailure");
    pod["spec"]["volumes"] = json!([{"name": "v", "hostPath": {"path": cluster.team.folder()}}]);
    pod["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/mnt"}]);
    pod
}

/// The network namespace of this run of the Pod's container, and the Pod's address.
fn network_of(cluster: &PodCluster, name: &str, restarts: u32) -> (String, String) {
    eventually(seconds(90), || {
        let status = cluster.admin().get("pod", name)["status"].clone();
        let container = &status["containerStatuses"][0];
        let is_there = container["restartCount"] == restarts && container["state"]["running"].is_object();
        match cluster.admin().logs(name, None).unwrap_or_default() {
            log if is_there && log.starts_with("net:") => Ok((log, status["podIP"].as_str().unwrap().to_owned())),
            _ => Err(format!("{status}\n{}", cluster.admin().events(name))),
        }
    })
}

fn restart_agent(team: &mut Team, flag: &str) {
    team.kill("n1");
    team.start_as("n1", &["agent", flag]);
}

#[test]
fn a_pod_keeps_its_network_when_the_nodes_mode_changes() {
    let mut cluster = PodCluster { team: Team::start_with(Setup { network: true, ..Setup::default() }) };
    cluster.team.join_agent("n1", &["--pod-network=false"]);
    let mut old = restarting(&cluster, "old");
    old["spec"]["securityContext"] = json!({"sysctls": [{"name": "net.ipv4.tcp_keepalive_time", "value": "77"}]});
    cluster.apply(&old);
    let on_host = network_of(&cluster, "old", 0);
    assert_eq!(on_host.1, cluster.team.host("n1"));
    cluster.admin().wait_for_event("old", "net.* sysctls are ignored");

    restart_agent(&mut cluster.team, "--pod-network");
    cluster.apply(&restarting(&cluster, "new"));
    let own = network_of(&cluster, "new", 0);
    assert!(own.0 != on_host.0 && own.1 != on_host.1, "{own:?}");
    fs::write(cluster.team.folder().join("old"), "").unwrap();
    assert_eq!(network_of(&cluster, "old", 1), on_host);

    // This container exits while no agent runs, so only the sandbox holds its namespace.
    cluster.team.kill("n1");
    let trigger = cluster.team.folder().join("new");
    fs::write(&trigger, "").unwrap();
    eventually(seconds(60), || if trigger.exists() { Err("the container still waits".to_owned()) } else { Ok(()) });
    restart_agent(&mut cluster.team, "--pod-network=false");
    assert_eq!(network_of(&cluster, "new", 1), own);

    // As after a reboot, the containers and the pinned namespace are gone.
    restart_agent(&mut cluster.team, "--pod-network");
    cluster.apply(&restarting(&cluster, "rebuilt"));
    let before = network_of(&cluster, "rebuilt", 0);
    cluster.team.kill("n1");
    tests::netns::clear_pods(&cluster.team.data_dir("n1").join("agent/network"));
    restart_agent(&mut cluster.team, "--pod-network");
    assert_eq!(network_of(&cluster, "rebuilt", 1).1, before.1);
    assert_eq!(cluster.exec("rebuilt", "hostname -I").ok().trim(), before.1);

    // A Pod that is deleted while no agent runs is an orphan.
    cluster.team.kill("n1");
    cluster.admin().kubectl(&["delete", "pods", "--all", "--force"]).ok();
    restart_agent(&mut cluster.team, "--pod-network");
    wait_until_clean(&cluster, "n1");
}

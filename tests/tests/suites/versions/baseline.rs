//! Below the baseline, nothing is served, and an agent gets no new Pods.

use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster, Daemon, job};
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::process::{Ran, assert_has, binary};

use super::HELD;

/// The messages of the findings of this kind in `raftsman status`.
pub fn findings(client: &Client, reason: &str) -> Vec<String> {
    let ran = client.raftsman(&["status", "-o", "json"]);
    let report: Value = serde_json::from_str(&ran.stdout).unwrap_or_else(|_| panic!("{ran}"));
    let all = ["errors", "warnings"].into_iter().flat_map(|list| report[list].as_array().unwrap());
    let wanted = all.filter(|finding| finding["reason"] == reason);
    wanted.map(|finding| finding["message"].as_str().unwrap().to_owned()).collect()
}

pub fn wait_for_log(daemon: &Daemon, text: &str) {
    eventually(seconds(90), || if daemon.log().contains(text) { Ok(()) } else { Err(daemon.log()) });
}

#[test]
fn on_etcd_the_operator_raises_the_first_version_and_an_older_server_is_refused() {
    let etcd = Members::start_with(Setup { count: 1, ..Setup::of(Program::Etcd) });
    let command = |flags: &[&str]| {
        let mut command = Command::new(binary("raftsman"));
        command.args(["apiserver", "--store-endpoints", &etcd.client_url(0)]);
        command.args(["--listen-api", &format!("{}:6443", etcd.host(0))]);
        command.arg("--pki-dir").arg(etcd.pki().join("a")).args(flags);
        command
    };
    let launch = |flags: &[&str]| Daemon::launch(etcd.folder(), "apiserver", command(flags));
    let client = etcd.admin(0, "default");
    let mut server = launch(&HELD);
    server.wait_ready();
    server.stop();
    // Release 0.1 leaves neither key behind.
    for key in ["/registry/raftsman.io/servers/", "/registry/raftsman.io/version"] {
        etcd.etcdctl([0], &["del", "--prefix", key]).ok();
    }
    server = launch(&[]);
    let way_out = "start one server with --max-cluster-version 6";
    wait_for_log(&server, way_out);
    assert_has(&client.kubectl(&["create", "configmap", "settings"]).fails(1), &[way_out]);
    server.stop();

    server = launch(&["--max-cluster-version", "6"]);
    server.wait_ready();
    client.kubectl(&["create", "configmap", "settings"]).ok();
    server.stop();
    assert_has(&Ran::run(&mut command(&HELD)).fails(1), &["the cluster is at version 6"]);
    assert_has(&Ran::run(&mut command(&["--max-cluster-version", "4"])).fails(2), &["stop all servers"]);
}

#[test]
fn an_outdated_agent_gets_no_pod_until_it_is_upgraded() {
    let cluster = Cluster::start(&[]);
    let client = cluster.client();
    let status = json!({
        "capacity": {"cpu": "4", "memory": "1Gi", "pods": "10"},
        "conditions": [{"type": "Ready", "status": "True"}],
        "nodeInfo": {"kubeletVersion": "v1.36.0+raftsman.0.4.0"},
        "declaredFeatures": ["Checkpoints", "Files", "GracefulFencing", "LogRetention", "RunDeadline"],
    });
    let metadata = json!({"name": "old", "labels": {"age": "old"}});
    client.create(&json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status}));
    assert_has(&findings(&client, "AgentOutdated").concat(), &["get no new Pods", "old (v1.36.0+raftsman.0.4.0)"]);

    let spec = json!({"nodeName": "old", "containers": [{"name": "c", "image": "any"}]});
    let named = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "named"}, "spec": spec});
    let rejected = client.kubectl_with(&["create", "-f", "-"], &named.to_string()).fails(1);
    assert_has(&rejected, &["node old has an agent older than 0.5.0"]);

    let mut waiting: Value = serde_json::from_str(&job("waits", "true", "")).unwrap();
    waiting["spec"]["template"]["spec"]["nodeSelector"] = json!({"age": "old"});
    waiting["spec"]["template"]["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
    client.create(&waiting);
    eventually(seconds(60), || {
        let why = client.raftsman(&["job", "why", "waits"]);
        if why.stdout.contains("1 node(s) need an agent upgrade") { Ok(()) } else { Err(why.to_string()) }
    });

    let upgraded = json!({"status": {"declaredFeatures": api::node_features::DECLARED}}).to_string();
    client.kubectl(&["patch", "node", "old", "--subresource=status", "--type=merge", "-p", &upgraded]).ok();
    eventually(seconds(60), || match client.list("pods", "job-name=waits").pop() {
        Some(pod) if pod["spec"]["nodeName"] == "old" => Ok(()),
        pod => Err(format!("{pod:?}")),
    });
    assert_eq!(findings(&client, "AgentOutdated"), [""; 0]);
}

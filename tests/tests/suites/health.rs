//! Probes, hooks and last words of real Pods.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::io::{BufRead, BufReader};

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::patience::seconds;
use tests::peers::peer;
use tests::process::free_port;

/// A Pod with one container that runs a script; `more` are further fields of the container.
fn pod(name: &str, restart: &str, script: &str, more: Value) -> Value {
    let mut container = json!({"name": "main", "image": "i", "command": ["/bin/sh", "-c", script]});
    for (field, value) in more.as_object().unwrap() {
        container[field] = value.clone();
    }
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {"restartPolicy": restart, "terminationGracePeriodSeconds": 1, "containers": [container]},
    })
}

/// Waits until the status of the Pod's only container is as it should be.
#[track_caller]
fn until(client: &Client, name: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let status = |pod: &Value| pod["status"]["containerStatuses"][0].clone();
    status(&client.wait_for("pod", name, seconds(60), |pod| holds(&status(pod))))
}

#[test]
fn a_pod_is_ready_when_its_port_answers() {
    let client = Cluster::shared("readiness");
    let port = free_port();
    let folder = tempfile::tempdir().unwrap();
    let open = folder.path().join("open").display().to_string();
    let serve = format!(
        "import os, socket, time\nwhile not os.path.exists('{open}'): time.sleep(0.1)\n\
         s = socket.create_server(('', {port})); time.sleep(600)"
    );
    let probe = json!({"tcpSocket": {"port": "web"}, "periodSeconds": 1});
    let more = json!({"command": ["python3", "-c", serve], "readinessProbe": probe, "ports": [{"name": "web", "containerPort": port}]});
    client.create(&pod("p", "Never", "", more));
    until(&client, "p", |status| status["started"] == true && status["ready"] == false);
    client.wait_for_event("p", "Readiness probe failed: dial tcp ");
    std::fs::write(&open, "").unwrap();
    until(&client, "p", |status| status["ready"] == true);
    client.wait_for_condition("pod", "p", "Ready", seconds(10));
}

#[test]
fn a_grpc_service_tells_its_health() {
    let client = Cluster::shared("grpc-health");
    let url = |port: u16| format!("http://127.0.0.1:{port}");
    let (clients, peers) = (free_port(), free_port());
    let etcd = peer("etcd").display().to_string();
    let script = format!(
        "exec {etcd} --data-dir /srv/etcd --listen-client-urls {0} --advertise-client-urls {0} --listen-peer-urls {1} \
         --initial-advertise-peer-urls {1} --initial-cluster default={1}",
        url(clients),
        url(peers)
    );
    let probe = json!({"grpc": {"port": clients}, "periodSeconds": 1});
    let more = json!({"readinessProbe": probe, "volumeMounts": [{"name": "v", "mountPath": "/srv"}]});
    let mut pod = pod("p", "Never", &script, more);
    pod["spec"]["volumes"] = json!([{"name": "v", "emptyDir": {}}]);
    client.create(&pod);
    until(&client, "p", |status| status["ready"] == true);
    client.delete("pod", "p");
}

#[test]
fn a_container_that_is_not_alive_begins_anew() {
    let client = Cluster::shared("liveness");
    let closed = free_port();
    let probe = json!({"httpGet": {"port": closed}, "periodSeconds": 1, "failureThreshold": 2});
    client.create(&pod("p", "Always", "sleep 600", json!({"livenessProbe": probe})));
    let status = until(&client, "p", |status| status["restartCount"].as_i64() >= Some(1));
    assert_eq!(status["lastState"]["terminated"]["exitCode"], 137, "sleep is not told to end by SIGTERM");
    client.wait_for_event("p", "Container main failed liveness probe, will be restarted");
    client.wait_for_event("p", "Liveness probe failed: Get \"http://");
}

#[test]
fn last_words_are_read_from_the_file_or_the_output() {
    let client = Cluster::shared("last-words");
    let message = |name: &str| {
        let status = until(&client, name, |status| status["state"]["terminated"].is_object());
        status["state"]["terminated"]["message"].clone()
    };
    client.create(&pod("file", "Never", "echo why > /dev/termination-log; exit 3", json!({})));
    let fallback = json!({"terminationMessagePolicy": "FallbackToLogsOnError"});
    client.create(&pod("output", "Never", "echo printed; exit 3", fallback));
    assert_eq!(message("file"), "why\n");
    assert_eq!(message("output"), "printed\n");
}

#[test]
fn an_exit_code_may_mean_once_more() {
    let client = Cluster::shared("rules");
    let rules = json!([{"action": "Restart", "exitCodes": {"operator": "In", "values": [42]}}]);
    // Files of the container are new at each start; this one lies on the Pod's volume.
    let script = "test -e /srv/again && exit 7; touch /srv/again; exit 42";
    let more = json!({"restartPolicy": "Never", "restartPolicyRules": rules, "volumeMounts": [{"name": "v", "mountPath": "/srv"}]});
    let mut pod = pod("p", "Never", script, more);
    pod["spec"]["volumes"] = json!([{"name": "v", "emptyDir": {}}]);
    client.create(&pod);
    let status = until(&client, "p", |status| status["state"]["terminated"]["exitCode"] == 7);
    assert_eq!(status["restartCount"], 1);
}

#[test]
fn what_follows_a_sidecar_waits_for_its_startup_probe() {
    let client = Cluster::shared("startup");
    let port = free_port();
    let serve = format!("import socket, time; time.sleep(2); s = socket.create_server(('', {port})); time.sleep(600)");
    let probe = json!({"tcpSocket": {"port": port}, "periodSeconds": 1, "failureThreshold": 30});
    let connect = format!("import socket; socket.create_connection(('127.0.0.1', {port})); print('connected')");
    let mut pod = pod("p", "Never", "", json!({"command": ["python3", "-c", connect]}));
    pod["spec"]["initContainers"] = json!([{
        "name": "server", "image": "i", "command": ["python3", "-c", serve], "restartPolicy": "Always", "startupProbe": probe,
    }]);
    client.create(&pod);
    until(&client, "p", |status| status["state"]["terminated"]["exitCode"] == 0);
}

/// Commands in the container: as probes, and as hooks at its start and end.
#[test]
fn hooks_run_after_the_start_and_before_the_end() {
    let client = Cluster::shared("hooks");
    let note = |word: &str| json!({"exec": {"command": ["/bin/sh", "-c", format!("echo {word} >> /srv/notes")]}});
    let script = "echo up; trap 'cat /srv/notes; exit 0' TERM; while true; do sleep 0.1; done";
    let more = json!({
        "lifecycle": {"postStart": note("begun"), "preStop": note("ending")},
        "readinessProbe": {"exec": {"command": ["grep", "-q", "begun", "/srv/notes"]}, "periodSeconds": 1},
        "volumeMounts": [{"name": "v", "mountPath": "/srv"}],
    });
    let mut pod = pod("p", "Never", script, more);
    pod["spec"]["volumes"] = json!([{"name": "v", "emptyDir": {}}]);
    pod["spec"]["terminationGracePeriodSeconds"] = json!(20);
    client.create(&pod);
    until(&client, "p", |status| status["ready"] == true);
    let mut logs = client.kubectl_command(&["logs", "-f", "p", "--namespace", &client.namespace]);
    let mut logs = logs.stdout(std::process::Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(logs.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "up", "from here on it follows");
    client.delete("pod", "p");
    assert_eq!(lines.collect::<Vec<String>>(), ["begun", "ending"]);
    logs.wait().unwrap();
}

//! A Pod ends only when what it has sent is delivered, or reported as lost. `transfer.py` explains the Pods' names.

use std::fs;

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::patience::{eventually, seconds};
use tests::pod_network::{Background, PodCluster, pod};

use super::{container, wait_until_clean};

/// More than the receiver's socket holds, and less than the sender's.
const BYTES: u32 = 150_000;

fn transfer(arguments: &str) -> String {
    format!("/usr/bin/python3 -S {}/tests/suites/sandbox/transfer.py {arguments}", env!("CARGO_MANIFEST_DIR"))
}

fn outside(cluster: &PodCluster, command: &str, arguments: &str) -> Background {
    cluster.spawn_on("outside", &transfer(&format!("{command} {} {arguments}", cluster.team.folder().display())))
}

/// `then` follows the command in the Pod's script.
fn sender(name: &str, host: &str, then: &str) -> Value {
    pod(name, "n1", &transfer(&format!("send {name} {BYTES} {host} {then}")))
}

/// Sends to the first client of its hostPort.
fn server(name: &str) -> Value {
    let mut server = pod(name, "n1", &transfer(&format!("serve {name} {BYTES}")));
    server["spec"]["containers"][0]["ports"] = json!([{"containerPort": 9000, "hostPort": 9000}]);
    server
}

fn with(mut pod: Value, field: &str, value: Value) -> Value {
    pod["spec"][field] = value;
    pod
}

fn job(pod: &Value) -> Value {
    let template = json!({"metadata": {"labels": pod["metadata"]["labels"]}, "spec": pod["spec"]});
    let spec = json!({"backoffLimit": 0, "template": template});
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": pod["metadata"]["name"]}, "spec": spec})
}

fn unsent(object: &Value) -> &Value {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions.find(|condition| condition["type"] == "raftsman.io/UnsentData").unwrap_or(&Value::Null)
}

#[track_caller]
fn wait_until_draining(client: &Client, names: &[&str]) {
    for name in names {
        let pod = client.wait_for_all("pods", &format!("app={name}"), seconds(120), |pods| {
            let has_exited = |pod: &&Value| unsent(pod).is_object() || pod["status"]["phase"] == "Succeeded";
            pods.iter().find(has_exited).cloned().ok_or_else(|| Value::from(pods).to_string())
        });
        assert!(pod["status"]["phase"] == "Running" && unsent(&pod)["reason"] == "DrainingConnections", "{pod}");
    }
}

fn let_read(cluster: &PodCluster, file: &str) {
    fs::write(cluster.team.folder().join(file), "").unwrap();
}

#[track_caller]
fn received(cluster: &PodCluster, name: &str) -> String {
    eventually(seconds(180), || {
        let text = fs::read_to_string(cluster.team.folder().join(format!("{name}.got"))).unwrap_or_default();
        text.strip_suffix('\n').map(str::to_owned).ok_or(format!("the receiver of {name} still waits"))
    })
}

/// Requires that the receiver has seen a RST, and returns the start of the message for what it lacks.
#[track_caller]
fn loss(cluster: &PodCluster, name: &str) -> String {
    let bytes: u32 = received(cluster, name).strip_suffix(" RST").expect(name).parse().unwrap();
    format!("{} bytes to {}:", BYTES - bytes, cluster.team.host("outside"))
}

#[track_caller]
fn wait_for_why(client: &Client, job: &str, words: &str) {
    eventually(seconds(60), || {
        let why = client.raftsman(&["job", "why", job]).ok();
        if why.contains(words) { Ok(()) } else { Err(format!("{words:?} is not in {why}")) }
    });
}

fn slow_link(cluster: &PodCluster, rate: &str) {
    let device = format!("$(ip -brief address show to {} | cut -d' ' -f1)", cluster.team.host("n1"));
    cluster.on("n1", &format!("tc qdisc replace dev {device} root tbf rate {rate} burst 16k limit 1m")).ok();
}

#[test]
fn every_byte_arrives_over_a_slow_link_while_the_agent_restarts() {
    let count: usize = std::env::var("RAFTSMAN_DRAIN_JOBS").map_or(3, |count| count.parse().unwrap());
    let mut cluster = PodCluster::start(&["n1"]);
    let (client, host) = (cluster.admin(), cluster.team.host("outside"));
    let _receivers = [outside(&cluster, "receive", ""), outside(&cluster, "receive_udp", "80")];
    slow_link(&cluster, "20mbit");
    let names: Vec<String> = (0..count).map(|number| format!("slow-{number}")).collect();
    for name in &names {
        let sysctls = json!({"sysctls": [{"name": "net.ipv4.tcp_wmem", "value": "4096 4000000 4000000"}]});
        let sender = pod(name, "n1", &transfer(&format!("send {name} 5000000 {host}")));
        client.create(&job(&with(sender, "securityContext", sysctls)));
    }
    client.wait_for_all("pods", "", seconds(600), |pods| {
        let has_exited = |pod: &&Value| pod["status"]["containerStatuses"][0]["state"]["terminated"].is_object();
        (pods.iter().filter(has_exited).count() > count / 2).then_some(()).ok_or("most Pods still run".to_owned())
    });
    cluster.team.kill("n1");
    cluster.team.restart("n1");
    for name in &names {
        let job = client.wait_for_job(name, "Complete", seconds(600));
        assert_eq!((&*received(&cluster, name), unsent(&job)), ("5000000 FIN", &Value::Null), "{name}");
    }

    // Datagrams wait in the node's queue, where they no longer need their Pod.
    received(&cluster, "bound");
    slow_link(&cluster, "300kbit");
    client.create(&pod("udp", "n1", &transfer(&format!("send_udp 80 {host}"))));
    assert_eq!(received(&cluster, "udp"), "80000");
    wait_until_clean(&cluster, "n1");
}

/// A receiver on n2 that only the Pod `policy` may reach. Returns the address of its Service.
fn guarded_receiver(cluster: &PodCluster) -> String {
    let volumes = json!([{"name": "v", "hostPath": {"path": cluster.team.folder()}}]);
    let mut receiver = with(pod("receiver", "n2", &transfer("receive /mnt")), "volumes", volumes);
    receiver["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/mnt"}]);
    let (client, app) = (cluster.admin(), |name| json!({"matchLabels": {"app": name}}));
    client.create(&json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "receiver"},
        "spec": {"podSelector": app("receiver"), "ingress": [{"from": [{"podSelector": app("policy")}]}]},
    }));
    client.create(&json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "receiver"},
        "spec": {"selector": {"app": "receiver"}, "ports": [{"port": 9000}]},
    }));
    cluster.run(&receiver);
    client.get("service", "receiver")["spec"]["clusterIP"].as_str().unwrap().to_owned()
}

#[test]
fn a_pod_keeps_its_network_until_its_data_is_delivered_however_it_ends() {
    let mut cluster = PodCluster::start(&["n1", "n2"]);
    let (client, host) = (cluster.admin(), cluster.team.host("outside"));
    let _receivers = [outside(&cluster, "receive", ""), outside(&cluster, "fetch", &cluster.team.host("n1"))];
    let sidecar = |script: &str| {
        let mut sidecar = container("sidecar", script);
        sidecar["restartPolicy"] = json!("Always");
        json!([sidecar])
    };
    let pods = [
        sender("policy", &guarded_receiver(&cluster), ""),
        server("port"),
        sender("mapped", &format!("::ffff:{host}"), ""),
        with(sender("half", &host, ""), "initContainers", sidecar("sleep 1000")),
        sender("failed", &host, "; exit 3"),
        sender("deleted", &host, "; echo sent; sleep 1000"),
        sender("forced", &host, ""),
    ];
    pods.iter().for_each(|pod| client.create(pod));
    client.create(&with(sender("inside", "127.0.0.1", ""), "initContainers", sidecar(&transfer("receive /proc"))));
    eventually(seconds(120), || Some(client.logs("deleted", None)?).filter(|log| log == "sent\n").ok_or(String::new()));
    client.start_delete("pod", "deleted");
    let names = pods.each_ref().map(|pod| pod["metadata"]["name"].as_str().unwrap());
    wait_until_draining(&client, &names);

    cluster.team.kill("n1");
    cluster.team.restart("n1");
    // When a new Pod has run, the agent has resumed the drains and rewritten its firewall.
    client.create(&pod("next", "n1", "true"));
    cluster.finish("next");
    client.kubectl(&["delete", "pod", "forced", "--force"]).ok();
    wait_until_draining(&client, &["deleted"]);
    let_read(&cluster, "go");
    for name in names {
        assert_eq!(received(&cluster, name), format!("{BYTES} FIN"), "{name}");
    }
    for name in ["policy", "port", "mapped", "half", "inside", "failed"] {
        let pod = client.wait_for_pod(name, if name == "failed" { "Failed" } else { "Succeeded" });
        assert!(unsent(&pod).is_null(), "{pod}");
    }
    client.wait_until_gone("pod", "deleted", seconds(60));
    wait_until_clean(&cluster, "n1");
}

#[test]
fn a_peer_that_stops_reading_is_reset_and_the_loss_is_reported() {
    let mut cluster = PodCluster::start(&["n1"]);
    let (client, host) = (cluster.admin(), cluster.team.host("outside"));
    let _receivers = [outside(&cluster, "receive", ""), outside(&cluster, "fetch", &cluster.team.host("n1"))];
    let pods = [
        with(sender("deadline", &host, ""), "activeDeadlineSeconds", json!(55)),
        sender("orphan", &format!("::ffff:{host}"), ""),
        server("half"),
        sender("failed", &host, "; exit 3"),
        sender("abort", &format!("::ffff:{host}"), ""),
    ];
    pods.iter().for_each(|pod| client.create(&job(pod)));
    wait_until_draining(&client, &["deadline", "orphan", "half", "failed", "abort"]);
    wait_for_why(&client, "abort", "has exited, and waits for its data to be delivered: up to 1");
    let_read(&cluster, "abort.go");
    client.wait_for_job("abort", "Complete", seconds(60));
    wait_for_why(&client, "abort", &format!("bytes to {host}:9000 were lost (the peer reset"));

    cluster.team.kill("n1");
    cluster.team.restart("n1");
    for (name, end) in [("deadline", "Complete"), ("orphan", "Complete"), ("half", "Complete"), ("failed", "Failed")] {
        let loss = loss(&cluster, name);
        let job = client.wait_for_job(name, end, seconds(60));
        assert!(unsent(&job)["message"].as_str().unwrap().contains("accepted nothing for 60 s"), "{job}");
        client.wait_for_events("type=Warning,reason=DataLost", seconds(60), &loss);
        wait_for_why(&client, name, &loss);
    }
    client.delete("job", "orphan");
    wait_for_why(&client, "orphan", &loss(&cluster, "orphan"));
    wait_until_clean(&cluster, "n1");
}

#[test]
fn a_fenced_pod_is_reset_at_once_and_fails() {
    fence_two_senders(false);
}

#[test]
fn an_agent_that_starts_without_the_control_plane_resets_fenced_pods() {
    fence_two_senders(true);
}

fn fence_two_senders(restarts_agent: bool) {
    let mut cluster = PodCluster::start(&["n1"]);
    let (client, host, _receiver) = (cluster.admin(), cluster.team.host("outside"), outside(&cluster, "receive", ""));
    let brief = json!([{
        "key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 20,
    }]);
    // A frozen Pod would keep its connections.
    let running = with(sender("running", &host, "; sleep 1000"), "requiredNodeFeatures", json!(["GracefulFencing"]));
    cluster.run(&with(running, "tolerations", brief.clone()));
    client.create(&with(sender("exited", &host, ""), "tolerations", brief));
    wait_until_draining(&client, &["exited"]);
    cluster.team.network().cut(cluster.team.place("n1"), cluster.team.place("a"));
    if restarts_agent {
        cluster.team.kill("n1");
        cluster.team.relaunch("n1");
    }
    let losses = ["running", "exited"].map(|name| (name, loss(&cluster, name)));
    cluster.team.network().heal();
    for (name, loss) in losses {
        let pod = client.wait_for_pod(name, "Failed");
        let message = format!("{loss}9000 were lost (reset because the node was cut off from the control plane)");
        assert!(pod["status"]["reason"] == "NodeUnreachable" && unsent(&pod)["message"] == message, "{pod}");
        assert_eq!(super::condition(&pod, "DisruptionTarget"), "True");
    }
}

#[test]
fn a_pod_deleted_during_an_outage_drains_and_one_that_a_reboot_cuts_off_fails() {
    let mut cluster = PodCluster::start(&["n1"]);
    let (client, host, _receiver) = (cluster.admin(), cluster.team.host("outside"), outside(&cluster, "receive", ""));
    ["forced", "rebooted"].iter().for_each(|name| client.create(&sender(name, &host, "")));
    wait_until_draining(&client, &["forced", "rebooted"]);
    cluster.team.kill("n1");
    client.kubectl(&["delete", "pod", "forced", "--force"]).ok();
    cluster.team.restart("n1");
    client.create(&pod("next", "n1", "true"));
    cluster.finish("next");
    let_read(&cluster, "forced.go");
    assert_eq!(received(&cluster, "forced"), format!("{BYTES} FIN"));

    cluster.team.kill("n1");
    tests::netns::clear_pods(&cluster.team.data_dir("n1").join("agent/network"));
    cluster.team.restart("n1");
    let pod = client.wait_for_pod("rebooted", "Failed");
    assert!(unsent(&pod)["message"].as_str().unwrap().ends_with("were lost (the node shut down)"), "{pod}");
}

#[test]
fn a_connection_to_a_pod_that_has_ended_is_reset() {
    let cluster = PodCluster::start(&["n1", "n2"]);
    for node in ["n1", "n2"] {
        let name = format!("server-{node}");
        let address = cluster.run(&pod(&name, "n1", &transfer("serve hello 32")));
        cluster.run(&pod(node, node, &transfer(&format!("outlive {address}"))));
        cluster.finish(&name);
        cluster.admin().delete("pod", &name);
        // The Pod may exit before the command has returned.
        cluster.exec(node, "touch /tmp/server-ended");
        let pod = cluster.admin().wait_for_pod(node, "Succeeded");
        assert!(unsent(&pod).is_null(), "{pod}");
    }
}

//! An agent that starts while no server is reachable. The scenarios in `operations/agent_outage.rs` check the times.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use tests::patience::{eventually, seconds, wait_for_text};
use tests::pod_network::{PodCluster, pod};
use tests::process::{Ran, binary, released};

use super::Site;

const PASSWORD: &str = "a-literal-password";

fn uid(pod: &Value) -> &str {
    pod["metadata"]["uid"].as_str().unwrap()
}

fn sidecar(site: &Site, name: &str) -> Value {
    let mut container = site.container(name);
    container["restartPolicy"] = json!("Always");
    container["env"] = json!([{"name": "PASSWORD", "value": PASSWORD}]);
    container
}

fn wait_for_exit(site: &Site, pod: &Value, container: &str) {
    let exit = site.path(&format!("n1/agent/pods/{}/{container}/0/exit", uid(pod)));
    eventually(seconds(60), || fs::metadata(&exit).map_err(|_| format!("{container} still runs")));
}

#[test]
fn an_agent_that_starts_during_an_outage_supervises_its_pods() {
    let mut site = Site::start();
    let mut agent = site.agent("n1", &[]);
    site.run("work", json!({"initContainers": [sidecar(&site, "proxy")]}));
    site.create("held", json!({"initContainers": [site.container("init")], "tolerations": [{"operator": "Exists"}]}));
    site.wait_for_run("init");
    site.create("limited", json!({"runDeadlineSeconds": 5}));
    site.wait_for_run("limited");
    let [work, held, limited] = ["work", "held", "limited"].map(|name| site.client.get("pod", name));

    agent.kill();
    site.members.kill(0);
    let renewal = fs::read(site.path("n1/agent/lease")).unwrap();
    let mut agent = site.launch("n1", &[]);
    site.release("init");
    site.release("work");
    wait_for_exit(&site, &held, "init");
    wait_for_exit(&site, &work, "proxy");
    assert_eq!(agent.stop(), Some(0));

    let _agent = site.launch("n1", &[]);
    wait_for_exit(&site, &limited, "limited");
    assert_eq!((site.runs("held"), fs::read(site.path("n1/agent/lease")).unwrap()), (0, renewal));
    let mut grep = Command::new("grep");
    assert_eq!(Ran::run(grep.args(["-rl", "--exclude-dir=memory", PASSWORD]).arg(site.path("n1"))).stdout, "");

    site.members.restart(0);
    site.release("held");
    for name in ["work", "held"] {
        site.client.wait_for_pod(name, "Succeeded");
    }
    assert_eq!(site.client.wait_for_pod("limited", "Failed")["status"]["reason"], "RunDeadlineExceeded");
    assert_eq!(["work", "proxy", "init", "held", "limited"].map(|name| site.runs(name)), [1; 5]);
    eventually(seconds(30), || match fs::read_dir(site.path("n1/agent/memory")).unwrap().count() {
        0 => Ok(()),
        count => Err(format!("{count} Pods have files in memory")),
    });
}

/// In `make test-upgrade`, the last release starts the Pods. Otherwise their checkpoints are damaged.
#[test]
fn sidecars_without_a_checkpoint_are_stopped_during_an_outage() {
    let mut site = Site::start();
    let mut agent = site.launch_binary(&released().unwrap_or_else(|| binary("raftsman")), "n1", &[]);
    agent.wait_ready();
    let cases = [("good", 0, "Succeeded"), ("bad", 3, "Failed")];
    let pods = cases.map(|(name, code, _)| {
        let mut main = site.container(name);
        main["command"][2] = json!(format!("{}; exit {code}", main["command"][2].as_str().unwrap()));
        let spec = json!({"restartPolicy": "Never", "initContainers": [sidecar(&site, "proxy")], "containers": [main]});
        site.client.create(&json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name},
            "spec": {"backoffLimit": 0, "template": {"spec": spec}}}));
        let is_running = |pods: &[Value]| pods.iter().any(|pod| pod["status"]["phase"] == "Running");
        site.client.wait_for_pods(name, seconds(60), is_running).remove(0)
    });

    agent.kill();
    site.members.kill(0);
    for pod in pods.iter().filter(|_| released().is_none()) {
        fs::write(site.path(&format!("n1/agent/memory/{}/pod.checkpoint/pod.checkpoint", uid(pod))), "?").unwrap();
    }
    let _agent = site.launch("n1", &[]);
    cases.iter().for_each(|(name, ..)| site.release(name));
    pods.iter().for_each(|pod| wait_for_exit(&site, pod, "proxy"));

    site.members.restart(0);
    for (pod, (name, _, phase)) in pods.iter().zip(cases) {
        let status = &site.client.wait_for_pod(pod["metadata"]["name"].as_str().unwrap(), phase)["status"];
        assert!(!status.to_string().contains("DisruptionTarget"), "{status}");
        assert_eq!(site.runs(name), 1);
    }
    assert_eq!(site.runs("proxy"), 2);
}

#[test]
fn an_agent_that_starts_during_an_outage_repairs_the_network() {
    let mut cluster = PodCluster::start(&["n1"]);
    let open = cluster.run(&pod("open", "n1", "sleep 300"));
    cluster.apply(&json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "deny"},
        "spec": {"podSelector": {"matchLabels": {"app": "isolated"}}}}));
    let isolated = cluster.run(&pod("isolated", "n1", "sleep 300"));
    let rules = |cluster: &PodCluster| cluster.on("n1", "nft list chain inet raftsman ingress_pods").stdout;
    let before = rules(&cluster);
    assert!(before.contains(&isolated) && !before.contains(&open), "{before}");

    cluster.team.kill("n1");
    cluster.team.kill("a");
    cluster.on("n1", "nft flush ruleset && ip route flush proto 82 && ip link delete rmvxlan").ok();
    cluster.team.relaunch("n1");
    wait_for_text(&[&before], || rules(&cluster));
    wait_for_text(&[&open, &isolated], || cluster.on("n1", "ip route").stdout);

    // An agent of release 0.3 empties the lock, and leaves the journal outdated.
    cluster.team.kill("n1");
    let directory = cluster.team.data_dir("n1").join("agent");
    let has_journal = || directory.join("network-view").exists();
    assert!(has_journal());
    fs::write(directory.join("network/lock"), "").unwrap();
    cluster.team.relaunch("n1");
    eventually(seconds(60), || if has_journal() { Err("the journal is kept".to_owned()) } else { Ok(()) });
}

//! Two agents with one node name.

use std::process::Command;

use serde_json::json;
use tests::patience::{eventually, seconds};
use tests::process::Ran;

use super::{Site, expect_refused};

const IN_USE: &str = "node n1 is already in use by another agent";

#[test]
fn a_second_agent_is_refused_and_runs_nothing() {
    let site = Site::start();
    let mut both = [site.launch("one", &[]), site.launch("other", &[])];
    site.run("before", json!({}));
    let location = site.lease()["metadata"]["annotations"]["raftsman.io/agent-location"].to_string();
    let winner = usize::from(location.contains("/other/"));
    let directory = ["one", "other"][winner];

    // A cloned machine has the same id and the records of a running container.
    let mut copy = Command::new("cp");
    Ran::run(copy.args(["-a", "--one-file-system"]).arg(site.path(directory)).arg(site.path("clone"))).ok();
    let mut clone = site.launch("clone", &["--max-pods", "3"]);
    site.run("meanwhile", json!({}));
    expect_refused(&mut both[1 - winner], IN_USE);
    expect_refused(&mut clone, IN_USE);
    assert_eq!(site.client.get("node", "n1")["status"]["capacity"]["pods"], "110");

    both[winner].kill();
    let restarted = site.agent(directory, &[]);
    assert!(!restarted.log().contains("another agent"), "{}", restarted.log());
    for name in ["before", "meanwhile"] {
        assert_eq!(site.client.get("pod", name)["status"]["phase"], "Running");
        site.release(name);
        site.client.wait_for_pod(name, "Succeeded");
        assert_eq!(site.runs(name), 1, "{name}");
    }
}

#[test]
fn a_new_agent_takes_over_an_expired_lease_and_the_old_one_exits() {
    let site = Site::start();
    let mut old = site.agent("old", &[]);
    let tolerates = |seconds: Option<u32>| {
        json!({"restartPolicy": "OnFailure", "tolerations": [{"key": "node.kubernetes.io/unreachable",
            "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds}]})
    };
    site.run("brief", tolerates(Some(0)));
    site.run("forever", tolerates(None));
    old.signal(libc::SIGSTOP);

    let mut new = site.launch("new", &[]);
    site.create("next", json!({}));
    new.wait_ready();
    assert_eq!(site.lease()["spec"]["leaseTransitions"], 1);
    site.wait_for_run("next");
    site.client.wait_for_event("forever", "force-delete the Pod");
    assert_eq!(site.client.get("pod", "forever")["status"]["phase"], "Running", "it still runs under the old agent");

    old.signal(libc::SIGCONT);
    expect_refused(&mut old, IN_USE);
    let uid = site.client.get("pod", "forever")["metadata"]["uid"].as_str().unwrap().to_owned();
    let exit = site.path(&format!("old/agent/pods/{uid}/forever/0/exit"));
    eventually(seconds(30), || std::fs::metadata(&exit).map_err(|_| "the old agent's container runs".to_owned()));
    expect_refused(&mut site.launch("old", &[]), IN_USE);

    let brief = site.client.wait_for_pod("brief", "Failed");
    assert!(brief["status"]["conditions"].to_string().contains("DisruptionTarget"), "{brief}");
    site.release("next");
    site.client.wait_for_pod("next", "Succeeded");
    assert_eq!(["brief", "forever", "next"].map(|name| site.runs(name)), [1, 1, 1]);

    // The old directory can be used again once the name is free, and what its Pods left is removed.
    new.stop();
    site.client.kubectl(&["delete", "pod", "--all", "--force", "--wait=false"]).ok();
    site.members.admin(0, "kube-node-lease").delete("lease", "n1");
    let _old = site.agent("old", &[]);
    eventually(seconds(30), || match std::fs::read_dir(site.path("old/agent/pods")).unwrap().count() {
        0 => Ok(()),
        count => Err(format!("{count} Pods have records")),
    });
}

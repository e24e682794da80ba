//! Nodes that are cut off or whose agents die.

use serde_json::Value;
use tests::patience::seconds;

use super::ground::{Diary, Ground, Life, clock, now, tolerates};

/// Grace + toleration + margin are 100 s here; the rest is for a busy machine.
const GIVEN_UP_WITHIN: u64 = 220;

/// The old Pod's process has not run since its replacement's began; tells when.
#[track_caller]
fn expect_one_after_the_other(what: &str, cut_at: f64, old: &Life, new: &Life) {
    println!(
        "{what}: cut off at {}, last sign of life of {} at {} ({:.1} s after the cut), {} began at {} ({:.1} s after the cut)",
        clock(cut_at),
        old.pod,
        clock(old.seen),
        old.seen - cut_at,
        new.pod,
        clock(new.begun),
        new.begun - cut_at,
    );
    assert_ne!(old.pod, new.pod);
    assert!(old.seen < new.begun, "two lives at once: {old:?} {new:?}");
}

fn pod_named(ground: &Ground, job: &str, name: &str) -> Value {
    let pods = ground.pods(job);
    pods.iter().find(|pod| pod["metadata"]["name"] == name).unwrap_or_else(|| panic!("no {name} in {pods:?}")).clone()
}

/// Succeeded once, after one failure.
fn expect_counted(ground: &Ground, job: &str) {
    let job = ground.client.wait_for_job(job, "Complete", seconds(120));
    assert_eq!((&job["status"]["succeeded"], &job["status"]["failed"]), (&1.into(), &1.into()), "{}", job["status"]);
}

fn expect_given_up(pod: &Value) {
    let status = &pod["status"];
    assert_eq!((&status["phase"], &status["reason"]), (&"Failed".into(), &"NodeLost".into()), "{status}");
    let main = &status["containerStatuses"][0];
    assert!(main["containerID"].as_str().is_some_and(|id| id.starts_with("process://")), "kept: {status}");
    assert!(!main["state"]["running"].is_null(), "as its node last reported it: {status}");
    let conditions = status["conditions"].as_array().unwrap();
    assert!(conditions.iter().any(|c| c["type"] == "DisruptionTarget" && c["status"] == "True"), "{status}");
}

#[test]
fn a_node_that_is_cut_off_has_ended_its_pods_before_they_are_replaced() {
    let ground = Ground::with_network(&["n1", "n2", "n3", "n4"], &["--node-grace", "20"]);
    let _agents = [ground.members.agent_away("n1"), ground.members.agent("n2")];
    let mut killed = ground.members.agent("n3");
    let _spare = ground.members.agent("n4");
    ground.label("n1", "cut");
    ground.label("n3", "killed");
    let cut_diary = ground.create("cut", "cut", tolerates(20));
    let killed_diary = ground.create("killed", "killed", tolerates(20));
    let (cut, orphan) = (cut_diary.wait_for(0, seconds(60)), killed_diary.wait_for(0, seconds(60)));
    ground.client.wait_for_pod(&cut.pod, "Running");
    ground.label("n2", "cut");
    ground.label("n4", "killed");
    // These must survive: one tolerates the whole partition, and the other's node keeps renewing its Lease.
    let survivors = [("patient", "n1", 600), ("renewed", "n2", 0)].map(|(name, node, toleration)| {
        let mut pod = tolerates(toleration);
        pod["nodeName"] = node.into();
        ground.create(name, "cut", pod)
    });
    let surviving = survivors.each_ref().map(|diary| diary.wait_for(0, seconds(60)));

    // Two at once: one whose agent goes on without hearing anything, one whose agent is gone and only its shim is left.
    let cut_at = now();
    ground.cut_off();
    killed.kill();
    let cut_successor = cut_diary.wait_for(1, seconds(GIVEN_UP_WITHIN));
    let orphan_successor = killed_diary.wait_for(1, seconds(GIVEN_UP_WITHIN));
    assert!(cut.is_running() && orphan.is_running(), "they are frozen, not killed");
    expect_given_up(&pod_named(&ground, "cut", &cut.pod));
    assert_eq!(ground.ready("n1"), "Unknown with 2 taints");

    // The nodes come back and kill them. What n1 has to say of its Pod is not taken, and it is used again.
    ground.members.network().heal();
    let _restarted = ground.members.agent("n3");
    for life in [&cut, &orphan] {
        life.wait_for_end(seconds(60));
    }
    let last = |diary: &Diary| diary.lives()[0].clone();
    expect_one_after_the_other("cut off", cut_at, &last(&cut_diary), &cut_successor);
    expect_one_after_the_other("only the shim left", cut_at, &last(&killed_diary), &orphan_successor);
    ground.wait_ready("n1");
    let later = ground.create("later", "cut", serde_json::json!({"nodeName": "n1"}));
    later.end();
    ground.client.wait_for_job("later", "Complete", seconds(60));
    expect_given_up(&pod_named(&ground, "cut", &cut.pod));
    assert!(cut_successor.is_running() && orphan_successor.is_running());
    assert!(surviving.iter().all(Life::is_running), "{surviving:?}");
    survivors.iter().for_each(Diary::end);
    cut_diary.end();
    killed_diary.end();
    expect_counted(&ground, "cut");
    expect_counted(&ground, "killed");
    assert_eq!((cut_diary.lives().len(), killed_diary.lives().len()), (2, 2), "nothing ran a third time");
}

//! A node falls silent, comes back, and its Pods leave: scenario by scenario.

use std::sync::Arc;
use std::time::Duration;

use api::kind::Kind;
use api::proto::coordination_v1::Lease;
use api::proto::core_v1::{Node, NodeCondition, NodeSpec, NodeStatus, Pod, PodSpec, Taint, Toleration};
use api::proto::meta_v1::ObjectMeta;
use api::proto::raftsman_v1::{object, write::Op};
use api::time;
use api::{condition, maintenance};
use chrono::{DateTime, TimeDelta, Utc};

use super::decide::most_are_silent;
use super::mass_loss::Losses;
use super::{Snapshot, decide, is_sign_of_life};
use crate::cache::pod_view::PodView;
use crate::runtime::plan::{Plan, Precondition};

fn at(seconds: i64) -> DateTime<Utc> {
    DateTime::from_timestamp(1_800_000_000, 0).unwrap() + TimeDelta::seconds(seconds)
}

fn node(ready: &str, taints: &[(&str, &str, i64)]) -> Node {
    let condition = NodeCondition { r#type: "Ready".into(), status: ready.into(), ..Default::default() };
    let taints = taints.iter().map(|(key, effect, since)| Taint {
        key: (*key).into(),
        effect: (*effect).into(),
        time_added: Some(time::to_time(at(*since))),
        ..Default::default()
    });
    Node {
        metadata: Some(ObjectMeta { name: "n1".into(), ..Default::default() }),
        spec: Some(NodeSpec { taints: taints.collect(), ..Default::default() }),
        status: Some(NodeStatus { conditions: vec![condition], ..Default::default() }),
    }
}

/// A Pod that tolerates an unreachable node for so long (`None`: for ever).
fn pod(name: &str, seconds: Option<i64>) -> PodView {
    let toleration = Toleration {
        key: "node.kubernetes.io/unreachable".into(),
        operator: "Exists".into(),
        effect: "NoExecute".into(),
        toleration_seconds: seconds,
        ..Default::default()
    };
    PodView::of(Pod {
        metadata: Some(ObjectMeta { namespace: "d".into(), name: name.into(), uid: name.into(), ..Default::default() }),
        spec: Some(PodSpec { node_name: "n1".into(), tolerations: vec![toleration], ..Default::default() }),
        status: None,
    })
}

fn after(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Nothing heard for so long, by the observer's clock.
fn snapshot(node: Option<Node>, silent: u64, pods: Vec<PodView>) -> Snapshot {
    Snapshot {
        name: "n1".into(),
        node: node.map(Arc::new),
        has_pods: pods.iter().any(|pod| !pod.is_terminal()),
        pods: pods.into_iter().map(Arc::new).collect(),
        lease: Some(ObjectMeta { name: "n1".into(), resource_version: "7".into(), ..Default::default() }),
        silent_for: after(silent),
        grace: after(50),
        frozen: false,
        trusted_for: after(100_000),
        now: at(0),
    }
}

fn written(plan: &Plan) -> Vec<String> {
    let line = |op: &Op| match op {
        Op::UpdateStatus(wrapped) => match wrapped.object.as_ref().unwrap() {
            object::Object::Node(node) => {
                let ready = condition::find(&node.status.as_ref().unwrap().conditions, "Ready").unwrap();
                format!("Ready {} {}", ready.status, ready.reason)
            }
            object::Object::Pod(pod) => {
                let status = pod.status.as_ref().unwrap();
                format!("{} {} {}", pod.metadata.as_ref().unwrap().name, status.phase, status.reason)
            }
            other => format!("{other:?}"),
        },
        Op::Update(wrapped) => match wrapped.object.as_ref().unwrap() {
            object::Object::Node(node) => {
                let taints = &node.spec.as_ref().unwrap().taints;
                let taints: Vec<String> =
                    taints.iter().map(|taint| format!("{}:{}", taint.key, taint.effect)).collect();
                format!("taints {}", taints.join(" "))
            }
            other => format!("{other:?}"),
        },
        Op::Delete(delete) => {
            format!("delete {}{}", delete.name, delete.disruption.as_ref().map_or("", |_| " as disrupted"))
        }
        other => format!("{other:?}"),
    };
    let mut lines: Vec<String> = plan.writes.iter().map(|write| line(write.op())).collect();
    lines.extend(plan.requeue_after.map(|after| format!("again in {} s", after.as_secs())));
    lines
}

const UNREACHABLE: [(&str, &str, i64); 2] =
    [("node.kubernetes.io/unreachable", "NoSchedule", 60), ("node.kubernetes.io/unreachable", "NoExecute", 60)];

#[test]
fn a_silent_node_is_doubted_then_tainted() {
    assert_eq!(written(&decide(&snapshot(Some(node("True", &[])), 20, vec![]))), ["again in 30 s"]);
    let silent = decide(&snapshot(Some(node("True", &[])), 50, vec![]));
    assert_eq!(written(&silent), ["Ready Unknown NodeStatusUnknown", "again in 0 s"]);
    assert_eq!(
        written(&decide(&snapshot(Some(unknown(&[])), 51, vec![]))),
        ["taints node.kubernetes.io/unreachable:NoSchedule node.kubernetes.io/unreachable:NoExecute", "again in 0 s"]
    );
}

#[test]
fn a_node_that_is_back_loses_its_taints() {
    assert_eq!(written(&decide(&snapshot(Some(node("True", &UNREACHABLE)), 1, vec![]))), ["taints ", "again in 0 s"]);
}

#[test]
fn a_cordon_is_a_taint_too() {
    let mut cordoned = node("True", &[]);
    cordoned.spec.as_mut().unwrap().unschedulable = true;
    assert_eq!(
        written(&decide(&snapshot(Some(cordoned), 1, vec![])))[0],
        "taints node.kubernetes.io/unschedulable:NoSchedule"
    );
}

#[test]
fn a_node_that_is_short_of_something_takes_no_more_pods() {
    let mut short = unknown(&[]);
    for (condition, status) in
        short.status.as_mut().unwrap().conditions.iter_mut().zip(["True", "False", "True", "False"])
    {
        condition.status = status.into();
    }
    let taint = "node.kubernetes.io/disk-pressure";
    assert_eq!(written(&decide(&snapshot(Some(short), 1, vec![])))[0], format!("taints {taint}:NoSchedule"));
    let relieved = decide(&snapshot(Some(node("True", &[(taint, "NoSchedule", 0)])), 1, vec![]));
    assert_eq!(written(&relieved)[0], "taints ");
}

/// A node of which nobody can vouch for anything.
fn unknown(taints: &[(&str, &str, i64)]) -> Node {
    let mut node = node("Unknown", taints);
    for kind in ["MemoryPressure", "DiskPressure", "PIDPressure"] {
        let condition = NodeCondition { r#type: kind.into(), status: "Unknown".into(), ..Default::default() };
        node.status.as_mut().unwrap().conditions.push(condition);
    }
    node
}

/// A node that is silent, and tainted for it long ago.
fn lost(silent: u64, pods: Vec<PodView>) -> Snapshot {
    snapshot(Some(unknown(&UNREACHABLE)), silent, pods)
}

#[test]
fn the_pods_of_a_lost_node_fail_after_grace_toleration_and_margin() {
    let pods = || vec![pod("patient", Some(300)), pod("eternal", None), pod("hasty", Some(0))];
    assert_eq!(written(&decide(&lost(100, pods()))), ["again in 10 s"]);
    assert_eq!(written(&decide(&lost(110, pods()))), ["hasty Failed NodeLost", "again in 300 s"]);
    let rest = vec![pod("patient", Some(300)), pod("eternal", None)];
    assert_eq!(written(&decide(&lost(411, rest))), ["patient Failed NodeLost"]);
}

#[test]
fn only_a_simulated_node_can_shorten_the_wait() {
    for (runtime, scale, wait) in [("simulated://1", "60", 6), ("process://1", "60", 360), ("simulated://1", "0", 360)]
    {
        let mut node = unknown(&UNREACHABLE);
        node.metadata.as_mut().unwrap().annotations.insert("raftsman.io/simulate-time-scale".into(), scale.into());
        node.status.as_mut().unwrap().node_info.get_or_insert_default().container_runtime_version = runtime.into();
        let plan = decide(&snapshot(Some(node), 50, vec![pod("p", Some(300))]));
        assert_eq!(written(&plan), [format!("again in {wait} s")], "{runtime} {scale}");
    }
}

#[test]
fn a_pod_is_given_up_only_if_the_store_knows_of_no_later_renewal() {
    let plan = decide(&lost(110, vec![pod("hasty", Some(0))]));
    let seen = ObjectMeta { name: "n1".into(), resource_version: "7".into(), ..Default::default() };
    assert_eq!(plan.preconditions, [Precondition::seen(Lease::INFO, &seen)]);
    let without = decide(&Snapshot { lease: None, ..lost(110, vec![pod("hasty", Some(0))]) });
    assert_eq!(without.preconditions, [Precondition::absent(Lease::INFO, "kube-node-lease", "n1")]);
    let absent = decide(&snapshot(None, 400, vec![pod("p", Some(300))]));
    assert_eq!(absent.preconditions, [Precondition::absent(Node::INFO, "", "n1")], "nor did it register anew");
}

#[test]
fn a_node_that_is_heard_again_keeps_its_pods_although_it_is_still_tainted() {
    // Its Lease was renewed a moment ago; its agent has not yet said that it is ready.
    let heard = lost(1, vec![pod("hasty", Some(0)), pod("patient", Some(300))]);
    assert_eq!(written(&decide(&heard)), ["again in 49 s"]);
}

#[test]
fn the_taints_age_decides_nothing() {
    // Silent again without ever having been ready in between: its taint is old, its Pods were renewed 60 s ago.
    assert_eq!(written(&decide(&lost(60, vec![pod("patient", Some(300))]))), ["again in 350 s"]);
}

#[test]
fn while_most_nodes_are_silent_nothing_is_concluded() {
    let frozen = Snapshot { frozen: true, ..lost(100_000, vec![pod("hasty", Some(0))]) };
    let frozen = Snapshot { node: Some(written_node(&decide(&frozen))), ..frozen };
    assert!(maintenance::eviction_pause(frozen.node.as_ref().unwrap()).is_some());
    assert_eq!(written(&decide(&frozen)), ["again in 5 s"]);
    assert_eq!(maintenance::eviction_pause(&written_node(&decide(&Snapshot { frozen: false, ..frozen }))), None);
    // And afterwards every clock begins anew.
    let thawed = Snapshot { trusted_for: after(30), ..lost(100_000, vec![pod("hasty", Some(0))]) };
    assert_eq!(written(&decide(&thawed)), ["again in 80 s"]);
    let most = |silent, all| most_are_silent(silent, all);
    assert!(!most(0, 0) && !most(0, 5) && !most(1, 2) && !most(2, 3) && !most(5, 10));
    assert!(most(1, 1) && most(2, 2) && most(3, 5) && most(550, 1000));
}

#[test]
fn a_pod_that_was_being_deleted_there_fails_too_so_that_its_job_can_count_it() {
    let mut going = pod("going", Some(300));
    going.object.deletion = Some(at(70));
    assert_eq!(written(&decide(&lost(410, vec![going.clone()]))), ["again in 0 s"]);
    assert_eq!(written(&decide(&lost(411, vec![going]))), ["going Failed NodeLost"]);
}

#[test]
fn a_deletion_that_the_agent_did_not_finish_is_finished() {
    let mut ended = pod("ended", None);
    (ended.phase, ended.in_grace, ended.object.deletion) = (crate::cache::pod_view::Phase::Failed, true, Some(at(20)));
    assert_eq!(written(&decide(&lost(60, vec![ended.clone()]))), ["delete ended"]);
    assert_eq!(written(&decide(&snapshot(None, 0, vec![ended.clone()]))), ["delete ended"]);
    let healthy = |now| Snapshot { now: at(now), ..snapshot(Some(node("True", &[])), 10, vec![ended.clone()]) };
    assert_eq!(written(&decide(&healthy(0))), ["again in 20 s"]);
    assert_eq!(written(&decide(&healthy(20))), ["delete ended", "again in 40 s"]);
}

#[test]
fn other_taints_wait_for_a_node_that_cannot_be_asked() {
    let mut taints = UNREACHABLE.to_vec();
    taints.push(("maintenance", "NoExecute", -100_000));
    let silent = snapshot(Some(unknown(&taints)), 60, vec![pod("p", Some(300))]);
    assert_eq!(
        written(&decide(&silent)),
        ["again in 350 s"],
        "its containers hold by the unreachable toleration alone"
    );
}

#[test]
fn a_tainted_node_that_answers_ends_its_pods_itself() {
    let tainted = node("True", &[("maintenance", "NoExecute", 0)]);
    assert_eq!(
        written(&decide(&snapshot(Some(tainted), 10, vec![pod("p", None)]))),
        ["delete p as disrupted", "again in 40 s"]
    );
}

#[test]
fn pods_of_an_absent_node_fail_and_go() {
    assert_eq!(written(&decide(&snapshot(None, 10, vec![pod("p", Some(300))]))), ["again in 350 s"]);
    assert_eq!(written(&decide(&snapshot(None, 361, vec![pod("p", Some(300))]))), ["p Failed NodeLost"]);
    let mut failed = pod("p", Some(300));
    failed.phase = crate::cache::pod_view::Phase::Failed;
    assert_eq!(written(&decide(&snapshot(None, 362, vec![failed]))), ["delete p"]);
}

#[test]
fn a_pod_created_for_an_absent_node_gets_its_whole_toleration() {
    let created = |name, seconds_ago: i64| PodView { created: Some(at(-seconds_ago)), ..pod(name, Some(300)) };
    let plan = decide(&snapshot(None, 361, vec![created("earlier", 900), created("later", 2)]));
    assert_eq!(written(&plan), ["earlier Failed NodeLost", "again in 358 s"]);
    assert_eq!(written(&decide(&snapshot(None, 720, vec![created("later", 361)]))), ["later Failed NodeLost"]);
}

#[test]
fn a_doubt_is_no_sign_of_life() {
    let reported = |at_seconds: i64| {
        let mut node = node("True", &[]);
        let ready = node.status.as_mut().unwrap().conditions.iter_mut().find(|c| c.r#type == "Ready").unwrap();
        ready.last_heartbeat_time = Some(time::to_time(at(at_seconds)));
        node
    };
    assert!(is_sign_of_life(None, Some(&unknown(&[]))), "it is new to this process");
    assert!(is_sign_of_life(Some(&reported(1)), Some(&reported(2))));
    assert!(is_sign_of_life(Some(&unknown(&[])), Some(&reported(1))));
    assert!(!is_sign_of_life(Some(&reported(1)), Some(&unknown(&[]))), "this controller wrote that");
    assert!(!is_sign_of_life(Some(&reported(1)), Some(&reported(1))) && !is_sign_of_life(Some(&reported(1)), None));
}

#[test]
fn a_toleration_that_no_clock_can_hold_is_for_ever() {
    for seconds in [i64::MAX, i64::MAX / 1000, i64::MAX / 1000 + 1] {
        let lost = snapshot(None, 1_000, vec![pod("a", Some(seconds))]);
        let plan = decide(&lost);
        assert!(plan.writes.is_empty() && plan.requeue_after > Some(after(1 << 40)), "{plan:?}");
        // A taint of a node that answers is timed by the wall clock.
        let key = "node.kubernetes.io/unreachable";
        let pod = pod("a", Some(seconds));
        let tainted = Taint { key: key.into(), effect: "NoExecute".into(), ..Default::default() };
        assert!(super::eviction::leaves_at(&pod, &tainted, at(0)) > Some(at(1 << 40)));
    }
}

fn written_node(plan: &Plan) -> Arc<Node> {
    let [write] = &plan.writes[..] else { panic!("{:?}", written(plan)) };
    let (Op::Update(wrapped) | Op::UpdateStatus(wrapped)) = write.op() else { panic!("not an update") };
    let Some(object::Object::Node(node)) = &wrapped.object else { panic!("not a Node") };
    Arc::new(Node::clone(node))
}

#[test]
fn a_planned_cordon_becomes_an_ordinary_one() {
    let mut planned = node("True", &[]);
    maintenance::cordon(&mut planned, Some("disks"), Some(at(7)));
    let before = snapshot(Some(planned), 1, vec![]);
    assert_eq!(written(&decide(&before)), ["again in 7 s"]);
    let plan = decide(&Snapshot { now: at(7), ..before });
    assert_eq!(written(&plan)[0], "taints node.kubernetes.io/unschedulable:NoSchedule");
    assert_eq!(maintenance::describe_cordon(&written_node(&plan)).unwrap(), "cordoned: disks");
}

#[test]
fn a_planned_cordon_warns_of_unfinished_pods() {
    let mut planned = node("True", &[]);
    maintenance::cordon(&mut planned, None, Some(at(0)));
    let done = PodView { phase: crate::cache::pod_view::Phase::Succeeded, ..pod("done", None) };
    assert!(decide(&snapshot(Some(planned.clone()), 1, vec![done.clone()])).events.is_empty());
    let plan = decide(&snapshot(Some(planned), 1, vec![done, pod("late", None)]));
    assert!(matches!(&plan.events[..], [it] if it.warning && it.message.contains("1 of")), "{plan:?}");
}

#[test]
fn a_temporary_node_expires_only_when_that_is_safe() {
    let temporary = |silent, pods| {
        let mut lost = lost(silent, pods);
        Arc::make_mut(lost.node.as_mut().unwrap()).status.as_mut().unwrap().expire_after_seconds = 60;
        lost
    };
    let expires = |snapshot: &Snapshot| written(&decide(snapshot)).contains(&"delete n1".to_owned());
    let mut due = temporary(60, vec![]);
    assert!(expires(&due) && !expires(&temporary(59, vec![])) && !expires(&lost(100_000, vec![])));
    assert_eq!(decide(&due).preconditions, [Precondition::seen(Lease::INFO, due.lease.as_ref().unwrap())]);
    assert!(!expires(&temporary(400, vec![pod("fencing", Some(300))])));
    assert!(!expires(&temporary(100_000, vec![pod("forever", None)])));
    assert!(!expires(&Snapshot { trusted_for: after(59), ..temporary(900, vec![]) }));
    let paused = Snapshot { frozen: true, ..temporary(900, vec![]) };
    assert!(!expires(&Snapshot { node: Some(written_node(&decide(&paused))), ..paused }));
    maintenance::cordon(Arc::make_mut(due.node.as_mut().unwrap()), None, Some(at(9)));
    assert!(!expires(&due), "its agent would return without the cordon");
}

#[test]
fn only_nodes_that_were_lost_together_pause_eviction() {
    // The number of paused nodes after an hour, given the times of the losses.
    let paused = |times: &[i64], all, expiry| {
        let nodes = Vec::from_iter(times.iter().map(|second| {
            let mut lost = node("Unknown", &[]);
            let status = lost.status.as_mut().unwrap();
            status.conditions[0].last_transition_time = Some(time::to_time(at(*second)));
            status.expire_after_seconds = expiry;
            lost
        }));
        let mut losses = Losses::default();
        nodes.iter().for_each(|node| losses.update(None, Some(node)));
        nodes.iter().for_each(|node| losses.update(Some(node), Some(node)));
        nodes.iter().filter(|node| losses.pauses(node, after(3600), (times.len(), all))).count()
    };
    assert_eq!(paused(&[0, 0, 301], 5, 0), 0);
    assert_eq!(paused(&[0, 0, 300], 5, 0), 3);
    assert_eq!(paused(&[0, 1, 2, 9000], 5, 0), 3, "a later loss neither ends the pause nor joins it");
    assert_eq!(paused(&[0, 1000, 2000, 9000, 9001, 9002], 8, 0), 3, "dead nodes do not dilute a partition");
    assert_eq!(paused(&[0, 1, 2], 5, 60), 0, "temporary nodes");
    assert_eq!(paused(&[0, 9000], 2, 60), 2, "no node is reachable");
}

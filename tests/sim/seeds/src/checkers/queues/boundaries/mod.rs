//! Each exemption and tolerance of the queue checkers, with a neighbouring case that must still fail.

mod needed;
mod nodes;
mod starts;
mod victims;
mod waiting;

use super::fixtures::Script;
use super::trace::Trace;
use super::{Checker, avoided, interrupted, limits, permitted, preemption, preemptors, progress, shares, stand_ins};
use crate::record::{Event, Findings, NodeFault, Record};
use crate::saved::Saved;
use serde_json::json;

fn violations(check: Checker, record: &Record) -> usize {
    let mut findings = Findings::default();
    check(&Trace::of(record, &record.branches[0]), &mut findings);
    findings.violations.len()
}

/// Asserts that the script passes with the first value and fails with the second, also as a saved record.
#[track_caller]
fn boundary<T>(check: Checker, values: [T; 2], write: impl Fn(&mut Script, T)) {
    for (value, must_fail) in values.into_iter().zip([false, true]) {
        let mut script = Script::new();
        write(&mut script, value);
        let found = violations(check, &script.record);
        assert_eq!(found > 0, must_fail, "{found} violations");
        assert!(Saved::of(&script.record).is_none_or(|saved| violations(check, &saved.into_record()) == found));
    }
}

/// The borrowers `a` and `b` fill `n1`, `c` and `d` fill `n2`, and `owner` waits.
fn contended(script: &mut Script, cpus: i64) -> &mut Script {
    for (name, node) in [("a", "n1"), ("b", "n1"), ("c", "n2"), ("d", "n2")] {
        script.run(name, "guest", 4, &[node]);
    }
    script.submit("owner", "red", cpus).wait(1)
}

/// Lets `owner` preempt the Jobs of its own queue that have a lower priority.
fn rank_owner(script: &mut Script, priority: i64) -> &mut Script {
    script.set("red", "spec.preemption.withinClusterQueue", json!("LowerPriority"));
    script.set("owner", "status.queue", json!({"priority": priority, "priorityFromClass": true})).wait(1)
}

/// Gives the Job's Pods a PriorityClass with this value.
fn set_class<'s>(script: &'s mut Script, job: &str, value: i64) -> &'s mut Script {
    let class = format!("class-{value}");
    script.commit([(class.as_str(), json!({"kind": "PriorityClass", "value": value}))]);
    script.set(job, "spec.template.spec.priorityClassName", json!(class))
}

/// An unqueued Job with the Pod `NAME-0`, which is on no node.
fn unqueued<'s>(script: &'s mut Script, job: &str, cpus: i64) -> &'s mut Script {
    script.submit(job, "", cpus).set(job, "status.queue", json!(null)).pod(&format!("{job}-0"), job, 0, "")
}

#[test]
fn a_partition_exempts_a_seed_but_a_failing_node_does_not() {
    type Violate = fn(&mut Script) -> &mut Script;
    let cases: [(Checker, Violate); 10] = [
        (permitted::check, |script| script.run("a", "blue", 8, &["n1"]).submit("b", "red", 8).evict_for("b", &["a"])),
        (preemption::check_sufficient, |script| contended(script, 8).evict_for("owner", &["a"])),
        (preemption::check_minimal, |script| contended(script, 4).evict_for("owner", &["a", "b"])),
        (preemptors::check, |script| contended(script, 4).evict_for("owner", &["a"]).end("a-0", "Failed")),
        (progress::check_idle, |it| it.submit("a", "red", 8)),
        (stand_ins::check, |it| it.run("a", "red", 4, &[""])),
        (limits::check, |it| it.run("a", "guest", 4, &["n1"]).preempt("a-0")),
        (avoided::check, |it| it.submit("a", "red", 4).avoid("a", "n1").wait(5).run("a", "red", 4, &["n1"])),
        (interrupted::check_outages, |it| {
            it.run("a", "red", 4, &["n1"]).crash("n1").wait(1).condition("a", "FailureTarget", "DeadlineExceeded")
        }),
        (shares::check, |it| {
            it.spec = json!({"completions": 99, "parallelism": 4});
            it.set("red", "spec.resourceGroups", json!([]));
            it.run("a", "red", 4, &["n1", "n1", "n2"]).run("b", "guest", 4, &["n2"])
        }),
    ];
    for (check, violate) in cases {
        let partition = Event::Fault { kind: "partition", detail: String::new() };
        let crash = Event::NodeFault { node: "n2".to_owned(), fault: NodeFault::Crash };
        boundary(check, [partition, crash], |script, fault| {
            violate(script.note(fault)).wait(30);
        });
    }
}

//! Each exemption and tolerance of the queue checkers, with a neighbouring case that must still fail.

mod nodes;
mod victims;
mod waiting;

use super::fixtures::Script;
use super::trace::Trace;
use super::{Checker, avoided, interrupted, limits, permitted, preemption, progress, shares, stand_ins};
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

#[test]
fn a_partition_exempts_a_seed_but_a_failing_node_does_not() {
    type Violate = fn(&mut Script) -> &mut Script;
    let cases: [(Checker, Violate); 10] = [
        (permitted::check, |it| it.run("a", "blue", 8, &["n1"]).submit("b", "red", 8).evict("a")),
        (preemption::check_sufficient, |it| contended(it, 8).evict("a")),
        (preemption::check_minimal, |it| contended(it, 4).evict("a").evict("b")),
        (preemption::check_starts, |it| contended(it, 4).evict("a").end("a-0", "Failed")),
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

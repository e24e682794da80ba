use queueing::reason::*;
use serde_json::json;

use crate::tests::queues::lab::quota::{Job, STOP_SECONDS, cpus, job};
use crate::tests::queues::lab::{FOREVER, Lab};

fn preempting(policy: &str) -> Lab {
    let mut lab = Lab::without_nodes();
    lab.queue_with("q", cpus(6, json!({"preemption": {"withinClusterQueue": policy}})));
    lab
}

#[test]
fn the_fewest_victims_stop_and_their_quota_goes_to_the_preemptor() {
    let mut lab = preempting("LowerPriority");
    lab.request("medium", job("q", 1, FOREVER).class(5));
    lab.request("large", job("q", 3, FOREVER));
    lab.request("small", job("q", 1, FOREVER));
    lab.request("urgent", job("q", 4, 10).class(9));
    assert_eq!((lab.victims(), lab.reason("urgent")), (vec!["large"], WAITING_FOR_PREEMPTED));
    lab.request("eager", Job { priority: 100, ..job("q", 1, 1) });
    assert_eq!(lab.admitted(), ["large", "medium", "small"], "the free CPU is promised, and the victim holds its own");
    lab.advance(100);
    assert_eq!((lab.started_at("urgent"), lab.victims()), (Some(STOP_SECONDS), vec!["large"]));
    assert_eq!(lab.admitted(), ["large", "medium", "small"]);
}

#[test]
fn a_raw_priority_neither_preempts_nor_protects() {
    let mut lab = preempting("LowerPriority");
    lab.request("raw", Job { priority: 100, ..job("q", 6, FOREVER) });
    lab.request("higher", Job { priority: 200, ..job("q", 6, FOREVER) });
    assert_eq!(lab.victims(), [""; 0]);
    lab.request("classy", job("q", 6, FOREVER).class(1));
    lab.advance(1000);
    assert_eq!((lab.admitted(), lab.victims()), (vec!["classy"], vec!["raw"]));
}

#[test]
fn nothing_is_evicted_unless_that_is_enough() {
    let mut lab = preempting("LowerPriority");
    lab.request("equal", job("q", 3, FOREVER).class(5));
    lab.request("low", job("q", 3, FOREVER));
    lab.request("large", job("q", 4, 1).class(5));
    assert_eq!(lab.victims(), [""; 0]);
}

#[test]
fn an_older_job_may_preempt_newer_ones_of_its_priority() {
    let mut lab = preempting("LowerOrNewerEqualPriority");
    lab.request("first", job("q", 3, 10));
    lab.request("large", job("q", 6, 10));
    lab.request("newer", job("q", 3, FOREVER));
    lab.advance(15);
    assert_eq!((lab.admitted(), lab.victims()), (vec!["large"], vec!["newer"]));
}

#[test]
fn only_borrowed_quota_is_reclaimed_and_only_for_nominal_quota() {
    for (policy, owner, victims) in [
        ("Any", job("a", 2, 1), vec!["b3", "b2"]),
        ("Any", job("a", 3, 1), vec![]),
        ("LowerPriority", job("a", 1, 1), vec![]),
        ("LowerPriority", job("a", 1, 1).class(1), vec!["b3"]),
        ("Never", job("a", 1, 1).class(1), vec![]),
    ] {
        let mut lab = Lab::without_nodes();
        lab.queue_with("a", cpus(2, json!({"cohortName": "c", "preemption": {"reclaimWithinCohort": policy}})));
        ["b", "c"].into_iter().for_each(|name| lab.queue_with(name, cpus(2, json!({"cohortName": "c"}))));
        (0..4).for_each(|number| lab.request(&format!("b{number}"), job("b", 1, FOREVER)));
        lab.request("within", job("c", 2, FOREVER));
        lab.request("owner", owner);
        let mut evicted = lab.victims();
        evicted.sort_unstable_by(|a, b| b.cmp(a));
        assert_eq!(evicted, victims, "{policy}");
    }
}

#[test]
fn a_new_leader_does_not_choose_more_victims() {
    let mut lab = preempting("LowerPriority");
    ["a", "b"].into_iter().for_each(|name| lab.request(name, job("q", 3, FOREVER)));
    lab.request("urgent", job("q", 3, FOREVER).class(9));
    lab.change_leader();
    lab.advance(100);
    assert_eq!((lab.admitted(), lab.victims()), (vec!["a", "urgent"], vec!["b"]));
}

use serde_json::json;

use super::world::{FOREVER, Job, STOP_SECONDS, World, cpus, job};
use crate::reason::*;

fn preempting(policy: &str) -> World {
    let mut world = World::new();
    world.queue("q", cpus(6, json!({"preemption": {"withinClusterQueue": policy}})));
    world
}

#[test]
fn the_fewest_victims_stop_and_their_quota_goes_to_the_preemptor() {
    let mut world = preempting("LowerPriority");
    world.run("medium", job("q", 1, FOREVER).class(5));
    world.run("large", job("q", 3, FOREVER));
    world.run("small", job("q", 1, FOREVER));
    world.run("urgent", job("q", 4, 10).class(9));
    assert_eq!((world.victims(), world.reason("urgent")), (vec!["large"], WAITING_FOR_PREEMPTED));
    world.run("eager", Job { priority: 100, ..job("q", 1, 1) });
    assert_eq!(world.running(), ["large", "medium", "small"], "the free CPU is promised, and the victim holds its own");
    world.advance(100);
    assert_eq!((world.started_at("urgent"), world.victims()), (Some(STOP_SECONDS), vec!["large"]));
    assert_eq!(world.running(), ["large", "medium", "small"]);
}

#[test]
fn a_raw_priority_neither_preempts_nor_protects() {
    let mut world = preempting("LowerPriority");
    world.run("raw", Job { priority: 100, ..job("q", 6, FOREVER) });
    world.run("higher", Job { priority: 200, ..job("q", 6, FOREVER) });
    assert_eq!(world.victims(), [""; 0]);
    world.run("classy", job("q", 6, FOREVER).class(1));
    world.advance(1000);
    assert_eq!((world.running(), world.victims()), (vec!["classy"], vec!["raw"]));
}

#[test]
fn nothing_is_evicted_unless_that_is_enough() {
    let mut world = preempting("LowerPriority");
    world.run("equal", job("q", 3, FOREVER).class(5));
    world.run("low", job("q", 3, FOREVER));
    world.run("large", job("q", 4, 1).class(5));
    assert_eq!(world.victims(), [""; 0]);
}

#[test]
fn an_older_job_may_preempt_newer_ones_of_its_priority() {
    let mut world = preempting("LowerOrNewerEqualPriority");
    world.run("first", job("q", 3, 10));
    world.run("large", job("q", 6, 10));
    world.run("newer", job("q", 3, FOREVER));
    world.advance(15);
    assert_eq!((world.running(), world.victims()), (vec!["large"], vec!["newer"]));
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
        let mut world = World::new();
        world.queue("a", cpus(2, json!({"cohortName": "c", "preemption": {"reclaimWithinCohort": policy}})));
        ["b", "c"].into_iter().for_each(|name| world.queue(name, cpus(2, json!({"cohortName": "c"}))));
        (0..4).for_each(|number| world.run(&format!("b{number}"), job("b", 1, FOREVER)));
        world.run("within", job("c", 2, FOREVER));
        world.run("owner", owner);
        let mut evicted = world.victims();
        evicted.sort_unstable_by(|a, b| b.cmp(a));
        assert_eq!(evicted, victims, "{policy}");
    }
}

#[test]
fn a_new_leader_does_not_choose_more_victims() {
    let mut world = preempting("LowerPriority");
    let configured = world.engine.clone();
    ["a", "b"].into_iter().for_each(|name| world.run(name, job("q", 3, FOREVER)));
    world.run("urgent", job("q", 3, FOREVER).class(9));
    world.change_leader(configured);
    world.advance(100);
    assert_eq!((world.running(), world.victims()), (vec!["a", "urgent"], vec!["b"]));
}

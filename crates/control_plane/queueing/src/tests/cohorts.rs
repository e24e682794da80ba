use serde_json::{Value, json};

use super::world::{FOREVER, Job, World, cpus, group, job, object};
use crate::reason::*;

fn member(nominal: i64, weight: &str) -> Value {
    cpus(nominal, json!({"cohortName": "c", "fairSharing": {"weight": weight}}))
}

fn saturate(world: &mut World, queue: &str, jobs: i64, cpu: i64, seconds: i64) {
    for number in 0..jobs {
        world.submit(&format!("{queue}{number}"), job(queue, cpu, seconds + number % 7));
    }
}

/// The CPU seconds of `a` for each of `b`, over this much time.
fn ratio(world: &mut World, seconds: i64) -> f64 {
    let (mut a, mut b) = (0.0, 0.0);
    for _ in 0..seconds {
        world.advance(1);
        let used = |name| world.engine.queue_report(name).unwrap().usage[0].used as f64;
        (a, b) = (a + used("a"), b + used("b"));
    }
    a / b
}

#[test]
fn idle_quota_is_lent_and_comes_back() {
    let mut world = World::new();
    ["a", "b"].into_iter().for_each(|name| world.queue(name, member(4, "1")));
    saturate(&mut world, "a", 100, 1, 10);
    world.decide();
    assert_eq!(world.running_in("a"), 8);
    assert_eq!(world.engine.queue_report("a").unwrap().usage[0].borrowed, 4000);
    world.run("owner", job("b", 4, FOREVER));
    world.advance(16);
    assert_eq!((world.running_in("a"), world.running_in("b"), world.victims()), (4, 1, vec![]));
}

#[test]
fn limits_bound_borrowing_and_lending() {
    let limited = |limits| json!({"cohortName": "c", "resourceGroups": [group("cpu", 4, limits)]});
    for (a, b, most) in [(json!({"borrowingLimit": "1"}), json!({}), 5), (json!({}), json!({"lendingLimit": "2"}), 6)] {
        let mut world = World::new();
        world.queue("a", limited(a));
        world.queue("b", limited(b));
        world.run("huge", job("a", most + 1, 1));
        saturate(&mut world, "a", 10, 1, FOREVER);
        world.decide();
        assert_eq!((world.running_in("a") as i64, world.reason("huge")), (most, EXCEEDS_MAX_QUOTA));
        world.run("kept", job("b", 8 - most, 1));
        assert_eq!(world.running_in("b"), 1);
    }
}

#[test]
fn weights_divide_a_cohort_of_any_size() {
    for (slots, a_size, b_size) in
        [(1, 1, 1), (2, 1, 1), (4, 1, 1), (10, 1, 1), (11, 1, 1), (12, 1, 1), (24, 4, 1), (24, 1, 4)]
    {
        let mut world = World::new();
        // Usage is forgotten faster than the Jobs run.
        let metadata = json!({"annotations": {api::queue_policy::USAGE_HALF_LIFE: "3s"}});
        let cohort = json!({"metadata": metadata, "spec": {"resourceGroups": [group("cpu", slots, json!({}))]}});
        world.engine.set_cohort("c", Some(&object(&cohort)));
        world.queue("a", member(0, "2"));
        world.queue("b", member(0, "1"));
        // One team has had the cohort to itself for a while.
        saturate(&mut world, "b", 70 * slots / b_size, b_size, 10);
        world.advance(100);
        saturate(&mut world, "a", 70 * slots / a_size, a_size, 20);
        world.advance(30);
        let ratio = ratio(&mut world, 1100);
        assert!((1.8..=2.2).contains(&ratio), "{slots} slots, sizes {a_size} and {b_size}: {ratio}");
    }
}

#[test]
fn a_queue_without_weight_gets_what_is_left() {
    let mut world = World::new();
    world.cohort("c", 4);
    world.queue("a", member(0, "0"));
    world.queue("b", member(0, "1"));
    saturate(&mut world, "a", 9, 1, FOREVER);
    saturate(&mut world, "b", 3, 1, FOREVER);
    world.decide();
    assert_eq!((world.running_in("a"), world.running_in("b")), (1, 3));
}

#[test]
fn queues_without_quota_share_what_their_cohort_has_or_else_the_cluster() {
    let mut world = World::new();
    for (name, weight) in [("a", "2"), ("b", "1")] {
        world.queue(name, json!({"cohortName": "c", "fairSharing": {"weight": weight}}));
        saturate(&mut world, name, 20, 1, FOREVER);
    }
    world.decide();
    assert_eq!(world.running(), [""; 0], "there are no nodes");
    world.engine.set_capacity([("cpu".into(), 6000), ("pods".into(), 110)].into());
    world.decide();
    assert_eq!((world.running_in("a"), world.running_in("b")), (4, 2));
    (0..4).for_each(|number| ["a", "b"].into_iter().for_each(|name| world.delete(&format!("{name}{number}"))));
    world.queue("owner", member(9, "1"));
    world.decide();
    assert_eq!((world.running_in("a"), world.running_in("b")), (6, 3));
}

#[test]
fn a_job_that_needs_the_whole_cohort_gets_its_turn() {
    let mut world = World::new();
    world.cohort("c", 8);
    ["a", "b"].into_iter().for_each(|name| world.queue(name, member(0, "1")));
    saturate(&mut world, "b", 500, 1, 300);
    world.advance(100);
    world.run("whole", job("a", 8, 1));
    world.advance(1000);
    assert!(world.started_at("whole").is_some());
}

#[test]
fn fungibility_chooses_between_borrowing_and_the_next_flavor() {
    let flavor = |name: &str, cpu: &str| json!({"name": name, "resources": [{"name": "cpu", "nominalQuota": cpu}]});
    for (policy, expected) in [("MayStopSearch", "f"), ("TryNextFlavor", "g")] {
        let mut world = World::new();
        world.engine.set_flavor("g", Some(&Default::default()));
        world.cohort("c", 8);
        let groups = json!([{"coveredResources": ["cpu"], "flavors": [flavor("f", "0"), flavor("g", "1")]}]);
        world.queue(
            "a",
            json!({"cohortName": "c", "resourceGroups": groups, "flavorFungibility": {"whenCanBorrow": policy}}),
        );
        world.run("a", job("a", 1, 1));
        assert_eq!(world.running["a"].admission.flavors["cpu"], expected);
    }
}

/// `QUEUEING_JOBS=100000` measures the cost of a deep backlog.
#[test]
fn a_deep_backlog_of_many_sizes_drains_through_many_queues() {
    let jobs: i64 = std::env::var("QUEUEING_JOBS").map_or(2000, |jobs| jobs.parse().unwrap());
    for (queues, cohort) in [(1, ""), (1000, ""), (1000, "c")] {
        let mut world = World::new();
        let spec =
            json!({"cohortName": cohort, "resourceGroups": [group("memory", 640_000 / queues.min(100), json!({}))]});
        (0..queues).for_each(|queue| world.queue(&format!("q{queue}"), spec.clone()));
        let began = std::time::Instant::now();
        for number in 0..jobs {
            let requests = vec![("memory", 3000 + number * 7919 % 3000)];
            world.submit(
                &number.to_string(),
                Job { requests, ..job(&format!("q{}", number % queues), 0, 1 + number % 3) },
            );
        }
        world.advance(FOREVER);
        assert_eq!(world.started.len() as i64, jobs);
        println!("{queues} queues, cohort {cohort:?}: {:?} for each Job", began.elapsed() / jobs as u32);
    }
}

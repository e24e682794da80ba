use queueing::reason::*;
use serde_json::{Value, json};

use crate::tests::queues::lab::quota::{Job, cpus, group, job};
use crate::tests::queues::lab::{FOREVER, Lab, object};

fn member(nominal: i64, weight: &str) -> Value {
    cpus(nominal, json!({"cohortName": "c", "fairSharing": {"weight": weight}}))
}

fn saturate(lab: &mut Lab, queue: &str, jobs: i64, cpu: i64, seconds: i64) {
    for number in 0..jobs {
        lab.enqueue(&format!("{queue}{number}"), job(queue, cpu, seconds + number % 7));
    }
}

/// The CPU seconds of `a` for each of `b`, over this much time.
fn ratio(lab: &mut Lab, seconds: i64) -> f64 {
    let (mut a, mut b) = (0.0, 0.0);
    for _ in 0..seconds {
        lab.advance(1);
        let mut used = |name| lab.engine().queue_report(name).unwrap().usage[0].used as f64;
        (a, b) = (a + used("a"), b + used("b"));
    }
    a / b
}

#[test]
fn idle_quota_is_lent_and_comes_back() {
    let mut lab = Lab::without_nodes();
    ["a", "b"].into_iter().for_each(|name| lab.queue_with(name, member(4, "1")));
    saturate(&mut lab, "a", 100, 1, 10);
    lab.settle();
    assert_eq!(lab.admitted_in("a"), 8);
    assert_eq!(lab.engine().queue_report("a").unwrap().usage[0].borrowed, 4000);
    lab.request("owner", job("b", 4, FOREVER));
    lab.advance(16);
    assert_eq!((lab.admitted_in("a"), lab.admitted_in("b"), lab.victims()), (4, 1, vec![]));
}

#[test]
fn limits_bound_borrowing_and_lending() {
    let limited = |limits| json!({"cohortName": "c", "resourceGroups": [group("cpu", 4, limits)]});
    for (a, b, most) in [(json!({"borrowingLimit": "1"}), json!({}), 5), (json!({}), json!({"lendingLimit": "2"}), 6)] {
        let mut lab = Lab::without_nodes();
        lab.queue_with("a", limited(a));
        lab.queue_with("b", limited(b));
        lab.request("huge", job("a", most + 1, 1));
        saturate(&mut lab, "a", 10, 1, FOREVER);
        lab.settle();
        assert_eq!((lab.admitted_in("a") as i64, lab.reason("huge")), (most, EXCEEDS_MAX_QUOTA));
        lab.request("kept", job("b", 8 - most, 1));
        assert_eq!(lab.admitted_in("b"), 1);
    }
}

#[test]
fn weights_divide_a_cohort_of_any_size() {
    for (slots, a_size, b_size) in
        [(1, 1, 1), (2, 1, 1), (4, 1, 1), (10, 1, 1), (11, 1, 1), (12, 1, 1), (24, 4, 1), (24, 1, 4)]
    {
        let mut lab = Lab::without_nodes();
        // Usage is forgotten faster than the Jobs run.
        let metadata = json!({"annotations": {api::queue_policy::USAGE_HALF_LIFE: "3s"}});
        let cohort = json!({"metadata": metadata, "spec": {"resourceGroups": [group("cpu", slots, json!({}))]}});
        lab.engine().set_cohort("c", Some(&object(&cohort)));
        lab.queue_with("a", member(0, "2"));
        lab.queue_with("b", member(0, "1"));
        // One team has had the cohort to itself for a while.
        saturate(&mut lab, "b", 70 * slots / b_size, b_size, 10);
        lab.advance(100);
        saturate(&mut lab, "a", 70 * slots / a_size, a_size, 20);
        lab.advance(30);
        let ratio = ratio(&mut lab, 1100);
        assert!((1.8..=2.2).contains(&ratio), "{slots} slots, sizes {a_size} and {b_size}: {ratio}");
    }
}

#[test]
fn a_queue_without_weight_gets_what_is_left() {
    let mut lab = Lab::without_nodes();
    lab.cohort("c", 4);
    lab.queue_with("a", member(0, "0"));
    lab.queue_with("b", member(0, "1"));
    saturate(&mut lab, "a", 9, 1, FOREVER);
    saturate(&mut lab, "b", 3, 1, FOREVER);
    lab.settle();
    assert_eq!((lab.admitted_in("a"), lab.admitted_in("b")), (1, 3));
}

#[test]
fn queues_without_quota_share_what_their_cohort_has_or_else_the_cluster() {
    let mut lab = Lab::without_nodes();
    for (name, weight) in [("a", "2"), ("b", "1")] {
        lab.queue_with(name, json!({"cohortName": "c", "fairSharing": {"weight": weight}}));
        saturate(&mut lab, name, 20, 1, FOREVER);
    }
    lab.settle();
    assert_eq!(lab.admitted(), [""; 0], "there are no nodes");
    lab.engine().set_capacity([("cpu".into(), 6000), ("pods".into(), 110)].into());
    lab.settle();
    assert_eq!((lab.admitted_in("a"), lab.admitted_in("b")), (4, 2));
    (0..4).for_each(|number| ["a", "b"].into_iter().for_each(|name| lab.remove(&format!("{name}{number}"))));
    lab.queue_with("owner", member(9, "1"));
    lab.settle();
    assert_eq!((lab.admitted_in("a"), lab.admitted_in("b")), (6, 3));
}

#[test]
fn a_job_that_needs_the_whole_cohort_gets_its_turn() {
    let mut lab = Lab::without_nodes();
    lab.cohort("c", 8);
    ["a", "b"].into_iter().for_each(|name| lab.queue_with(name, member(0, "1")));
    saturate(&mut lab, "b", 500, 1, 300);
    lab.advance(100);
    lab.request("whole", job("a", 8, 1));
    lab.advance(1000);
    assert!(lab.started_at("whole").is_some());
}

#[test]
fn fungibility_chooses_between_borrowing_and_the_next_flavor() {
    let flavor = |name: &str, cpu: &str| json!({"name": name, "resources": [{"name": "cpu", "nominalQuota": cpu}]});
    for (policy, expected) in [("MayStopSearch", "f"), ("TryNextFlavor", "g")] {
        let mut lab = Lab::without_nodes();
        lab.cohort("c", 8);
        let groups = json!([{"coveredResources": ["cpu"], "flavors": [flavor("f", "0"), flavor("g", "1")]}]);
        lab.queue_with(
            "a",
            json!({"cohortName": "c", "resourceGroups": groups, "flavorFungibility": {"whenCanBorrow": policy}}),
        );
        lab.request("a", job("a", 1, 1));
        assert_eq!(lab.quota.running["a"].admission.flavors["cpu"], expected);
    }
}

/// `QUEUEING_JOBS=100000` measures the cost of a deep backlog.
#[test]
fn a_deep_backlog_of_many_sizes_drains_through_many_queues() {
    let jobs: i64 = std::env::var("QUEUEING_JOBS").map_or(2000, |jobs| jobs.parse().unwrap());
    for (queues, cohort) in [(1, ""), (1000, ""), (1000, "c")] {
        let mut lab = Lab::without_nodes();
        let spec =
            json!({"cohortName": cohort, "resourceGroups": [group("memory", 640_000 / queues.min(100), json!({}))]});
        (0..queues).for_each(|queue| lab.queue_with(&format!("q{queue}"), spec.clone()));
        let began = std::time::Instant::now();
        for number in 0..jobs {
            let requests = vec![("memory", 3000 + number * 7919 % 3000)];
            lab.enqueue(
                &number.to_string(),
                Job { requests, ..job(&format!("q{}", number % queues), 0, 1 + number % 3) },
            );
        }
        lab.advance(FOREVER);
        assert_eq!(lab.started.len() as i64, jobs);
        println!("{queues} queues, cohort {cohort:?}: {:?} for each Job", began.elapsed() / jobs as u32);
    }
}

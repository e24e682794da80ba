//! A ResourceQuota is one more limit in the engine's decision.

use queueing::reason::{EXCEEDS_MAX_QUOTA, WAITING_FOR_QUOTA};
use serde_json::json;

use super::cases::lab;
use super::lab::{FOREVER, GPU, Lab, job};

/// One queue with room to spare, in a namespace that may use so many GPUs.
fn limited(gpus: i64, strategy: &str) -> Lab {
    let mut lab = lab(4, &[]);
    let spec = json!({"queueingStrategy": strategy, "preemption": {"withinClusterQueue": "LowerPriority"}});
    lab.queue("q", 32, json!({"spec": spec}));
    lab.set_resource_quota(json!({"hard": {format!("requests.{GPU}"): gpus.to_string()}}));
    lab
}

fn order_of_starts(lab: &Lab) -> Vec<&str> {
    lab.started.iter().map(|(name, _)| &**name).collect()
}

#[test]
fn no_job_passes_the_first_of_a_strict_queue() {
    let mut lab = limited(2, "StrictFIFO");
    lab.run("short", job("q", 1, 10));
    lab.run("long", job("q", 1, 30));
    lab.run("large", job("q", 2, 10));
    lab.run("small", job("q", 1, 10));
    lab.advance(2);
    let notice = lab.jobs["large"].notice.clone().unwrap();
    assert_eq!(notice.reason, WAITING_FOR_QUOTA);
    assert_eq!(notice.why.message, format!("waiting for requests.{GPU} in ResourceQuota cap"));
    lab.advance(60);
    assert_eq!(order_of_starts(&lab), ["short", "long", "large", "small"]);
}

#[test]
fn a_full_resource_quota_does_not_block_the_jobs_that_it_does_not_cover() {
    let mut lab = limited(2, "StrictFIFO");
    lab.set_resource_quota(json!({"hard": {"pods": "1"}, "scopes": ["NotTerminating"]}));
    lab.run("running", job("q", 1, FOREVER));
    lab.run("covered", job("q", 1, FOREVER));
    lab.run("other", job("q", 1, FOREVER).pod(json!({"activeDeadlineSeconds": 600})));
    assert_eq!(order_of_starts(&lab), ["running", "other"]);
}

#[test]
fn an_urgent_job_preempts_for_its_resource_quota_although_its_queue_has_room() {
    let mut lab = limited(2, "BestEffortFIFO");
    lab.run("sweep", job("q", 1, FOREVER).pods(4, 3));
    lab.run("urgent", job("q", 1, FOREVER).class(9));
    lab.advance(30);
    assert_eq!((lab.victims(), lab.running("sweep"), lab.running("urgent")), (vec!["sweep"], 1, 1));
}

#[test]
fn small_jobs_of_any_queue_do_not_starve_a_large_one() {
    for queue in ["q", "other"] {
        let mut lab = limited(4, "BestEffortFIFO");
        lab.queue("other", 32, json!({}));
        lab.run("first", job(queue, 1, 20));
        lab.run("large", job("q", 4, 10));
        lab.run("stream", job(queue, 1, 20).pods(1000, 4));
        lab.advance(120);
        let started = lab.started_at("large");
        assert!(started.is_some_and(|at| (60..100).contains(&at)), "in {queue}: {started:?}");
    }
}

#[test]
fn a_reservation_yields_while_nothing_ends() {
    let mut lab = limited(4, "BestEffortFIFO");
    lab.run("driver", job("q", 1, FOREVER));
    lab.run("large", job("q", 4, 10));
    lab.advance(70);
    lab.run("executor", job("q", 1, 10));
    assert_eq!(lab.started_at("executor"), None);
    lab.advance(120);
    assert!(lab.started_at("executor").is_some());
}

#[test]
fn a_job_that_ends_in_time_passes_a_reservation() {
    let within = |seconds: i64| json!({"spec": {"activeDeadlineSeconds": seconds}});
    let mut lab = limited(4, "BestEffortFIFO");
    lab.run("running", job("q", 1, 1000).with(within(1000)));
    lab.run("large", job("q", 4, 10));
    lab.advance(70);
    lab.run("long", job("q", 1, 10).with(within(5000)));
    lab.run("short", job("q", 1, 10).with(within(100)));
    assert_eq!(order_of_starts(&lab), ["running", "short"]);
}

#[test]
fn a_job_that_could_never_fit_runs_in_waves_unless_it_needs_its_pods_together() {
    let mut lab = limited(2, "StrictFIFO");
    lab.run("gang", job("q", 1, 10).gang(3));
    lab.run("waves", job("q", 1, 10).pods(5, 5));
    assert_eq!((lab.jobs["gang"].notice.as_ref().unwrap().reason, lab.running("waves")), (EXCEEDS_MAX_QUOTA, 2));
    lab.advance(40);
    assert_eq!(order_of_starts(&lab), ["waves"; 5]);
}

#[test]
fn a_preemptor_must_fit_beside_unqueued_pods_once_its_victims_are_gone() {
    let mut lab = lab(1, &[("owner", 8), ("guest", 0)]);
    lab.set_resource_quota(json!({"hard": {"pods": "2"}}));
    lab.run("victim", job("guest", 8, FOREVER));
    lab.submit("mine", job("owner", 8, FOREVER));
    for (unqueued, victims) in [(2, 0), (1, 1)] {
        (0..2).for_each(|number| lab.count_unqueued_pod(number, number < unqueued));
        lab.advance(1);
        assert_eq!(lab.victims().len(), victims);
    }
}

#[test]
fn a_preemptor_counts_the_latest_grant() {
    for (hard, victims) in [("2", &[][..]), ("3", &["victim"])] {
        let mut lab = lab(1, &[("owner", 8), ("guest", 0)]);
        lab.set_resource_quota(json!({"hard": {"pods": hard}}));
        lab.run("victim", job("guest", 6, FOREVER));
        lab.stall("first", job("owner", 2, FOREVER));
        lab.run("pair", job("owner", 2, FOREVER).gang(2));
        assert_eq!(lab.victims(), victims);
    }
}

#[test]
fn a_preemptor_keeps_its_resource_quota_until_its_pods_exist() {
    let mut lab = lab(1, &[("owner", 8), ("guest", 0)]);
    lab.set_resource_quota(json!({"hard": {"pods": "1"}}));
    lab.run("victim", job("guest", 8, FOREVER));
    lab.run("mine", job("owner", 4, FOREVER));
    lab.run("rival", job("guest", 4, FOREVER));
    let (pod, _) = lab.jobs.get_mut("victim").unwrap().tasks.pop_first().unwrap();
    lab.world.pod_gone(&pod);
    lab.reconcile(&"victim".into(), None);
    lab.stall("last", job("guest", 8, FOREVER));
    assert_eq!(["mine", "rival"].map(|name| lab.world.cluster.stand_ins_of(name).len()), [1, 0]);
}

#[test]
fn a_job_that_runs_in_waves_starts_beside_an_unqueued_pod() {
    let mut lab = limited(2, "StrictFIFO");
    lab.set_resource_quota(json!({"hard": {"pods": "3"}}));
    lab.count_unqueued_pod(0, true);
    lab.run("waves", job("q", 1, 10).pods(5, 5));
    assert_eq!(lab.running("waves"), 2);
}

#[test]
fn a_job_reserves_only_once_unqueued_pods_leave_enough_room() {
    let mut lab = limited(2, "BestEffortFIFO");
    lab.set_resource_quota(json!({"hard": {"pods": "4"}}));
    lab.count_unqueued_pod(0, true);
    lab.run("gang", job("q", 1, 10).gang(4));
    lab.advance(200);
    lab.run("stream", job("q", 1, 20).pods(1000, 4));
    lab.advance(100);
    assert_eq!(lab.running("stream"), 3);
    lab.count_unqueued_pod(0, false);
    lab.advance(40);
    assert!(lab.started_at("gang").is_some());
}

#[test]
fn a_larger_resource_quota_puts_a_job_back_in_line_and_lets_a_preemptor_start() {
    let mut lab = limited(2, "BestEffortFIFO");
    lab.run("too-large", job("q", 4, FOREVER));
    lab.run("victim", job("q", 2, FOREVER));
    lab.run("urgent", job("q", 2, FOREVER).class(9));
    lab.set_resource_quota(json!({"hard": {format!("requests.{GPU}"): "5"}}));
    lab.advance(1);
    assert_eq!(lab.jobs["too-large"].notice.as_ref().unwrap().reason, WAITING_FOR_QUOTA);
    assert_eq!((lab.running("urgent"), lab.victims()), (1, vec!["victim"]));
}

#[test]
fn fractions_of_a_byte_add_up_as_in_the_api_server() {
    let mut lab = limited(2, "BestEffortFIFO");
    lab.change_node(0, |node| {
        node.status
            .as_mut()
            .unwrap()
            .allocatable
            .insert("memory".to_owned(), api::quantity::Quantity::bytes(1 << 31).into());
    });
    lab.set_resource_quota(json!({"hard": {"requests.memory": "1Gi"}}));
    let containers = json!([{"resources": {"requests": {GPU: "1", "memory": "214748364800m"}}}]);
    lab.run("gang", job("q", 1, 10).gang(5).pod(json!({"containers": containers})));
    assert_eq!(lab.running("gang"), 5, "{:?}", lab.jobs["gang"].notice);
}

#[test]
fn a_reservation_does_not_let_its_owner_pass_a_more_urgent_job_of_a_strict_queue() {
    let mut lab = limited(4, "StrictFIFO");
    lab.run("long", job("q", 3, 200).class(9));
    lab.run("short", job("q", 1, 90).class(9));
    lab.run("reserver", job("q", 1, 500));
    lab.advance(70);
    lab.run("urgent", job("q", 4, 10).class(9));
    lab.advance(200);
    assert_eq!(order_of_starts(&lab), ["long", "short", "urgent", "reserver"]);
}

//! A ResourceQuota is one more limit in the engine's decision.

use queueing::reason::{EXCEEDS_MAX_QUOTA, WAITING_FOR_QUOTA};
use serde_json::{Value, json};

use super::cases::lab;
use super::lab::{FOREVER, GPU, Lab, job, object};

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

#[test]
fn a_job_still_starts_after_small_ones_have_passed_its_yielded_reservation() {
    let mut lab = limited(4, "BestEffortFIFO");
    lab.run("first", job("q", 1, 150));
    lab.run("large", job("q", 4, 10));
    lab.advance(130);
    for number in 0..60 {
        lab.run(&format!("small{number}"), job("q", 1, 50));
        lab.advance(19);
    }
    assert!(lab.started_at("large").is_some_and(|at| at < 600), "{:?}", lab.started);
}

#[test]
fn where_users_are_ranked_a_reservation_does_not_block_a_strict_queue() {
    let by = |user: &str| json!({"status": {"createdBy": user}});
    let mut lab = limited(4, "StrictFIFO");
    let annotations = json!({api::queue_policy::FAIR_USERS: "true"});
    lab.queue("q", 32, json!({"metadata": {"annotations": annotations}, "spec": {"queueingStrategy": "StrictFIFO"}}));
    lab.run("running", job("q", 1, 100).with(by("heavy")));
    lab.run("reserver", job("q", 4, 10).with(by("heavy")));
    lab.advance(70);
    lab.run("newcomer", job("q", 4, 10).with(by("light")));
    lab.advance(50);
    assert_eq!(order_of_starts(&lab), ["running", "reserver", "newcomer"]);
}

#[test]
fn a_job_does_not_preempt_while_finished_pods_fill_its_count_of_pods() {
    for (finished, victims) in [(2, 0), (1, 1)] {
        let mut lab = lab(1, &[("owner", 8), ("guest", 0)]);
        lab.set_resource_quota(json!({"hard": {"count/pods": "2"}}));
        lab.run("victim", job("guest", 8, FOREVER));
        (0..finished).for_each(|number| lab.count_unqueued_pod(number, false));
        lab.run("mine", job("owner", 8, FOREVER));
        assert_eq!(lab.victims().len(), victims);
    }
}

#[test]
fn a_job_that_cannot_reserve_leaves_that_to_the_next() {
    let mut lab = limited(4, "BestEffortFIFO");
    lab.set_resource_quota(json!({"hard": {"pods": "6", format!("requests.{GPU}"): "6"}}));
    lab.count_unqueued_pod(0, true);
    lab.run("first", job("q", 1, 20));
    lab.run("gang", job("q", 1, 10).gang(6));
    lab.run("large", job("q", 6, 10));
    lab.run("stream", job("q", 1, 20).pods(1000, 4));
    lab.advance(120);
    assert!(lab.started_at("large").is_some());
}

#[test]
fn a_reservation_binds_an_unqueued_job_until_it_yields_unless_that_is_an_executor_or_ends_in_time() {
    let within = |seconds: i64| json!({"spec": {"activeDeadlineSeconds": seconds}});
    let mut lab = limited(4, "BestEffortFIFO");
    lab.run("driver", job("q", 1, FOREVER).with(within(16_000)).pod(json!({"serviceAccountName": "driver"})));
    lab.run("large", job("q", 4, 10));
    lab.advance(70);
    let is_bound = |lab: &Lab, mut job: Value| {
        job["metadata"] = json!({"namespace": "ns"});
        !lab.queues.ledger.kept_room().against(&object(&job), lab.instant()).is_empty()
    };
    assert!(is_bound(&lab, json!({})));
    assert!(is_bound(&lab, within(20_000)));
    assert!(!is_bound(&lab, within(100)));
    assert!(!is_bound(&lab, json!({"status": {"createdBy": "system:serviceaccount:ns:driver"}})));
    lab.advance(1100);
    assert!(!is_bound(&lab, json!({})));
}

#[test]
fn unqueued_jobs_leave_the_room_of_a_promise_and_of_a_grant_until_its_pods_exist() {
    let unqueued = object(&json!({"metadata": {"namespace": "ns"}}));
    let is_kept = |lab: &Lab| !lab.queues.ledger.kept_room().against(&unqueued, lab.instant()).is_empty();
    let mut lab = limited(2, "BestEffortFIFO");
    lab.run("victim", job("q", 2, 5));
    lab.run("urgent", job("q", 2, 5).class(9));
    assert!(is_kept(&lab));
    lab.advance(60);
    lab.run("running", job("q", 1, FOREVER));
    assert!(!is_kept(&lab));
    lab.stall("granted", job("q", 1, FOREVER));
    assert!(is_kept(&lab));
}

#[test]
fn a_new_leader_reserves_again_before_a_later_job_can_pass() {
    for queue in ["q", "other"] {
        let mut lab = limited(3, "BestEffortFIFO");
        lab.queue("other", 32, json!({}));
        lab.run("running", job("q", 1, 100));
        lab.run("large", job("q", 3, 10));
        lab.advance(65);
        lab.run("small", job(queue, 1, 100));
        lab.change_leader();
        lab.advance(60);
        assert_eq!(order_of_starts(&lab), ["running", "large", "small"], "in {queue}");
    }
}

#[test]
fn an_array_is_told_that_its_resource_quota_holds_it_back_once_it_has_no_pods() {
    let mut lab = limited(2, "BestEffortFIFO");
    lab.set_resource_quota(json!({"hard": {"pods": "1"}}));
    lab.run("array", job("q", 1, 10).pods(4, 2));
    lab.count_unqueued_pod(0, true);
    lab.advance(1);
    assert_eq!(lab.jobs["array"].notice, None);
    lab.advance(20);
    let message = &lab.jobs["array"].notice.as_ref().unwrap().why.message;
    assert_eq!(message, "waiting for pods in ResourceQuota cap, of which unqueued Pods leave too little");
}

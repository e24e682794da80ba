use queueing::reason::{UNSCHEDULABLE, WAITING_FOR_NODES};
use serde_json::{Value, json};

use super::lab::{FOREVER, GPU, Lab, groups, job, object};
use crate::{Settings, testing};

pub(super) fn lab(nodes: usize, queues: &[(&str, i64)]) -> Lab {
    let mut lab = Lab::new(nodes, Settings::default());
    queues.iter().for_each(|(name, gpus)| lab.queue(name, *gpus, json!({})));
    lab
}

fn annotated(annotations: Value) -> Value {
    json!({"metadata": {"annotations": annotations}})
}

fn reason(lab: &Lab, name: &str) -> &'static str {
    lab.jobs[name].notice.as_ref().unwrap().reason
}

#[test]
fn victims_free_one_node_and_a_new_leader_takes_no_more() {
    let mut lab = lab(2, &[("owner", 8), ("guest", 8)]);
    (0..4).for_each(|number| lab.run(&format!("g{number}"), job("guest", 4, FOREVER)));
    lab.run("train", job("owner", 8, FOREVER));
    lab.change_leader();
    lab.advance(100);
    assert_eq!((lab.victims(), lab.started_at("train"), lab.in_vain.len()), (vec!["g1", "g3"], Some(34), 0));
}

#[test]
fn a_new_leader_keeps_the_nodes_of_a_gang_between_its_attempts() {
    let mut lab = lab(2, &[("q", 99)]);
    lab.run("gang", job("q", 8, FOREVER).gang(2));
    lab.jobs.get_mut("gang").unwrap().tasks.clear();
    lab.change_leader();
    lab.run("later", job("q", 8, FOREVER));
    assert_eq!((lab.running("later"), lab.world.cluster.stand_ins_of("gang").len()), (0, 2));
}

#[test]
fn a_new_leader_keeps_the_room_of_a_job_beside_a_preemptor_and_its_victim() {
    let mut lab = lab(1, &[("owner", 8), ("guest", 0)]);
    lab.run("backing-off", job("owner", 4, FOREVER));
    lab.run("victim", job("guest", 4, FOREVER));
    lab.run("preemptor", job("owner", 4, FOREVER));
    lab.jobs.get_mut("backing-off").unwrap().tasks.clear();
    lab.change_leader();
    lab.advance(40);
    assert_eq!((lab.running("preemptor"), lab.world.cluster.stand_ins_of("backing-off").len()), (1, 1));
}

#[test]
fn a_new_leader_does_not_spread_small_pods_over_the_room_of_a_large_one() {
    let mut lab = lab(2, &[("q", 99)]);
    lab.run("first", job("q", 8, 5));
    lab.run("small", job("q", 4, FOREVER).gang(2));
    lab.advance(20);
    lab.run("large", job("q", 8, FOREVER));
    ["small", "large"].iter().for_each(|name| lab.jobs.get_mut(*name).unwrap().tasks.clear());
    lab.change_leader();
    lab.advance(1);
    assert_eq!(["small", "large"].map(|name| lab.world.cluster.stand_ins_of(name).len()), [2, 1]);
}

#[test]
fn a_pod_takes_its_kept_room_beside_a_nominated_pod_and_its_victim() {
    let mut lab = lab(1, &[("q", 99)]);
    lab.run("backing-off", job("q", 4, FOREVER).class(9));
    lab.run("victim", job("q", 4, FOREVER));
    let (failed, _) = lab.jobs.get_mut("backing-off").unwrap().tasks.pop_first().unwrap();
    lab.world.pod_gone(&failed);
    let spec = json!({"priority": 9, "resolvedPriorityClass": {"value": 9}, "containers": [{"resources": {"requests": {GPU: "4"}}}]});
    lab.world.see(api::proto::core_v1::Pod { spec: Some(object(&spec)), ..testing::pod("unqueued", &[]) });
    lab.advance(1);
    lab.reconcile(&"backing-off".into(), None);
    lab.advance(1);
    assert_eq!((lab.victims(), lab.running("backing-off")), (vec!["victim"], 1));
    lab.advance(40);
    assert!(lab.world.cluster.is_placed("unqueued"));
}

#[test]
fn an_urgent_pod_does_not_wait_for_the_room_that_is_kept_after_a_deleted_pod() {
    let mut lab = lab(1, &[("q", 99)]);
    lab.run("backing-off", job("q", 8, FOREVER));
    let (name, mut deleted) = lab.jobs.get_mut("backing-off").unwrap().tasks.pop_first().unwrap();
    deleted.pod.metadata.as_mut().unwrap().deletion_timestamp = Some(api::time::to_time(lab.instant()));
    lab.world.see(deleted.pod);
    lab.world.pod_gone(&name);
    let spec = json!({"priority": 9, "resolvedPriorityClass": {"value": 9}, "containers": [{"resources": {"requests": {GPU: "4"}}}]});
    lab.world.see(api::proto::core_v1::Pod { spec: Some(object(&spec)), ..testing::pod("urgent", &[]) });
    lab.advance(5);
    assert!(lab.world.cluster.is_placed("urgent"));
}

#[test]
fn a_queue_loses_no_more_than_it_borrows_and_the_owner_reserves_instead() {
    let mut lab = lab(2, &[("owner", 8), ("guest", 8)]);
    (0..5).for_each(|number| {
        lab.run(&format!("g{number}"), job("guest", 2, 1000).with(json!({"spec": {"activeDeadlineSeconds": 1000}})))
    });
    lab.run("train", job("owner", 8, FOREVER));
    lab.advance(200);
    assert_eq!(
        (lab.victims().len(), &*lab.jobs["train"].notice.clone().unwrap().hold.clone().unwrap().nodes[0]),
        (0, "n1")
    );
    lab.change_leader();
    lab.run("eager", job("guest", 2, FOREVER).on(1));
    lab.advance(900);
    assert_eq!((lab.started_at("train"), lab.started_at("eager")), (Some(1003), None));
}

#[test]
fn a_stored_grant_without_pods_makes_no_borrower_while_they_may_be_rejected() {
    let mut lab = lab(2, &[("owner", 8), ("guest", 8)]);
    lab.run("within", job("guest", 8, FOREVER).on(0));
    let grant = lab.stall("beyond", job("guest", 8, FOREVER)).unwrap();
    lab.store_grant("beyond", &grant);
    lab.run("train", job("owner", 8, FOREVER).on(0));
    lab.advance(3);
    assert!(lab.victims().is_empty());
    lab.advance(2);
    assert_eq!(lab.victims(), ["within"]);
}

#[test]
fn the_victims_on_a_node_come_from_queues_that_borrow_enough() {
    let mut lab = lab(1, &[("owner", 4), ("greedy", 0), ("modest", 3), ("common", 1)]);
    lab.run("old", job("greedy", 4, FOREVER));
    (0..4).for_each(|number| lab.run(&format!("m{number}"), job("modest", 1, FOREVER)));
    lab.run("mine", job("owner", 4, FOREVER));
    assert_eq!(lab.victims(), ["old"]);
}

#[test]
fn a_job_that_fits_no_node_evicts_and_blocks_nobody_until_one_suits_it() {
    let mut lab = lab(2, &[("guest", 0)]);
    lab.queue("owner", 9, json!({"spec": {"queueingStrategy": "StrictFIFO"}}));
    lab.run("victim", job("guest", 8, FOREVER));
    lab.run("typo", job("owner", 8, FOREVER).on(7));
    lab.run("next", job("owner", 1, FOREVER));
    assert_eq!((lab.victims().len(), reason(&lab, "typo"), lab.running("next")), (0, UNSCHEDULABLE, 1));
    lab.change_node(0, |node| drop(node.metadata.as_mut().unwrap().labels.insert("name".into(), "n7".into())));
    lab.advance(40);
    assert_eq!((lab.victims(), lab.running("typo")), (vec!["victim"], 1));
}

#[test]
fn a_flavor_without_room_is_skipped() {
    let mut lab = lab(2, &[]);
    lab.queue("q", 0, json!({"spec": {"resourceGroups": groups(&[("even", 99), ("odd", 99)])}}));
    ["a", "b", "c"].into_iter().for_each(|name| lab.run(name, job("q", 8, FOREVER)));
    let flavors = ["a", "b"].map(|name| &*lab.jobs[name].place().admission.as_ref().unwrap().flavors[GPU]);
    assert_eq!((flavors, reason(&lab, "c")), (["even", "odd"], WAITING_FOR_NODES));
}

#[test]
fn pods_that_cannot_stop_are_spared() {
    let mut lab = lab(3, &[("owner", 24), ("guest", 0)]);
    lab.run("quick", job("guest", 8, FOREVER));
    lab.run("slow", job("guest", 8, FOREVER).pod(json!({"terminationGracePeriodSeconds": 200})));
    lab.run("lost", job("guest", 8, FOREVER));
    lab.change_node(2, |node| {
        node.status.as_mut().unwrap().conditions = vec![object(&json!({"type": "Ready", "status": "Unknown"}))]
    });
    for (name, victims) in [("a", vec!["quick"]), ("b", vec!["quick", "slow"]), ("c", vec!["quick", "slow"])] {
        lab.run(name, job("owner", 8, FOREVER));
        assert_eq!(lab.victims(), victims);
    }
}

#[test]
fn a_slow_victim_delays_only_its_own_preemptor() {
    let mut lab = lab(2, &[("owner", 16), ("guest", 0)]);
    ["a", "b"].into_iter().for_each(|name| {
        lab.run(
            name,
            job("guest", 8, FOREVER).pod(json!({"terminationGracePeriodSeconds": if name == "a" { 400 } else { 900 }})),
        )
    });
    lab.run("first", job("owner", 8, FOREVER).on(1));
    lab.run("second", job("owner", 8, FOREVER));
    lab.advance(1000);
    assert_eq!((lab.started_at("first"), lab.started_at("second")), (Some(902), Some(403)));
}

#[test]
fn a_promise_that_an_edit_of_the_queues_has_ended_is_renewed_without_further_victims() {
    let mut lab = lab(2, &[("owner", 16), ("guest", 0)]);
    ["a", "b"]
        .into_iter()
        .for_each(|name| lab.run(name, job("guest", 8, FOREVER).pod(json!({"terminationGracePeriodSeconds": 900}))));
    lab.run("mine", job("owner", 8, FOREVER));
    lab.queue("third", 0, json!({}));
    lab.advance(1000);
    assert_eq!((lab.victims(), lab.started_at("mine")), (vec!["b"], Some(902)));
}

#[test]
fn peers_get_a_flavor_that_takes_them_all() {
    let mut lab = lab(3, &[]);
    lab.queue("q", 0, json!({"spec": {"resourceGroups": groups(&[("odd", 99), ("even", 99)])}}));
    lab.run("peers", job("q", 8, FOREVER).pods(2, 2));
    assert_eq!(lab.running("peers"), 2);
}

#[test]
fn peers_wait_for_a_cordoned_node() {
    let mut lab = lab(2, &[("q", 99)]);
    lab.submit("peers", job("q", 8, FOREVER).pods(2, 2));
    for (is_cordoned, pods) in [(true, 0), (false, 2)] {
        lab.change_node(0, |node| node.spec.get_or_insert_default().unschedulable = is_cordoned);
        lab.advance(1);
        assert_eq!(lab.running("peers"), pods);
    }
}

#[test]
fn an_array_shrinks_to_its_minimum_and_then_goes_whole() {
    let mut lab = lab(1, &[("owner", 8), ("guest", 0)]);
    lab.run("array", job("guest", 1, FOREVER).pods(99, 8).with(annotated(json!({api::queue::MIN_PARALLELISM: "5"}))));
    for (name, gpus, left) in [("a", 3, 5), ("b", 1, 0)] {
        lab.run(name, job("owner", gpus, FOREVER));
        lab.advance(40);
        assert_eq!((lab.running(name), lab.running("array")), (1, left));
    }
}

#[test]
fn an_array_that_is_admitted_past_a_waiting_owner_loses_only_the_pods_in_its_way() {
    let mut lab = lab(3, &[("owner", 8), ("guest", 16)]);
    (0..3).for_each(|node| lab.run(&format!("small{node}"), job("guest", 1, FOREVER)));
    lab.run("whole", job("owner", 8, FOREVER));
    lab.submit("array", job("guest", 1, FOREVER).pods(99, 21));
    let now = lab.instant();
    // The Job controller is slow to write the grant.
    let evictions = (0..3).map(|_| {
        lab.world.pass_with(Some(&mut lab.queues), now);
        lab.world.cluster.stand_ins_of("whole").len()
    });
    assert_eq!(evictions.sum::<usize>(), 0);
    lab.advance(40);
    assert_eq!((lab.running("whole"), lab.running("array"), lab.victims().len()), (1, 14, 8));
}

#[test]
fn an_array_reclaims_for_its_further_pods() {
    let mut lab = lab(1, &[("owner", 6), ("guest", 2)]);
    lab.run("theirs", job("guest", 1, FOREVER).pods(99, 7));
    lab.run("mine", job("owner", 1, FOREVER).pods(99, 8));
    lab.advance(30);
    assert_eq!((lab.running("mine"), lab.running("theirs"), lab.victims().len()), (6, 2, 5));
}

#[test]
fn weights_hold_also_when_the_nodes_are_the_limit() {
    for (quota, gpus, seconds) in [(16, 2, 40), (999, 2, 40), (999, 8, 40), (16, 8, 3000)] {
        let mut lab = lab(2, &[("common", quota), ("light", 0)]);
        lab.queue("heavy", 0, json!({"spec": {"fairSharing": {"weight": "3"}}}));
        lab.run("l", job("light", gpus, seconds).pods(9999, 99).pod(json!({"priority": 1})));
        lab.run("h", job("heavy", gpus, seconds).pods(9999, 99));
        let mut used = 0;
        lab.watch(30 * seconds, |lab, seconds| used += lab.used("heavy") * seconds);
        let percent = used * 100 / 16 / lab.now;
        assert!((70..=80).contains(&percent), "{quota}, {gpus}, {seconds}: {percent}");
    }
}

#[test]
fn past_usage_counts_between_queues_and_users_and_survives_a_new_leader() {
    for other in ["a", "b"] {
        let mut lab = lab(1, &[("common", 8), ("b", 0)]);
        lab.queue("a", 0, annotated(json!({"raftsman.io/fair-users": "true", "raftsman.io/usage-half-life": "1d"})));
        let by = |queue, user, seconds| job(queue, 8, seconds).with(json!({"status": {"createdBy": user}}));
        lab.run("first", by("a", "early", 350));
        lab.run("second", by("a", "early", 100));
        lab.advance(300);
        lab.change_leader();
        (0..9).for_each(|number| lab.run(&format!("late{number}"), by(other, "late", 100)));
        lab.advance(2000);
        assert_eq!(lab.started_at("second"), Some(750), "{other}");
    }
}

#[test]
fn fair_sharing_preempts_only_on_request_after_the_minimum_run_time() {
    for (asks, expected) in [("false", 0), ("true", 4)] {
        let mut lab = lab(1, &[("common", 8)]);
        ["a", "b"]
            .into_iter()
            .for_each(|name| lab.queue(name, 0, annotated(json!({"raftsman.io/fair-preemption": asks}))));
        lab.run("a", job("a", 1, FOREVER).pods(99, 8));
        lab.run("b", job("b", 1, FOREVER).pods(99, 8));
        lab.advance(590);
        assert_eq!(lab.victims().len(), 0);
        lab.advance(5000);
        assert_eq!((lab.running("b"), lab.victims().len() as i64), (expected, expected));
    }
}

#[test]
fn a_priority_class_frees_nodes_except_within_a_cohort() {
    for (cohort, victims) in [("lab", 0), ("other", 1)] {
        let mut lab = lab(1, &[("a", 8)]);
        lab.queue("b", 8, json!({"spec": {"cohortName": cohort}}));
        lab.run("low", job("a", 8, FOREVER));
        lab.run("polite", job("b", 8, FOREVER).class(5).pod(json!({"preemptionPolicy": "Never"})));
        assert_eq!(lab.victims().len(), 0);
        lab.run("high", job("b", 8, FOREVER).class(9));
        assert_eq!(lab.victims().len(), victims);
    }
}

#[test]
fn pools_and_unqueued_pods_take_turns_on_the_nodes() {
    let mut lab = lab(1, &[("a", 99)]);
    lab.queue("b", 99, json!({"spec": {"cohortName": ""}}));
    (0..9).for_each(|number| lab.submit(&format!("a{number}"), job("a", 8, 10)));
    lab.advance(1);
    lab.run("b", job("b", 8, 10));
    let mut pod = testing::pod("unqueued", &[(GPU, "8")]);
    pod.metadata.as_mut().unwrap().creation_timestamp = Some(api::time::to_time(lab.instant()));
    lab.world.see(pod);
    lab.advance(29);
    assert_eq!((lab.started_at("b"), lab.world.cluster.is_placed("unqueued")), (Some(20), true));
}

#[test]
fn a_job_that_could_never_run_all_its_pods_at_once_runs_in_waves() {
    let mut lab = lab(1, &[("q", 99)]);
    lab.run("waves", job("q", 4, 10).pods(5, 5));
    lab.run("gang", job("q", 4, 10).gang(3));
    lab.advance(30);
    assert_eq!((lab.jobs.len(), reason(&lab, "gang")), (1, UNSCHEDULABLE));
}

#[test]
fn a_grant_without_pods_is_evicted_before_a_running_job() {
    let mut lab = lab(2, &[("owner", 16), ("guest", 0)]);
    lab.run("running", job("guest", 8, FOREVER));
    lab.stall("unused", job("guest", 4, FOREVER).gang(2));
    lab.run("mine", job("owner", 8, FOREVER));
    lab.advance(40);
    assert_eq!((lab.victims().contains(&"running"), lab.running("mine")), (false, 1));
}

#[test]
fn a_pod_that_was_never_created_does_not_count_for_an_arrays_minimum() {
    let mut lab = lab(1, &[("owner", 8), ("guest", 0)]);
    let minimum = annotated(json!({"kueue.x-k8s.io/job-min-parallelism": "2"}));
    lab.run("array", job("guest", 2, FOREVER).pods(9, 3).with(minimum));
    lab.jobs.get_mut("array").unwrap().tasks.pop_last();
    lab.change_leader();
    lab.advance(10);
    lab.run("mine", job("owner", 4, FOREVER));
    assert_eq!(lab.victims(), ["array", "array"], "one Pod alone would be replaced at once");
}

#[test]
fn a_job_far_behind_many_different_blocked_ones_is_found() {
    let mut lab = lab(2, &[("q", 999)]);
    for number in 0..300 {
        lab.submit(
            &format!("j{number}"),
            job("q", 8, FOREVER).on(0).with(json!({"spec": {"activeDeadlineSeconds": 999 + number}})),
        );
    }
    lab.run("last", job("q", 8, FOREVER));
    lab.advance(5);
    assert_eq!(lab.running("last"), 1);
}

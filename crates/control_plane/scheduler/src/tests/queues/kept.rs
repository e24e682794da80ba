//! Capacity that is kept for a Job: reserved, promised, granted or vacated.

use api::meta::Object;
use api::proto::batch_v1::{JobEviction, JobHold};
use serde_json::json;

use super::cases::lab;
use super::lab::{Draft, FOREVER, Lab, groups, job, node_of, object};

const HOURS_4: i64 = 4 * 3600;

fn slow(draft: Draft) -> Draft {
    draft.pod(json!({"terminationGracePeriodSeconds": 200}))
}

fn cordon(lab: &mut Lab, node: usize, is_cordoned: bool) {
    lab.change_node(node, |node| node.spec.get_or_insert_default().unschedulable = is_cordoned);
}

fn hold(lab: &Lab, name: &str) -> Option<JobHold> {
    lab.jobs[name].notice.as_ref()?.hold.clone()
}

/// Ends the Job's last Pod, without a reconcile.
fn end_pod(lab: &mut Lab, name: &str) {
    let (uid, _) = lab.jobs.get_mut(name).unwrap().tasks.pop_last().unwrap();
    lab.store.remove(&uid);
}

fn kept_on(lab: &Lab, name: &str) -> Vec<String> {
    lab.world.cluster.stand_ins_of(name).map(|it| lab.world.cluster.node(it.node).name.clone()).collect()
}

/// `gang` has run on both nodes, and is evicted while n0 is cordoned. Its Pod there takes longer to end. `small` is waiting.
fn interrupted(queue: &str, reason: &str) -> Lab {
    let mut lab = lab(2, &[("owner", 99), ("guest", 0)]);
    lab.run("gang", job(queue, 8, FOREVER).gang(2));
    lab.run("small", job(queue, 1, FOREVER));
    lab.advance(90);
    cordon(&mut lab, 0, true);
    let eviction =
        JobEviction { reason: reason.into(), time: Some(api::time::to_time(lab.instant())), ..Default::default() };
    lab.jobs.get_mut("gang").unwrap().job.status.as_mut().unwrap().queue.as_mut().unwrap().eviction = Some(eviction);
    for _ in 0..2 {
        end_pod(&mut lab, "gang");
        lab.reconcile(&"gang".into(), None);
        lab.advance(10);
    }
    lab
}

#[test]
fn an_interrupted_gang_keeps_its_other_node_also_under_a_new_leader() {
    for reason in [api::drain::EVICTION, api::requeue::NODE_FAILURE, "DeletionByTaintManager"] {
        let mut lab = interrupted("owner", reason);
        lab.change_leader();
        lab.advance(20);
        cordon(&mut lab, 0, false);
        lab.advance(1);
        assert_eq!((lab.running("gang"), lab.started_at("small")), (2, None), "{reason}");
    }
}

#[test]
fn an_interrupted_gang_keeps_room_only_briefly_and_not_from_its_owner() {
    let mut lab = interrupted("owner", api::drain::EVICTION);
    lab.advance(200);
    assert_eq!((lab.started_at("small"), lab.world.cluster.holds().iter().count()), (Some(92 + 120), 0));
    assert_eq!(interrupted("owner", "Preempted").running("small"), 1);
    let mut lab = interrupted("guest", api::drain::EVICTION);
    lab.run("mine", job("owner", 8, FOREVER));
    assert_eq!(lab.running("mine"), 1);
}

#[test]
fn an_admitted_gang_keeps_its_room_while_its_new_pods_lack_a_node() {
    let mut lab = lab(2, &[("q", 99)]);
    lab.run("gang", job("q", 8, FOREVER).gang(2));
    lab.run("small", job("q", 1, FOREVER));
    cordon(&mut lab, 0, true);
    (0..2).for_each(|_| end_pod(&mut lab, "gang"));
    lab.reconcile(&"gang".into(), None);
    lab.advance(5);
    cordon(&mut lab, 0, false);
    lab.advance(1);
    assert_eq!((lab.running("gang"), lab.started_at("small")), (2, None));
}

#[test]
fn the_room_of_a_retry_moves_off_an_unusable_node_before_waiting_jobs_get_any() {
    let changes: [fn(&mut Lab); 4] = [
        |lab| cordon(lab, 0, true),
        |lab| {
            lab.change_node(0, |it| it.spec = Some(object(&json!({"taints": [{"key": "k", "effect": "NoSchedule"}]}))))
        },
        |lab| lab.world.cluster.node_gone("n0"),
        |lab| {
            let template = lab.jobs.get_mut("retry").unwrap().job.spec.as_mut().unwrap().template.as_mut().unwrap();
            template.spec.as_mut().unwrap().avoided_nodes = Some(object(&json!({"broken": ["n0"]})));
            lab.observe(&"retry".into());
        },
    ];
    for change in changes {
        let mut lab = lab(2, &[("q", 99)]);
        lab.run("retry", job("q", 8, FOREVER));
        lab.run("short", job("q", 8, 5));
        lab.run("later", job("q", 8, FOREVER));
        end_pod(&mut lab, "retry");
        lab.advance(1);
        assert_eq!(kept_on(&lab, "retry"), ["n0"]);
        change(&mut lab);
        lab.advance(9);
        assert_eq!(kept_on(&lab, "retry"), ["n1"]);
    }
}

#[test]
fn a_promise_and_its_stored_hold_move_off_a_cordoned_node() {
    let mut lab = lab(2, &[("owner", 8), ("guest", 0)]);
    lab.run("victim", job("guest", 8, FOREVER).on(0));
    cordon(&mut lab, 1, true);
    lab.run("mine", job("owner", 8, FOREVER));
    [(0, true), (1, false)].into_iter().for_each(|(node, is_cordoned)| cordon(&mut lab, node, is_cordoned));
    lab.advance(3);
    assert_eq!(hold(&lab, "mine").unwrap().nodes, ["n1"]);
    lab.advance(30);
    assert_eq!((lab.running("mine"), lab.victims().len()), (1, 1));
}

#[test]
fn a_preempting_array_starts_each_task_that_fits() {
    for changes_leader in [false, true] {
        let mut lab = lab(1, &[("owner", 8), ("guest", 0)]);
        lab.run("quick", job("guest", 2, FOREVER));
        lab.run("slow", slow(job("guest", 6, FOREVER)));
        lab.run("array", job("owner", 2, FOREVER).pods(9, 4));
        lab.advance(30);
        if changes_leader {
            lab.change_leader();
        }
        lab.advance(1);
        assert_eq!((lab.running("array"), hold(&lab, "array").map(|it| it.count)), (1, Some(3)));
        lab.advance(170);
        assert_eq!((lab.running("array"), hold(&lab, "array"), lab.victims()), (4, None, vec!["quick", "slow"]));
    }
}

#[test]
fn a_sweep_with_time_limits_does_not_take_back_a_reserved_node() {
    for (cohort, quota, gap) in [("lab", 8, 75), ("lab", 99, 75), ("", 8, 75), ("lab", 8, 1500), ("", 8, 1500)] {
        let mut lab = lab(1, &[]);
        lab.queue("q", quota, json!({"spec": {"cohortName": cohort}}));
        let task = |seconds| job("q", 4, seconds).with(json!({"spec": {"activeDeadlineSeconds": HOURS_4}}));
        lab.submit("first", task(2 * gap));
        lab.submit("second", task(3 * gap));
        lab.run("whole", job("q", 8, 10));
        (0..4).for_each(|number| lab.submit(&format!("task{number}"), task(2 * gap)));
        lab.advance(3 * gap);
        assert_eq!(lab.started_at("whole"), Some(3 * gap), "{cohort}, {quota}");
    }
}

#[test]
fn a_priority_class_keeps_its_victims_room_if_the_hold_was_not_stored() {
    for (quota, victims_queue, is_first) in [(99, "q", true), (99, "other", true), (99, "q", false), (16, "q", true)] {
        let mut lab = lab(1, &[("q", quota)]);
        lab.queue("other", 99, json!({"spec": {"cohortName": ""}}));
        lab.run("quick", job(victims_queue, 4, FOREVER));
        lab.run("slow", slow(job(victims_queue, 4, FOREVER)));
        if !is_first {
            lab.run("polite", job("q", 8, FOREVER).class(9).pod(json!({"preemptionPolicy": "Never"})));
        }
        lab.run("high", job("q", 8, FOREVER).class(9));
        lab.jobs.get_mut("high").unwrap().notice = None;
        lab.change_leader();
        lab.advance(210);
        let case = format!("{quota}, {victims_queue}, {is_first}");
        assert_eq!((lab.running("high"), lab.victims()), (1, vec!["quick", "slow"]), "{case}");
    }
}

#[test]
fn a_job_leaves_a_flavor_whose_only_node_it_avoids_unless_it_is_tied_to_it() {
    let tied = json!({"nodeSelector": {"half": "even"}});
    for (tasks, pod, node, evictions) in [(1, json!({}), "n1", 1), (9, json!({}), "n1", 1), (1, tied, "n0", 0)] {
        let mut lab = lab(2, &[]);
        lab.queue("q", 0, json!({"spec": {"resourceGroups": groups(&[("even", 8), ("odd", 8)])}}));
        lab.run("retry", job("q", 8, FOREVER).pods(tasks, 1).pod(pod));
        let job = &mut lab.jobs.get_mut("retry").unwrap().job;
        job.status.as_mut().unwrap().avoidance = Some(Default::default());
        let template = job.spec.as_mut().unwrap().template.as_mut().unwrap();
        template.spec.as_mut().unwrap().avoided_nodes = Some(object(&json!({"broken": ["n0"]})));
        lab.observe(&"retry".into());
        lab.advance(1);
        end_pod(&mut lab, "retry");
        lab.advance(1);
        lab.reconcile(&"retry".into(), None);
        lab.advance(1);
        assert_eq!((lab.nodes_of("retry"), lab.jobs["retry"].place().evictions), (vec![node], evictions), "{tasks}");
        assert!(lab.victims().is_empty());
    }
}

#[test]
fn a_preemptor_counts_on_the_quota_of_a_stopping_job_except_for_its_stuck_pods() {
    for (quota, victims) in [(24, vec!["wide", "wide"]), (23, vec!["other", "wide", "wide"])] {
        let mut lab = lab(3, &[("owner", quota), ("guest", 0)]);
        lab.run("wide", job("guest", 7, FOREVER).gang(2));
        lab.run("other", slow(job("guest", 8, FOREVER)));
        let lost: usize = lab.nodes_of("wide")[0][1..].parse().unwrap();
        // One more unit of quota is in use on the node that fails.
        lab.run("pinned", job("owner", 1, FOREVER).on(lost));
        lab.run("mine", job("owner", 8, FOREVER));
        assert_eq!(lab.victims(), ["wide", "wide"]);
        lab.change_node(lost, |node| {
            node.status.as_mut().unwrap().conditions = vec![object(&json!({"type": "Ready", "status": "Unknown"}))];
        });
        lab.advance(10);
        assert_eq!((lab.victims(), hold(&lab, "mine").is_some()), (victims, true), "{quota}");
    }
}

#[test]
fn a_preemptor_leaves_a_flavor_in_which_only_a_node_that_it_avoids_remains() {
    let mut lab = lab(3, &[]);
    for (name, gpus) in [("owner", 16), ("guest", 0)] {
        lab.queue(name, 0, json!({"spec": {"resourceGroups": groups(&[("even", gpus), ("odd", gpus)])}}));
    }
    lab.run("victim", job("guest", 8, FOREVER).on(0));
    lab.run("other", job("owner", 8, 100).on(1));
    lab.run("mine", job("owner", 8, FOREVER).pod(json!({"avoidedNodes": {"broken": ["n2"]}})));
    assert_eq!(lab.victims(), ["victim"]);
    cordon(&mut lab, 0, true);
    lab.advance(120);
    assert_eq!(lab.nodes_of("mine"), ["n1"]);
}

#[test]
fn an_array_keeps_its_promise_when_it_returns_its_admission() {
    let mut lab = lab(2, &[("owner", 16), ("other", 16), ("guest", 0)]);
    lab.run("victim", job("guest", 8, FOREVER).on(0));
    lab.run("blocked", job("owner", 8, FOREVER).on(0).pod(json!({"preemptionPolicy": "Never"})));
    lab.run("array", job("owner", 8, 5).pods(3, 2));
    assert_eq!((lab.victims(), lab.running("array")), (vec!["victim"], 1));
    cordon(&mut lab, 1, true);
    lab.advance(10);
    assert_eq!(lab.jobs["array"].place().admission.as_ref().map(|admission| admission.count), Some(0));
    lab.jobs.get_mut("array").unwrap().job.status.as_mut().unwrap().queue.as_mut().unwrap().admission = None;
    lab.observe(&"array".into());
    lab.advance(21);
    assert_eq!((lab.running("array"), lab.running("blocked")), (1, 0));
}

#[test]
fn an_array_replaces_a_pod_for_its_minimum_beside_the_room_of_its_preemptor() {
    let mut lab = lab(3, &[("owner", 8), ("guest", 0), ("lender", 24)]);
    let minimum = json!({"metadata": {"annotations": {api::queue::MIN_PARALLELISM: "2"}}});
    lab.run("array", job("guest", 8, FOREVER).pods(9, 3).with(minimum));
    lab.run("mine", job("owner", 8, FOREVER).on(0));
    let tasks = &mut lab.jobs.get_mut("array").unwrap().tasks;
    for node in ["n0", "n1"] {
        let (name, _) = tasks.extract_if(.., |_, task| node_of(&task.pod) == node).next().unwrap();
        lab.store.remove(&name);
    }
    lab.reconcile(&"array".into(), None);
    lab.advance(1);
    assert_eq!((lab.running("mine"), lab.running("array")), (1, 2));
}

#[test]
fn a_new_leader_keeps_room_for_a_retry_before_the_ended_pod_of_an_array() {
    let mut lab = lab(2, &[("q", 99)]);
    lab.run("array", job("q", 8, FOREVER).pods(9, 1));
    lab.run("retry", job("q", 8, FOREVER));
    end_pod(&mut lab, "array");
    end_pod(&mut lab, "retry");
    cordon(&mut lab, 1, true);
    lab.change_leader();
    lab.advance(1);
    assert_eq!(kept_on(&lab, "retry"), ["n0"]);
}

#[test]
fn a_new_leader_leaves_a_preemptor_the_room_of_an_array_whose_other_pods_have_ended() {
    let mut lab = lab(3, &[("owner", 8), ("guest", 16)]);
    let minimum = json!({"metadata": {"annotations": {api::queue::MIN_PARALLELISM: "2"}}});
    lab.run("array", job("guest", 8, FOREVER).pods(9, 3).with(minimum));
    lab.run("mine", job("owner", 8, FOREVER));
    let promised = kept_on(&lab, "mine");
    lab.jobs.get_mut("array").unwrap().tasks.retain(|_, task| task.pod.is_deleting());
    lab.change_leader();
    lab.advance(1);
    assert_eq!((kept_on(&lab, "mine"), kept_on(&lab, "array").len()), (promised, 2));
}

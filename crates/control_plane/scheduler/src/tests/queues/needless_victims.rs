//! A victim stops only for a preemptor that needs its room and then uses it.

use serde_json::json;

use super::cases::lab;
use super::lab::{FOREVER, job};

#[test]
fn the_quota_of_a_victim_of_the_priority_class_spares_borrowers() {
    for (gpus, victims) in [(8, &["outranked"][..]), (4, &["low", "outranked"]), (2, &["high", "outranked"])] {
        let mut lab = lab(3, &[("owner", 12 + gpus), ("guest", 0)]);
        lab.run("outranked", job("owner", gpus, FOREVER).on(0));
        lab.run("low", job("guest", 4, FOREVER).on(1));
        lab.run("high", job("guest", 8, FOREVER).on(2).class(1));
        lab.run("urgent", job("owner", 8, FOREVER).on(0).class(9));
        lab.change_leader();
        lab.advance(30);
        assert_eq!((&*lab.victims(), lab.running("urgent"), lab.in_vain.len()), (victims, 1, 0));
    }
}

#[test]
fn a_priority_class_preempts_only_if_the_policy_could_free_the_quota() {
    for (gpus, victims) in [(8, &["outranked"][..]), (4, &[])] {
        let mut lab = lab(2, &[]);
        lab.queue("q", 8 + gpus, json!({"spec": {"preemption": {"withinClusterQueue": "LowerPriority"}}}));
        let equal_in_the_queue = json!({"status": {"queue": {"priority": 9}}});
        lab.run("outranked", job("q", 8, FOREVER).on(0).class(1).with(equal_in_the_queue));
        lab.run("low", job("q", gpus, FOREVER).on(1));
        lab.run("urgent", job("q", 8, FOREVER).on(0).class(9));
        lab.advance(30);
        assert_eq!((&*lab.victims(), lab.running("urgent") == 1), (victims, !victims.is_empty()));
    }
}

#[test]
fn a_promise_yields_only_to_a_job_that_can_start() {
    for (node, winner) in [(0, "urgent"), (1, "first")] {
        let mut lab = lab(2, &[("guest", 0), ("other", 8)]);
        let spec = json!({"queueingStrategy": "StrictFIFO", "preemption": {"withinClusterQueue": "LowerPriority"}});
        lab.queue("owner", 8, json!({"spec": spec}));
        lab.run("victim", job("guest", 8, FOREVER).on(0));
        lab.run("entitled", job("other", 8, FOREVER).on(1));
        lab.run("first", job("owner", 8, FOREVER));
        lab.run("urgent", job("owner", 8, FOREVER).on(node).class(9));
        lab.advance(40);
        assert_eq!((lab.victims(), lab.running(winner)), (vec!["victim"], 1), "{winner}");
    }
}

#[test]
fn the_room_of_a_promise_that_yields_does_not_go_to_another_queue() {
    let mut lab = lab(2, &[("lender", 16), ("guest", 0)]);
    lab.queue("busy", 0, json!({"spec": {"preemption": {"withinClusterQueue": "LowerPriority"}}}));
    lab.run("victim", job("busy", 4, FOREVER).on(0));
    lab.run("bystander", job("busy", 8, FOREVER).on(1));
    lab.run("first", job("busy", 8, FOREVER).on(0).class(5));
    lab.run("small", job("guest", 4, FOREVER));
    lab.run("urgent", job("busy", 8, FOREVER).class(9));
    lab.advance(40);
    assert_eq!((lab.victims(), lab.running("urgent"), lab.running("small")), (vec!["victim"], 1, 0));
}

#[test]
fn a_promise_does_not_yield_to_a_job_that_also_needs_the_quota_of_a_higher_one() {
    let mut lab = lab(4, &[("guest", 0)]);
    let spec = json!({"queueingStrategy": "StrictFIFO", "preemption": {"withinClusterQueue": "LowerPriority"}});
    lab.queue("owner", 16, json!({"spec": spec}));
    ["a", "b"].iter().for_each(|name| lab.run(name, job("guest", 8, FOREVER)));
    lab.run("high", job("owner", 8, FOREVER).class(9));
    lab.run("low", job("owner", 8, FOREVER));
    lab.run("medium", job("owner", 8, FOREVER).gang(2).class(5));
    lab.advance(40);
    assert_eq!((lab.victims(), lab.running("high"), lab.running("low")), (vec!["a", "b"], 1, 1));
}

#[test]
fn an_array_whose_promise_has_ended_holds_nothing() {
    let mut lab = lab(2, &[("guest", 0)]);
    lab.queue("owner", 16, json!({"spec": {"preemption": {"withinClusterQueue": "LowerPriority"}}}));
    lab.run("victim", job("guest", 8, FOREVER));
    lab.run("array", job("owner", 8, FOREVER).pods(4, 2));
    let before = lab.jobs["array"].notice.clone().unwrap();
    lab.run("urgent", job("owner", 8, FOREVER).class(9));
    let after = lab.jobs["array"].notice.clone().unwrap();
    assert_eq!((before.hold.is_some(), after.hold.is_some()), (true, false));
}

#[test]
fn an_unused_grant_is_revoked_without_starting_its_pods() {
    let mut lab = lab(1, &[("owner", 8), ("guest", 0)]);
    lab.stall("unused", job("guest", 8, FOREVER));
    lab.run("mine", job("owner", 8, FOREVER));
    assert_eq!((lab.victims().len(), lab.jobs["unused"].place().evictions, lab.running("mine")), (0, 0, 1));
}

#[test]
fn a_finished_job_does_not_borrow_while_the_scheduler_still_sees_its_pod() {
    let mut lab = lab(1, &[("owner", 4), ("guest", 4)]);
    lab.run("finished", job("guest", 4, FOREVER));
    lab.run("running", job("guest", 4, FOREVER));
    let finished = lab.jobs.get_mut("finished").unwrap();
    finished.tasks.clear();
    finished.job.status.as_mut().unwrap().succeeded = 1;
    lab.reconcile(&"finished".into(), None);
    lab.stall("mine", job("owner", 4, FOREVER));
    let [decision] = lab.queues.ledger.preemptions() else { panic!("it must claim the finished Job's room") };
    assert_eq!(decision.victims, []);
}

#[test]
fn a_preemptor_that_loses_its_unused_grant_backs_off() {
    let mut lab = lab(1, &[]);
    lab.queue("q", 8, json!({"spec": {"preemption": {"withinClusterQueue": "LowerPriority"}}}));
    lab.run("victim", job("q", 8, FOREVER));
    lab.run("preemptor", job("q", 8, FOREVER).class(5));
    let (pod, _) = lab.jobs.get_mut("victim").unwrap().tasks.pop_first().unwrap();
    lab.world.pod_gone(&pod);
    lab.reconcile(&"victim".into(), None);
    lab.stall("last", job("q", 8, FOREVER));
    lab.run("urgent", job("q", 8, FOREVER).class(9));
    assert_eq!(lab.jobs["preemptor"].place().evictions, 1);
}

#[test]
fn revoking_an_unused_grant_justifies_no_victim_within_its_queues_quota() {
    for (quota, victims) in [(4, &[][..]), (3, &["running"])] {
        let mut lab = lab(1, &[("owner", 8), ("guest", quota)]);
        lab.run("running", job("guest", 2, FOREVER));
        lab.run("also", job("guest", 2, FOREVER).class(1));
        lab.stall("unused", job("guest", 4, FOREVER));
        lab.run("mine", job("owner", 6, FOREVER));
        assert_eq!(lab.victims(), victims, "a quota of {quota}");
    }
}

#[test]
fn a_grant_that_stays_unstored_justifies_no_victim_until_it_is_stored() {
    let mut lab = lab(2, &[("owner", 12), ("guest", 4)]);
    lab.run("running", job("guest", 4, FOREVER).on(0));
    let grant = lab.stall("late", job("guest", 4, FOREVER).on(1)).unwrap();
    lab.run("mine", job("owner", 8, FOREVER).on(0));
    lab.advance(20);
    assert_eq!(lab.victims(), [""; 0]);
    lab.reconcile(&"late".into(), Some(&grant));
    lab.advance(40);
    assert_eq!((lab.victims(), lab.running("mine")), (vec!["running"], 1));
}

#[test]
fn an_array_whose_pods_are_seen_before_its_admission_is_not_evicted_whole() {
    let mut lab = lab(1, &[("owner", 4), ("guest", 4)]);
    let grant = lab.stall("array", job("guest", 4, FOREVER).pods(9, 2)).unwrap();
    lab.create_pods(&"array".into(), Some(&grant));
    lab.run("mine", job("owner", 4, FOREVER));
    lab.observe(&"array".into());
    lab.advance(40);
    assert_eq!((lab.victims(), lab.running("array"), lab.running("mine")), (vec!["array"], 1, 1));
}

#[test]
fn a_pod_whose_end_only_the_scheduler_has_missed_does_not_count_as_borrowed() {
    let mut lab = lab(1, &[("owner", 4), ("guest", 4)]);
    lab.run("array", job("guest", 4, FOREVER).pods(9, 2));
    let (ended, _) = lab.jobs.get_mut("array").unwrap().tasks.pop_first().unwrap();
    lab.reconcile(&"array".into(), None);
    lab.stall("mine", job("owner", 4, FOREVER));
    assert_eq!(lab.queues.ledger.preemptions(), []);
    lab.world.pod_gone(&ended);
    lab.advance(40);
    assert_eq!((lab.victims().len(), lab.running("array"), lab.running("mine")), (0, 1, 1));
}

#[test]
fn a_job_is_not_evicted_whole_for_a_pod_whose_end_only_the_scheduler_has_missed() {
    let mut lab = lab(1, &[("owner", 4), ("guest", 4)]);
    lab.run("pair", job("guest", 4, FOREVER).pods(2, 2));
    let pair = lab.jobs.get_mut("pair").unwrap();
    let (ended, _) = pair.tasks.pop_first().unwrap();
    pair.job.status.as_mut().unwrap().succeeded = 1;
    lab.reconcile(&"pair".into(), None);
    lab.stall("mine", job("owner", 4, FOREVER));
    assert_eq!(lab.queues.ledger.preemptions(), []);
    lab.world.pod_gone(&ended);
    lab.advance(40);
    assert_eq!((lab.victims().len(), lab.running("pair"), lab.running("mine")), (0, 1, 1));
}

#[test]
fn the_overdue_first_grant_of_an_array_is_revoked() {
    let mut lab = lab(1, &[("owner", 8), ("guest", 0)]);
    lab.stall("array", job("guest", 4, FOREVER).pods(9, 2)).unwrap();
    lab.run("mine", job("owner", 8, FOREVER));
    lab.advance(10);
    assert_eq!(lab.running("mine"), 1);
}

#[test]
fn a_promise_outlasts_a_change_of_the_nodes_that_its_pods_may_use() {
    let mut lab = lab(2, &[("owner", 16), ("other", 8), ("guest", 0)]);
    lab.run("victim", job("guest", 4, FOREVER).on(0));
    lab.run("entitled", job("other", 8, FOREVER).on(1));
    lab.run("blocked", job("owner", 8, FOREVER).on(1));
    lab.run("preemptor", job("owner", 8, FOREVER).on(0));
    lab.run("small", job("owner", 4, FOREVER));
    let template = lab.jobs.get_mut("preemptor").unwrap().job.spec.as_mut().unwrap().template.as_mut().unwrap();
    template.spec.as_mut().unwrap().node_selector.clear();
    lab.observe(&"preemptor".into());
    lab.advance(40);
    assert_eq!((lab.victims(), lab.running("preemptor"), lab.running("small")), (vec!["victim"], 1, 0));
}

#[test]
fn a_promise_outlasts_the_arrival_of_a_more_urgent_job_that_fits_beside_it() {
    let mut lab = lab(2, &[("guest", 0), ("lender", 16)]);
    let spec = json!({"queueingStrategy": "StrictFIFO", "preemption": {"withinClusterQueue": "LowerPriority"}});
    lab.queue("q", 16, json!({"spec": spec}));
    lab.run("victim", job("guest", 8, FOREVER).on(0));
    lab.run("running", job("q", 4, FOREVER).on(1).class(9));
    lab.run("preemptor", job("q", 8, FOREVER).on(0));
    lab.run("blocked", job("q", 8, FOREVER).on(1).class(5));
    lab.run("urgent", job("q", 4, FOREVER).on(1).class(9));
    lab.advance(40);
    assert_eq!((lab.running("urgent"), lab.running("preemptor")), (1, 1));
}

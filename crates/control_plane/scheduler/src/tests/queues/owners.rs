//! An owner gets its quota, also against work that uses resources which no quota lists.

use api::cause::CauseType;
use serde_json::{Value, json};

use super::awaited::unqueued;
use super::cases::lab;
use super::lab::{Draft, FOREVER, GPU, Lab, groups, job, object};

/// Two nodes of 8 GPUs and 16 CPUs. The queues `a` and `b` each own half of the GPUs, and list nothing else.
fn teams() -> Lab {
    let mut lab = lab(2, &[("a", 8), ("b", 8)]);
    let status = json!({"allocatable": {GPU: "8", "cpu": "16", "pods": "110"}});
    (0..2).for_each(|number| lab.change_node(number, |node| node.status = Some(object(&status))));
    lab.queues.ledger.engine.set_capacity([(GPU.into(), 16), ("cpu".into(), 32_000)].into());
    lab
}

fn only_cpus(cpus: i64) -> Value {
    let flavor = json!({"name": "any", "resources": [{"name": "cpu", "nominalQuota": cpus.to_string()}]});
    json!({"metadata": {"annotations": {api::queue::QUOTA_CHECK: "IgnoreUndeclared"}},
        "spec": {"resourceGroups": [{"coveredResources": ["cpu"], "flavors": [flavor]}]}})
}

fn using(queue: &str, gpus: i64, cpus: i64) -> Draft {
    let requests = json!({GPU: gpus.to_string(), "cpu": cpus.to_string()});
    job(queue, gpus, FOREVER).pod(json!({"containers": [{"resources": {"requests": requests}}]}))
}

/// The running Pods of `mine` and the number of victims, after enough time for reservations and for any loop.
fn contest(mut lab: Lab, theirs: Draft, mine: Draft) -> (i64, usize) {
    lab.run("theirs", theirs);
    lab.advance(70);
    lab.run("mine", mine);
    lab.advance(30);
    let outcome = (lab.running("mine"), lab.victims().len());
    lab.advance(900);
    assert_eq!((lab.running("mine"), lab.victims().len()), outcome);
    outcome
}

#[test]
fn a_sweep_without_gpus_yields_only_to_an_owner_that_reclaims() {
    let sweep = || using("a", 0, 16).pods(99, 40);
    assert_eq!(contest(teams(), sweep(), using("b", 1, 1)), (1, 1));
    assert_eq!(contest(teams(), sweep(), using("b", 4, 16).gang(2)), (2, 2));
    assert_eq!(contest(teams(), sweep(), using("b", 0, 1)), (0, 0), "it owns no CPU either");
    assert_eq!(contest(teams(), sweep(), using("b", 5, 1).gang(2)), (0, 0), "it would borrow");
    let mut lab = teams();
    lab.queue("b", 8, json!({"spec": {"preemption": {"reclaimWithinCohort": "Never"}}}));
    assert_eq!(contest(lab, sweep(), using("b", 1, 1)), (0, 0));
}

#[test]
fn gpus_that_a_queue_does_not_list_are_reclaimed() {
    for cpus in [0, 1] {
        let mut lab = teams();
        lab.queue("etl", 0, only_cpus(32));
        assert_eq!(contest(lab, using("etl", 4, cpus).pods(99, 9), using("b", 1, 2)), (1, 1));
    }
}

#[test]
fn a_resource_that_only_others_list_is_taken_from_its_borrowers_but_not_from_its_owners() {
    for (owned, outcome) in [(16, (1, 1)), (32, (0, 0))] {
        let mut lab = teams();
        lab.queue("etl", 0, only_cpus(owned));
        lab.queue("lender", 0, only_cpus(32 - owned));
        assert_eq!(contest(lab, using("etl", 0, 16).pods(99, 9), using("b", 1, 2)), outcome);
    }
}

#[test]
fn half_of_the_gpus_come_with_half_of_the_cpus() {
    let greedy = || using("a", 1, 8).pods(99, 8);
    assert_eq!(contest(teams(), greedy(), using("b", 1, 2)), (1, 1));
    assert_eq!(contest(teams(), greedy(), using("b", 1, 2).pods(99, 16)), (8, 2));
    assert_eq!(contest(teams(), greedy(), using("b", 1, 8)), (0, 0), "it is as greedy");
    assert_eq!(contest(teams(), using("a", 1, 16).on(0), using("b", 1, 2).on(0)), (0, 0), "that is only half");
}

#[test]
fn no_cpus_come_with_a_gpu_quota_of_zero() {
    let mut lab = teams();
    lab.queue("guest", 0, json!({}));
    let mut quota = groups(&[("any", 0)]);
    quota.as_array_mut().unwrap().push(only_cpus(16)["spec"]["resourceGroups"][0].clone());
    quota[1]["flavors"][0]["name"] = json!("f");
    lab.queue("etl", 0, json!({"spec": {"resourceGroups": quota}}));
    assert_eq!(contest(lab, using("guest", 1, 16).gang(2), using("etl", 0, 2)), (1, 2));
}

#[test]
fn the_cpus_of_an_unstored_grant_do_not_put_a_queue_over_its_half() {
    let mut lab = teams();
    lab.run("running", using("a", 1, 16).on(0));
    let grant = lab.stall("late", using("a", 1, 2).on(1)).unwrap();
    lab.run("mine", using("b", 1, 2).on(0));
    assert_eq!(lab.victims(), [""; 0]);
    lab.reconcile(&"late".into(), Some(&grant));
    lab.advance(40);
    assert_eq!((lab.victims(), lab.running("mine")), (vec!["running"], 1));
}

#[test]
fn use_without_quota_is_reported_until_it_is_listed() {
    let mut lab = teams();
    lab.run("sweep", using("a", 0, 3).pods(9, 2));
    assert_eq!(lab.queues.ledger.engine.unlisted_usage("a"), [("cpu".into(), 6000)].into());
    lab.queue("a", 0, only_cpus(8));
    lab.advance(1);
    assert!(lab.queues.ledger.engine.unlisted_usage("a").is_empty());
}

#[test]
fn owners_share_scarce_nodes_in_proportion_to_their_quotas() {
    let mut lab = lab(1, &[("a", 24), ("b", 8)]);
    ["a", "b"].into_iter().for_each(|name| lab.run(name, job(name, 1, 20).pods(999, 99)));
    lab.advance(60);
    assert_eq!((lab.running("a"), lab.running("b")), (6, 2));
}

#[test]
fn a_later_job_does_not_reclaim_the_nominal_quota_that_the_first_has_reserved() {
    let mut lab = lab(2, &[("guest", 8)]);
    let mut quota = groups(&[("any", 8)]);
    quota[0]["flavors"][0]["resources"][0]["borrowingLimit"] = json!("0");
    lab.queue("owner", 8, json!({"spec": {"resourceGroups": quota}}));
    lab.run("running", job("owner", 4, 100));
    lab.run("borrower", job("guest", 4, FOREVER).pods(9, 3));
    lab.run("first", job("owner", 8, FOREVER));
    lab.advance(70);
    lab.run("later", job("owner", 4, FOREVER));
    lab.advance(70);
    assert_eq!((lab.running("first"), lab.running("later")), (1, 0));
}

#[test]
fn a_later_job_reclaims_the_reserved_nominal_quota_if_the_first_never_preempts() {
    let mut lab = lab(2, &[("owner", 8), ("guest", 0)]);
    lab.run("borrower", job("guest", 8, 9000).with(json!({"spec": {"activeDeadlineSeconds": 9000}})));
    let polite =
        json!({"resolvedPriorityClass": {"value": 0, "preemptionPolicy": "Never"}, "preemptionPolicy": "Never"});
    lab.run("first", job("owner", 8, FOREVER).pod(polite));
    lab.advance(70);
    assert_eq!(lab.victims(), [""; 0]);
    lab.run("later", job("owner", 4, FOREVER));
    lab.advance(40);
    assert_eq!((lab.victims(), lab.running("later")), (vec!["borrower"], 1));
}

#[test]
fn fair_sharing_does_not_take_what_an_owner_reclaims_after_its_back_off() {
    let mut lab = lab(1, &[("owner", 8)]);
    let fair = json!({"raftsman.io/fair-preemption": "true", "raftsman.io/min-run-time": "1s"});
    ["a", "b"].into_iter().for_each(|name| lab.queue(name, 0, json!({"metadata": {"annotations": fair}})));
    let quick = |draft: Draft| draft.pod(json!({"terminationGracePeriodSeconds": 1}));
    lab.run("a", quick(job("a", 4, FOREVER).pods(9, 2)));
    let eviction = json!({"reason": "Preempted", "time": api::time::rfc3339(lab.instant())});
    lab.run(
        "mine",
        job("owner", 8, FOREVER).with(json!({"status": {"queue": {"evictions": 3, "eviction": eviction}}})),
    );
    lab.run("b", quick(job("b", 4, FOREVER)));
    lab.advance(60);
    assert_eq!((lab.victims(), lab.running("mine")), (vec!["a", "a"], 1));
}

/// The node is full of staggered work with a backlog: unqueued Pods, or Jobs of a queue in this cohort.
fn crowded(cohort: Option<&str>, seconds: i64) -> Lab {
    let mut lab = lab(1, &[("owner", 8)]);
    lab.queue("other", 99, json!({"spec": {"cohortName": cohort.unwrap_or_default()}}));
    (0..4).for_each(|number| add_work(&mut lab, cohort, seconds * (number + 1) / 2));
    lab
}

fn add_work(lab: &mut Lab, cohort: Option<&str>, seconds: i64) {
    let name = format!("theirs{}", lab.now);
    match cohort {
        Some(_) => lab.submit(&name, job("other", 4, seconds)),
        None => lab.create(unqueued("ns", &name, 4, ""), seconds),
    }
    lab.advance(1);
}

#[test]
fn a_stream_of_work_outside_the_cohort_does_not_starve_an_owner() {
    for (cohort, seconds) in [(None, 40), (None, 1000), (Some("far"), 40), (Some("far"), 1000)] {
        let mut lab = crowded(cohort, seconds);
        lab.run("mine", job("owner", 8, FOREVER));
        for _ in 0..20 {
            add_work(&mut lab, cohort, seconds);
            lab.advance(seconds / 4);
        }
        assert_eq!(
            (lab.running("mine"), lab.victims().len() + lab.store.victims().len()),
            (1, 0),
            "{cohort:?}, {seconds}"
        );
    }
}

#[test]
fn an_owner_is_told_of_work_outside_its_cohort_which_a_priority_class_preempts() {
    for (cohort, is_outside) in [(None, true), (Some("far"), true), (Some("lab"), false)] {
        let mut lab = crowded(cohort, 1000);
        lab.run("mine", job("owner", 8, FOREVER));
        lab.advance(2);
        let why = &lab.jobs["mine"].notice.as_ref().unwrap().why;
        assert_eq!(why.has(CauseType::UsedOutsideCohort), is_outside, "{cohort:?}: {why}");
        lab.run("urgent", job("owner", 8, FOREVER).class(9));
        lab.advance(31);
        assert_eq!(lab.running("urgent"), i64::from(is_outside), "{cohort:?}");
    }
}

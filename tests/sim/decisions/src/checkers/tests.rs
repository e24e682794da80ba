//! Each checker must reject a small history, and accept one that differs in the point that matters.

mod interruptions;

use std::sync::Arc;
use std::time::Duration;

use super::checkers_for;
use crate::events::{Allotment, Ground, Preemption, Victim};
use crate::history::History;
use crate::plan::{self, Action, Fault, NodeFault, Plan, Queue, ResourceQuota, Step};
use crate::state::{Job, Node, Outcome, Pod, State};

/// One node of 8 CPUs. The queues `red` and `blue` own 4 each, and the namespace `small` may use 2.
struct Story(History);

impl Story {
    fn new() -> Story {
        let queue = |name: &str| Queue {
            name: name.to_owned(),
            nominal: 4,
            is_in_cohort: true,
            preempts_lower_priority: true,
            reclaims: true,
            ..Queue::default()
        };
        let plan = Plan { queues: vec![queue("red"), queue("blue")], ..Plan::default() };
        let quota = ResourceQuota { cpus: 2, ..ResourceQuota::default() };
        let state = State {
            nodes: [("n0".into(), Node { cpus: 8, is_ready: true, is_usable: true })].into(),
            resource_quotas: [("small".into(), Arc::new(quota))].into(),
            ..State::default()
        };
        Story(History {
            plan,
            start: Duration::ZERO,
            end: Duration::ZERO,
            states: vec![state],
            preemptions: Vec::new(),
        })
    }

    fn wait(&mut self, seconds: u64) {
        self.0.end += Duration::from_secs(seconds);
    }

    /// Adds a state a second later.
    fn change(&mut self, change: impl FnOnce(&mut State)) {
        self.wait(1);
        let mut state = State { at: self.0.end, revision: self.0.last().revision + 1, ..self.0.last().clone() };
        change(&mut state);
        self.0.states.push(state);
    }

    fn edit(&mut self, name: &str, edit: impl FnOnce(&mut Job)) {
        self.change(|state| edit(Arc::make_mut(state.jobs.get_mut(name).unwrap())));
    }

    fn submit(&mut self, name: &str, job: Job) {
        let sequence = self.0.last().revision;
        let job = Job { uid: name.to_owned(), name: name.to_owned(), sequence, ..job };
        self.change(|state| drop(state.jobs.insert(name.into(), Arc::new(job))));
    }

    /// Admits the Job for one more Pod, and binds that.
    fn start(&mut self, name: &str) {
        self.change(|state| {
            let job = Arc::make_mut(state.jobs.get_mut(name).unwrap());
            job.granted += 1;
            job.admitted = Some(job.admitted.unwrap_or(0) + 1);
            job.wants = None;
            let uid = format!("{name}-{}", job.granted);
            let pod = Pod { uid: uid.clone(), job: name.to_owned(), node: Some("n0".to_owned()), ..Pod::default() };
            state.pods.insert(uid.into(), Arc::new(pod));
        });
    }

    fn run(&mut self, name: &str, job: Job) {
        self.submit(name, job);
        self.start(name);
    }

    fn preempt(&mut self, preemptor: &str, ground: Ground, victims: &[&str]) {
        self.wait(5);
        let victim =
            |name: &&str| Victim { ground, workload: Some((*name).to_owned()), is_whole: true, pods: Vec::new() };
        self.0.preemptions.push(Preemption {
            at: self.0.end,
            revision: self.0.last().revision,
            preemptor: Allotment { workload: preemptor.to_owned(), count: 1, nodes: Vec::new() },
            victims: victims.iter().map(victim).collect(),
            ..Preemption::default()
        });
    }

    fn fails(&self, checker: &str) -> bool {
        let (_, check) = checkers_for(&self.0.plan).find(|(name, _)| *name == checker).unwrap();
        check(&self.0).is_some()
    }
}

fn job(queue: &str, cpus: i64) -> Job {
    Job { queue: Some(queue.to_owned()), cpus, parallelism: 1, completions: 1, wants: Some(1), ..Job::default() }
}

fn in_small_namespace(job: Job) -> Job {
    Job { namespace: "small".to_owned(), ..job }
}

#[test]
fn a_cohort_and_a_node_must_not_be_overdrawn() {
    for (cpus, fails) in [(2, false), (3, true)] {
        let mut story = Story::new();
        story.run("a", job("red", 6));
        story.run("b", job("blue", cpus));
        assert_eq!([story.fails("quota"), story.fails("nodes")], [fails; 2]);
    }
}

#[test]
fn a_gang_must_not_be_bound_in_part() {
    for (parallelism, fails) in [(1, false), (2, true)] {
        let mut story = Story::new();
        story.run("gang", Job { is_gang: true, parallelism, completions: parallelism, ..job("red", 1) });
        assert_eq!(story.fails("gangs"), fails);
    }
}

#[test]
fn only_another_namespace_may_pass_a_job_that_its_resource_quota_holds_back() {
    for (later, fails) in [(job("red", 1), false), (in_small_namespace(job("red", 1)), true)] {
        let mut story = Story::new();
        story.0.plan.queues[0].is_strict = true;
        story.run("running", in_small_namespace(job("red", 1)));
        story.submit("first", in_small_namespace(job("red", 2)));
        story.wait(5);
        story.run("later", later);
        assert_eq!(story.fails("order"), fails);
    }
}

#[test]
fn another_namespace_may_also_pass_the_jobs_behind_one_that_is_held_back() {
    for (priority, fails) in [(0, false), (9, true)] {
        let mut story = Story::new();
        story.0.plan.queues[0].is_strict = true;
        story.run("running", in_small_namespace(job("red", 1)));
        story.submit("large", in_small_namespace(job("red", 2)));
        story.submit("small", Job { priority, ..in_small_namespace(job("red", 1)) });
        story.wait(5);
        story.run("later", job("red", 1));
        assert_eq!(story.fails("order"), fails);
    }
}

#[test]
fn a_job_whose_grant_is_revoked_has_not_been_passed() {
    for (victim, fails) in [("first", false), ("other", true)] {
        let mut story = Story::new();
        story.submit("first", job("red", 1));
        story.submit("later", job("red", 1));
        story.preempt("owner", Ground::Reclaim, &[victim]);
        story.start("later");
        assert_eq!(story.fails("order"), fails);
    }
}

#[test]
fn a_rejected_job_may_be_passed_only_beside_an_unqueued_pod() {
    for (queue, fails) in [(None, false), (Some("blue".to_owned()), true)] {
        let mut story = Story::new();
        story.run("rival", Job { queue, ..job("red", 1) });
        story.submit("first", Job { is_rejected: true, ..job("red", 1) });
        story.wait(5);
        story.run("later", job("red", 1));
        assert_eq!(story.fails("order"), fails);
    }
}

#[test]
fn without_strict_order_only_a_smaller_job_may_pass() {
    for (cpus, fails) in [(1, false), (2, true)] {
        let mut story = Story::new();
        story.submit("first", job("red", 2));
        story.wait(5);
        story.run("later", job("red", cpus));
        assert_eq!(story.fails("order"), fails);
    }
}

#[test]
fn the_first_job_must_not_be_passed_for_ever() {
    for (seconds, fails) in [(100, false), (200, true)] {
        let mut story = Story::new();
        story.submit("first", job("red", 4));
        story.wait(seconds);
        story.run("later", job("red", 1));
        assert_eq!(story.fails("starvation"), fails);
    }
}

#[test]
fn only_an_earlier_array_of_another_queue_may_keep_filling_the_resource_quota_of_the_first_job() {
    for (sequence, fails) in [(-1, false), (100, true)] {
        let mut story = Story::new();
        story.run("array", in_small_namespace(job("blue", 1)));
        story.edit("array", |array| {
            array.wants = Some(1);
            array.sequence = sequence;
        });
        story.submit("first", in_small_namespace(job("red", 2)));
        story.wait(200);
        story.run("later", job("red", 1));
        assert_eq!(story.fails("starvation"), fails);
    }
}

#[test]
fn the_first_job_may_be_passed_for_as_long_as_unqueued_pods_fill_its_resource_quota() {
    for (queue, fails) in [(None, false), (Some("blue".to_owned()), true)] {
        let mut story = Story::new();
        story.run("running", in_small_namespace(Job { queue, ..job("", 1) }));
        story.submit("first", in_small_namespace(job("red", 2)));
        story.wait(200);
        story.run("later", job("red", 1));
        assert_eq!(story.fails("starvation"), fails);
    }
}

#[test]
fn a_job_that_may_preempt_for_its_resource_quota_must_not_wait_unless_there_is_a_fault() {
    for (priority, has_fault, fails) in [(0, false, false), (9, true, false), (9, false, true)] {
        let mut story = Story::new();
        let action = Action::Fault { fault: Fault::LeaderCrash, duration_ms: 0 };
        story.0.plan.steps.extend(has_fault.then_some(Step { at_ms: 0, action }));
        story.run("running", in_small_namespace(job("red", 2)));
        story.submit("next", Job { priority, ..in_small_namespace(job("red", 1)) });
        story.wait(10);
        assert_eq!(story.fails("idle"), fails);
    }
}

#[test]
fn a_job_that_a_full_resource_quota_does_not_cover_takes_the_turn() {
    for (has_pod_deadline, fails) in [(true, false), (false, true)] {
        let mut story = Story::new();
        story.0.plan.queues[0].is_in_cohort = false;
        let quota = ResourceQuota { cpus: 4, pods: Some(1), terminating: Some(false), ..ResourceQuota::default() };
        story.change(|state| drop(state.resource_quotas.insert("small".into(), Arc::new(quota))));
        story.run("running", in_small_namespace(job("red", 2)));
        story.submit("held-back", in_small_namespace(job("red", 1)));
        story.submit("large", Job { has_pod_deadline, ..in_small_namespace(job("red", 3)) });
        story.submit("last", job("red", 1));
        story.wait(10);
        assert_eq!(story.fails("idle"), fails);
    }
}

#[test]
fn only_a_job_that_could_never_fit_may_be_rejected() {
    for (cpus, fails) in [(3, false), (2, true)] {
        let mut story = Story::new();
        story.submit("a", in_small_namespace(job("red", cpus)));
        story.edit("a", |job| job.is_rejected = true);
        assert_eq!(story.fails("accepted"), fails);
    }
}

#[test]
fn a_preempted_job_needs_a_decision() {
    for (victim, fails) in [("a", false), ("b", true)] {
        let mut story = Story::new();
        story.run("a", job("red", 1));
        story.preempt("c", Ground::InQueue, &[victim]);
        story.edit("a", |job| *job = Job { evictions: 1, eviction: Some("Preempted".to_owned()), ..job.clone() });
        assert_eq!(story.fails("recorded"), fails);
    }
}

#[test]
fn a_stopping_job_counts_as_borrowed_only_while_its_pod_is_stuck() {
    for (is_stopping, seconds, fails) in [(false, 0, false), (true, 0, true), (true, 60, false)] {
        let mut story = Story::new();
        story.run("victim", job("blue", 3));
        story.run("other", job("blue", 3));
        story.edit("other", |job| job.is_stopping = is_stopping);
        story.change(|state| Arc::make_mut(state.pods.get_mut("other-1").unwrap()).deadline = Some(state.at));
        story.submit("owner", job("red", 4));
        story.wait(seconds);
        story.preempt("owner", Ground::Reclaim, &["victim"]);
        assert_eq!(story.fails("permitted"), fails);
    }
}

#[test]
fn the_pod_of_a_deleted_job_counts_as_borrowed_only_until_it_is_deleted_too() {
    for (is_terminating, fails) in [(false, false), (true, true)] {
        let mut story = Story::new();
        story.run("victim", job("blue", 3));
        story.run("deleted", job("blue", 3));
        story.edit("deleted", |job| *job = Job { is_deleted: true, admitted: None, ..job.clone() });
        story.change(|state| {
            Arc::make_mut(state.pods.get_mut("deleted-1").unwrap()).deadline = is_terminating.then_some(state.at);
        });
        story.submit("owner", job("red", 4));
        story.preempt("owner", Ground::Reclaim, &["victim"]);
        assert_eq!(story.fails("permitted"), fails);
    }
}

#[test]
fn only_an_admitted_array_may_pass_a_pair_with_two_pods_at_once() {
    for (admitted, fails) in [(Some(0), false), (None, true)] {
        let mut story = Story::new();
        story.submit("pair", Job { wants: Some(2), ..job("red", 2) });
        story.submit("array", Job { admitted, ..job("red", 2) });
        story.wait(5);
        story.edit("array", |job| *job = Job { admitted: Some(2), granted: 2, ..job.clone() });
        assert_eq!(story.fails("order"), fails);
    }
}

#[test]
fn no_victim_may_be_needless() {
    for (cpus, fails) in [(4, false), (2, true)] {
        let mut story = Story::new();
        story.run("a", job("red", 2));
        story.run("b", job("red", 2));
        story.submit("urgent", Job { priority: 9, ..job("red", cpus) });
        story.preempt("urgent", Ground::InQueue, &["a", "b"]);
        assert_eq!(story.fails("minimal"), fails);
    }
}

#[test]
fn a_victim_is_needed_in_place_of_a_stopping_pod_only_if_that_is_stuck() {
    for (seconds, fails) in [(60, false), (0, true)] {
        let mut story = Story::new();
        story.run("stopping", job("red", 2));
        story.run("victim", job("red", 2));
        story.edit("stopping", |job| job.is_stopping = true);
        story.change(|state| Arc::make_mut(state.pods.get_mut("stopping-1").unwrap()).deadline = Some(state.at));
        story.submit("urgent", Job { priority: 9, ..job("red", 2) });
        story.wait(seconds);
        story.preempt("urgent", Ground::InQueue, &["victim"]);
        assert_eq!(story.fails("minimal"), fails);
    }
}

#[test]
fn a_lost_node_excuses_a_preemptor_only_until_it_is_known_to_be_lost() {
    for (is_ready, fails) in [(true, false), (false, true)] {
        let mut story = Story::new();
        let action = Action::Fault { fault: Fault::Node { index: 1, kind: NodeFault::Partition }, duration_ms: 99_000 };
        story.0.plan.steps.push(Step { at_ms: 0, action });
        let node = Node { cpus: 8, is_ready, is_usable: is_ready };
        story.change(|state| state.nodes.extend([("n1".into(), node)]));
        story.run("victim", job("red", 4));
        story.submit("urgent", Job { priority: 5, ..job("red", 4) });
        story.preempt("urgent", Ground::InQueue, &["victim"]);
        story.wait(60);
        assert_eq!(story.fails("useful"), fails);
    }
}

#[test]
fn a_stopping_job_keeps_its_whole_quota_only_while_its_pods_can_end() {
    for (is_ready, fails) in [(true, false), (false, true)] {
        let mut story = Story::new();
        story.run("pair", job("red", 1));
        story.edit("pair", |job| *job = Job { admitted: Some(2), is_stopping: true, ..job.clone() });
        story.change(|state| state.nodes.get_mut("n0").unwrap().is_ready = is_ready);
        story.wait(10);
        assert_eq!(story.fails("returned"), fails);
    }
}

#[test]
fn a_suspended_job_excuses_a_preemptor_only_if_it_is_resumed() {
    for (is_suspended, fails) in [(false, false), (true, true)] {
        let mut story = Story::new();
        story.run("victim", job("red", 2));
        story.run("paused", job("red", 2));
        story.edit("paused", |job| *job = Job { is_suspended: true, is_stopping: true, ..job.clone() });
        story.submit("urgent", Job { priority: 5, ..job("red", 4) });
        story.preempt("urgent", Ground::InQueue, &["victim"]);
        story.edit("paused", |job| job.is_suspended = is_suspended);
        story.wait(60);
        assert_eq!(story.fails("useful"), fails);
    }
}

#[test]
fn a_later_job_of_another_queue_holds_a_job_back_only_if_it_could_have_a_grant() {
    for (blue_cpus, fails) in [(4, false), (0, true)] {
        let mut story = Story::new();
        story.0.plan.queues[0].is_strict = true;
        story.0.plan.queues[1] = Queue { name: "blue".to_owned(), nominal: blue_cpus, ..Queue::default() };
        story.submit("first", in_small_namespace(job("red", 2)));
        story.submit("rival", in_small_namespace(job("blue", 1)));
        story.wait(5);
        story.run("later", job("red", 1));
        assert_eq!(story.fails("order"), fails);
    }
}

#[test]
fn several_jobs_together_can_hold_a_job_back() {
    for (preemptors, fails) in [(2, false), (1, true)] {
        let mut story = Story::new();
        story.0.plan.queues[0].is_strict = true;
        story.submit("first", in_small_namespace(job("red", 1)));
        for number in 0..preemptors {
            story.submit(&format!("preemptor{number}"), Job { has_hold: true, ..in_small_namespace(job("blue", 1)) });
        }
        story.wait(5);
        story.run("later", job("red", 1));
        assert_eq!(story.fails("order"), fails);
    }
}

#[test]
fn the_first_job_may_be_passed_for_long_only_beside_long_pods() {
    for (run_ms, fails) in [(70_000, false), (25_000, true)] {
        let mut story = Story::new();
        story
            .0
            .plan
            .steps
            .push(Step { at_ms: 0, action: Action::Submit(plan::Job { run_ms, ..plan::Job::default() }) });
        story.submit("first", job("red", 4));
        story.wait(200);
        story.run("later", job("red", 1));
        assert_eq!(story.fails("starvation"), fails);
    }
}

#[test]
fn a_dependency_excuses_only_the_preemptor_that_waits_for_it_again() {
    for (dependent, fails) in [("urgent", false), ("victim", true)] {
        let mut story = Story::new();
        story.run("victim", job("red", 4));
        story.submit("urgent", Job { priority: 5, ..job("red", 4) });
        story.preempt("urgent", Ground::InQueue, &["victim"]);
        story.edit(dependent, |job| job.depends_on = Some("parent".to_owned()));
        story.wait(60);
        assert_eq!(story.fails("useful"), fails);
    }
}

#[test]
fn a_job_that_could_borrow_may_delay_its_preemption_only_beside_another_queues_job() {
    for (has_rival, fails) in [(true, false), (false, true)] {
        let mut story = Story::new();
        story.change(|state| state.nodes.get_mut("n0").unwrap().cpus = 4);
        story.run("running", job("red", 3));
        if has_rival {
            story.submit("rival", Job { is_requeued: true, ..job("blue", 4) });
        }
        story.submit("urgent", Job { priority: 9, ..job("red", 2) });
        story.wait(10);
        assert_eq!(story.fails("idle"), fails);
    }
}

#[test]
fn each_flavor_has_its_own_quota() {
    for (flavor, fails) in [("n1", false), ("n0", true)] {
        let mut story = Story::new();
        story.0.plan = Plan { has_flavors: true, node_cpus: vec![8, 8], ..story.0.plan };
        story.run("a", Job { flavor: "n0".to_owned(), ..job("red", 6) });
        story.submit("b", job("red", 6));
        story.edit("b", |job| *job = Job { flavor: flavor.to_owned(), admitted: Some(1), ..job.clone() });
        assert_eq!(story.fails("quota"), fails);
    }
}

#[test]
fn a_preemptor_must_start_unless_a_job_of_its_own_queue_outranks_it() {
    for (queue, fails) in [("red", false), ("blue", true)] {
        let mut story = Story::new();
        story.run("victim", job("red", 4));
        story.submit("urgent", Job { priority: 5, ..job("red", 4) });
        story.preempt("urgent", Ground::InQueue, &["victim"]);
        story.submit("top", Job { priority: 9, ..job(queue, 4) });
        story.wait(60);
        assert_eq!(story.fails("useful"), fails);
    }
}

#[test]
fn a_job_must_end_and_with_the_result_that_its_pods_have_earned() {
    let failed = |reason: &str| Some(Outcome::Failed { reason: reason.to_owned() });
    for (outcome, fails) in [
        (None, [true, false]),
        (failed("Cancelled"), [false, false]),
        (failed("BackoffLimitExceeded"), [false, true]),
        (Some(Outcome::Complete), [false, true]),
    ] {
        let mut story = Story::new();
        let action = Action::Submit(plan::Job { name: "a".to_owned(), ..plan::Job::default() });
        story.0.plan.steps.push(Step { at_ms: 0, action });
        story.submit("a", Job { outcome, ..job("red", 1) });
        assert_eq!([story.fails("finished"), story.fails("results")], fails);
    }
}

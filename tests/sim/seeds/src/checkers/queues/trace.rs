//! A branch as the checkers of queues read it: its states, the times of each Pod, the victims, and what disturbed it.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use super::outages::{self, Outage};
use super::state::State;
use crate::checkers::replay::{Step, Write, replay};
use crate::decision::{Decision, Ground};
use crate::object::Object;
use crate::record::{Branch, Event, Record};

/// Without faults, a decision is based on a state that is at most this old, and its writes are at most this far apart.
pub const LAG: Duration = Duration::from_millis(300);
/// Without faults, the cluster reacts within this time. It includes timers that round to seconds.
pub const REACTION: Duration = Duration::from_secs(3);
/// How long after a server's restart its new leaders and the agents may take to work again.
const FAILOVER: Duration = Duration::from_secs(20);

pub struct Trace<'a> {
    pub record: &'a Record,
    pub branch: &'a Branch,
    /// Never empty.
    pub states: Vec<State<'a>>,
    /// By UID.
    pub pods: BTreeMap<&'a str, PodTimes<'a>>,
    pub victims: Vec<Victim<'a>>,
    /// There is no fault other than failing hosts of nodes and restarts of the only server, so no informer lags.
    pub is_exact: bool,
    pub restarts: Vec<Duration>,
    pub outages: Vec<Outage<'a>>,
}

pub struct PodTimes<'a> {
    pub key: &'a str,
    /// Its last version.
    pub pod: &'a Value,
    /// As of the Pod's creation.
    pub job: &'a Value,
    pub created: Duration,
    pub bound: Option<Duration>,
    pub started: Option<Duration>,
    pub deleted: Option<Duration>,
    /// At the latest, the end of the branch.
    pub ended: Duration,
    /// The scheduler's first message that it does not fit.
    pub unschedulable: Option<(Duration, &'a str)>,
}

impl PodTimes<'_> {
    /// Whether its program exited with an error before anything stopped it.
    pub fn has_failed_by_itself(&self) -> bool {
        self.pod.at("status.containerStatuses")[0].number("state.terminated.exitCode") == 1
            && self.deleted.is_none_or(|at| at > self.ended)
    }
}

/// What can only be preempted together: a Job, a gang, or else one Pod.
pub struct Victim<'a> {
    pub key: &'a str,
    pub at: Duration,
    /// As it was before.
    pub job: &'a Value,
    pub pods: Vec<&'a Value>,
    pub revision: i64,
    /// The index in the record of the decision that has chosen it, and the ground.
    pub decision: Option<(usize, Ground)>,
    loses_admission: bool,
}

impl<'a> Victim<'a> {
    pub fn uids(&self) -> impl Iterator<Item = &'a str> {
        self.pods.iter().copied().chain(self.loses_admission.then_some(self.job)).map(Object::uid)
    }
}

impl<'a> Trace<'a> {
    pub fn of(record: &'a Record, branch: &'a Branch) -> Trace<'a> {
        let (mut restarts, mut is_exact) = (Vec::new(), branch.contents.len() <= 1 && record.branches.len() == 1);
        for entry in &record.journal {
            if let Event::Fault { kind, detail } = &entry.event {
                is_exact &= matches!(*kind, "kill" | "graceful restart") && detail.starts_with("a ");
                restarts.push(entry.at);
            }
        }
        let (states, pods, victims) = (vec![State::default()], BTreeMap::new(), Vec::new());
        let mut trace =
            Trace { record, branch, states, pods, victims, is_exact, restarts, outages: outages::of(record) };
        replay(branch, |step| {
            if step.all("ClusterQueue").next().is_some() {
                trace.follow(step);
            }
        });
        trace
    }

    fn follow(&mut self, step: &Step<'a>) {
        let is_first = self.states.len() == 1;
        let kinds: Vec<_> =
            State::KINDS.into_iter().filter(|it| is_first || step.writes(it).next().is_some()).collect();
        if kinds.is_empty() {
            return;
        }
        let mut state = self.state_at(Duration::MAX).clone();
        step.writes("Job").for_each(|job| self.follow_job(step, &state, job));
        step.writes("Pod").for_each(|pod| self.follow_pod(step, pod));
        state.at = step.at;
        state.revision = step.revision;
        kinds.into_iter().for_each(|kind| state.set(kind, step.all(kind)));
        self.states.push(state);
    }

    fn follow_job(&mut self, step: &Step<'a>, before: &State<'a>, write: Write<'a>) {
        if write.increase("status.queue.evictions") <= 0
            || write.new.text("status.queue.eviction.reason") != "Preempted"
        {
            return;
        }
        let Write { key, old: job, .. } = write;
        let Step { at, revision, .. } = *step;
        let decision = self.decision_against(job.uid(), revision);
        let victim = |pods, loses_admission| Victim { key, at, job, pods, revision, decision, loses_admission };
        let pods = before.pods_of(job).filter(|pod| !pod.is_deleting());
        if job.array_minimum() == Some(1) {
            self.victims.extend(pods.map(|pod| victim(vec![pod], false)));
        } else {
            self.victims.push(victim(pods.collect(), true));
        }
    }

    fn follow_pod(&mut self, step: &Step<'a>, Write { key, old, new, .. }: Write<'a>) {
        let (at, pod) = (step.at, if new.is_null() { old } else { new });
        // It had ended before a restore, so this write is not its creation.
        if !old.is_null() && !old.is_live() && !self.pods.contains_key(pod.uid()) {
            return;
        }
        let job = || step.job_of(pod).unwrap_or(&Value::Null);
        let times = self.pods.entry(pod.uid()).or_insert_with(|| {
            let (bound, started, deleted, unschedulable) = Default::default();
            PodTimes {
                key,
                pod,
                job: job(),
                created: at,
                bound,
                started,
                deleted,
                ended: self.branch.ended,
                unschedulable,
            }
        });
        times.pod = pod;
        times.bound = times.bound.or((!pod.node().is_empty()).then_some(at));
        times.started = times.started.or((pod.text("status.phase") == "Running").then_some(at));
        times.deleted = times.deleted.or(pod.is_deleting().then_some(at));
        let refusal = pod.list("status.conditions").iter().find(|it| it["reason"] == "Unschedulable");
        times.unschedulable = times.unschedulable.or(refusal.map(|it| (at, it.text("message"))));
        if new.is_null() || !new.is_live() {
            times.ended = times.ended.min(at);
        }
        if !new.is_preempted() || old.is_preempted() {
            return;
        }
        let job = job();
        let created = times.created;
        let revision = step.revision;
        let decision = self.decision_against(pod.uid(), revision);
        // The scheduler gives the same reason when it stops an incomplete gang.
        if decision.is_none() && self.record.incomplete_gangs.iter().any(|uid| uid == job.uid()) {
            return;
        }
        // A decision does not name the Pods of a gang that are on no node.
        let is_same = |earlier: &&mut Victim| {
            let is_together =
                if decision.is_some() { earlier.decision == decision } else { created <= earlier.at + LAG };
            earlier.job.uid() == job.uid() && job.is_gang() && is_together
        };
        match self.victims.iter_mut().rfind(is_same) {
            Some(gang) => gang.pods.push(pod),
            None if job.is_stopping() => {}
            None => {
                self.victims.push(Victim { key, at, job, pods: vec![pod], revision, decision, loses_admission: false })
            }
        }
    }

    /// The last decision before this revision that has chosen this Job or Pod.
    fn decision_against(&self, uid: &str, revision: i64) -> Option<(usize, Ground)> {
        let decisions = self.record.decisions.iter().enumerate();
        let earlier =
            decisions.filter(|(_, decision)| decision.engine.as_ref().is_none_or(|seen| seen.jobs_revision < revision));
        let against = earlier.filter_map(|(index, decision)| {
            let chosen = decision.victims.iter().find(|chosen| chosen.includes(uid))?;
            Some((index, chosen.ground))
        });
        against.max_by_key(|(index, _)| (self.record.decisions[*index].engine.as_ref().map(|seen| seen.epoch), *index))
    }

    /// The UID of the Job for which the decision makes room.
    pub fn preemptor_of(&self, decision: &'a Decision) -> &'a str {
        let uid = decision.preemptor.workload.as_str();
        self.pods.get(uid).map_or(uid, |times| times.pod.owner())
    }

    pub fn pods_of(&self, job: &Value) -> impl Iterator<Item = &PodTimes<'a>> {
        let uid = job.uid();
        self.pods.values().filter(move |it| it.pod.owner() == uid)
    }

    /// The nodes that were ready at some point in this period, and unready at a later one.
    pub fn turning_unready(&self, from: Duration, to: Duration) -> impl Iterator<Item = &'a Value> {
        let pairs = self.during(from.saturating_sub(LAG), to).windows(2);
        pairs
            .filter(|pair| !pair[0].all("Node").map(std::ptr::from_ref).eq(pair[1].all("Node").map(std::ptr::from_ref)))
            .flat_map(|pair| {
                let ready = pair[0].all("Node").filter(|node| node.condition("Ready").is_some());
                ready.filter(|node| pair[1].named("Node", node.name()).condition("Ready").is_none())
            })
    }

    /// The nodes that the Job avoids at `to`, and that a decision at `from` may have counted on.
    pub fn newly_avoided(&self, job: &Value, from: Duration, to: Duration) -> impl Iterator<Item = &'a str> {
        let uid = job.uid();
        let avoided = move |state: &State<'a>| state.avoided(&state.whole(state.with_uid("Job", uid)));
        let seen = self.during(from.saturating_sub(LAG), from);
        avoided(self.state_at(to))
            .into_iter()
            .filter(move |node| seen.iter().any(|state| !avoided(state).contains(node)))
    }

    fn index_at(&self, at: Duration) -> usize {
        self.states.partition_point(|state| state.at <= at) - 1
    }

    pub fn state_at(&self, at: Duration) -> &State<'a> {
        &self.states[self.index_at(at)]
    }

    pub fn state_at_revision(&self, revision: i64) -> &State<'a> {
        &self.states[self.states.partition_point(|state| state.revision <= revision) - 1]
    }

    pub fn during(&self, from: Duration, to: Duration) -> &[State<'a>] {
        &self.states[self.index_at(from)..=self.index_at(to)]
    }

    /// The whole seconds of the branch.
    pub fn seconds(&self) -> impl Iterator<Item = Duration> {
        (self.branch.started.as_secs()..self.branch.ended.as_secs()).map(Duration::from_secs)
    }

    /// The states in which the victim may have been chosen at this time, newest first. Under faults, that is any earlier one.
    pub fn before(&self, victim: &Victim, chosen: Duration) -> impl Iterator<Item = &State<'a>> + use<'_, 'a> {
        let last = self.states.partition_point(|state| state.revision < victim.revision) - 1;
        let first = if self.is_exact { self.index_at(chosen.saturating_sub(LAG)).min(last) } else { 0 };
        self.states[first..=last].iter().rev()
    }

    /// By when the cluster has reacted to something at this time.
    pub fn deadline(&self, at: Duration) -> Duration {
        let delay = |by: Duration, restart: &Duration| if *restart <= by { by.max(*restart + FAILOVER) } else { by };
        self.restarts.iter().fold(at + REACTION, delay)
    }

    pub fn has_restart(&self, from: Duration, to: Duration) -> bool {
        self.restarts.iter().any(|at| (from..=to).contains(at))
    }

    /// The kind and name of the object of each action of a user in this period, except for creations.
    pub fn outside_changes(&self, from: Duration, to: Duration) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.record.journal.iter().filter_map(move |entry| {
            let Event::Action { verb, object, started, .. } = &entry.event else { return None };
            let mut words = object.split(' ');
            let target = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
            (verb != "create" && *started <= to && entry.at + LAG >= from).then_some(target)
        })
    }
}

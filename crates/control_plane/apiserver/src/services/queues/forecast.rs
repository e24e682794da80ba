//! Expected starts: the engine is stepped from one expected end to the next, and each of its grants is noted. Pure.
//!
//! A workload without a deadline or earlier runs never ends here, so nothing that needs its quota gets an estimate.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use api::time::{self, Instant};
use proto::raftsman_v1::QueueEstimate;
use queueing::{Admitted, Decision, Engine, Id, Waiting, Workload};

use super::run_times::Runs;
use super::tasks::Arrays;

/// A Job that outlasts all earlier runs is still expected to end at any moment, for as long again plus these seconds.
const OVERDUE_SECONDS: i64 = 10;
/// Steps of one forecast. Only workloads that keep preempting each other could need more.
const STEPS_MAX: usize = 50_000;

/// What a time is derived from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Basis {
    Deadlines,
    EarlierRuns,
    Preemption,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Estimate {
    pub at: Instant,
    /// Empty if nothing has to end first.
    pub bases: BTreeSet<Basis>,
}

impl Estimate {
    pub fn to_message(&self) -> QueueEstimate {
        let word = |basis: &Basis| match basis {
            Basis::Deadlines => "deadlines",
            Basis::EarlierRuns => "earlier runs",
            Basis::Preemption => "preemption",
        };
        let words: Vec<&str> = self.bases.iter().map(word).collect();
        let basis = if words.is_empty() { "free quota".to_owned() } else { words.join(" and ") };
        QueueEstimate { time: Some(time::to_time(self.at)), basis }
    }
}

/// When an admitted workload is expected to return its quota. `runs` are the seconds of its earlier runs, in ascending order.
pub(super) fn expected_end(admitted: &Admitted, runs: &[i64], now: Instant) -> Option<(Instant, Basis)> {
    let elapsed = (now - admitted.since).num_seconds();
    let longer = &runs[runs.partition_point(|seconds| *seconds < elapsed)..];
    let is_due = |longest: &&i64| elapsed <= **longest * 2 + OVERDUE_SECONDS;
    let usual = longer.get(longer.len() / 2).or(runs.last().filter(is_due));
    let usual = usual.map(|seconds| (time::later(admitted.since, *seconds), Basis::EarlierRuns));
    let (end, basis) = usual.into_iter().chain(admitted.ends.map(|end| (end, Basis::Deadlines))).min()?;
    Some((end.max(now), basis))
}

/// What the forecast knows of a workload.
pub(super) struct Subject {
    /// What it asks for while it has no quota. `None` if it does not come back after an eviction.
    pub waiting: Option<Waiting>,
    pub runs: Runs,
}

#[derive(Default)]
pub(super) struct Forecast {
    pub subjects: HashMap<Id, Subject>,
    /// For each ClusterQueue whose backlog is not all here: how many of its workloads are.
    pub partial: HashMap<String, usize>,
    pub arrays: Arrays,
    /// When admitted workloads return their quota.
    ends: BTreeMap<(Instant, Id), Basis>,
    end_of: HashMap<Id, Instant>,
    evicted: BTreeSet<Id>,
}

impl Forecast {
    /// Schedules the end of an admitted workload. An evicted one waits again afterwards.
    pub fn end_at(&mut self, id: Id, (at, basis): (Instant, Basis), is_evicted: bool) {
        if let Some(before) = self.end_of.insert(id.clone(), at) {
            self.ends.remove(&(before, id.clone()));
        }
        self.evicted.extend(is_evicted.then(|| id.clone()));
        self.ends.insert((at, id), basis);
    }

    fn step_array(&mut self, id: Id, engine: &mut Engine, now: Instant) {
        self.arrays
            .step(&id, engine, now)
            .into_iter()
            .for_each(|at| self.end_at(id.clone(), (at, Basis::Deadlines), false));
    }

    /// The first admission of each workload that `engine` admits from `now` on.
    pub fn run(mut self, mut engine: Engine, mut now: Instant) -> HashMap<Id, Estimate> {
        let (mut starts, mut bases) = (HashMap::new(), BTreeSet::new());
        let mut grown = BTreeSet::from_iter(self.arrays.tasks.keys().cloned());
        for _ in 0..STEPS_MAX {
            for decision in engine.decide(&mut self.arrays, now) {
                match decision {
                    Decision::Grant { id, admission } => {
                        let Some(Subject { waiting: Some(waiting), runs }) = self.subjects.get(&id) else { continue };
                        if let Some(end) = expected_end(&waiting.admitted(&admission), runs, now) {
                            self.arrays.tasks.remove(&id);
                            self.end_at(id.clone(), end, false);
                        } else if let Some(tasks) = self.arrays.tasks.get_mut(&id) {
                            tasks.admit(&admission);
                            grown.insert(id.clone());
                        }
                        starts.entry(id).or_insert_with(|| {
                            self.partial
                                .entry(admission.cluster_queue.clone())
                                .and_modify(|left| *left = left.saturating_sub(1));
                            Estimate { at: now, bases: bases.clone() }
                        });
                    }
                    Decision::Evict { id, .. } => self.end_at(id, (now, Basis::Preemption), true),
                    Decision::Grow { id, .. } => grown.extend([id]),
                    Decision::Preempt { .. } | Decision::Shrink { .. } | Decision::Wait { .. } => {}
                }
            }
            std::mem::take(&mut grown).into_iter().for_each(|id| self.step_array(id, &mut engine, now));
            // The rest of that backlog would compete from here on.
            if self.partial.values().any(|left| *left == 0) {
                break;
            }
            let next_end = self.ends.first_key_value().map(|((at, _), _)| *at);
            let Some(next) = next_end.into_iter().chain(engine.next_wakeup()).min() else { break };
            now = now.max(next);
            while let Some(end) = self.ends.first_entry().filter(|end| end.key().0 <= now) {
                let ((_, id), basis) = end.remove_entry();
                bases.insert(basis);
                if self.arrays.tasks.contains_key(&id) && !self.evicted.contains(&id) {
                    self.step_array(id, &mut engine, now);
                    continue;
                }
                let again = self.subjects.get(&id).filter(|_| self.evicted.remove(&id));
                engine.set(id, again.and_then(|subject| subject.waiting.clone()).map(Workload::Waiting));
            }
        }
        starts
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proto::batch_v1::JobAdmission;
    use queueing::{Order, Shape};
    use serde_json::{Value, json};

    use super::*;

    const START: Instant = Instant::UNIX_EPOCH;

    fn decode<T: proto::json::Json>(value: &Value) -> T {
        proto::json::decode(value.to_string().as_bytes()).unwrap().value
    }

    fn waiting(sequence: i64, time_limit: Option<i64>) -> Waiting {
        let shape = Shape { local_queue: "n/q".into(), count: 1, min_count: 1, time_limit, ..Shape::default() };
        Waiting { name: "".into(), order: Order { priority: 0, sequence }, since: START, shape: Arc::new(shape) }
    }

    /// When each Job starts in a queue that runs two at once. A Job is its deadline and its earlier runs.
    fn starts(jobs: &[(Option<i64>, &[i64])], mut forecast: Forecast) -> Vec<Option<(i64, String)>> {
        let flavor = json!({"name": "f", "resources": [{"name": api::queue::JOBS, "nominalQuota": "2"}]});
        let groups = json!([{"coveredResources": [api::queue::JOBS], "flavors": [flavor]}]);
        let mut engine = Engine::default();
        engine.set_flavor("f", Some(&decode(&json!({}))));
        engine.set_cluster_queue(
            "c",
            Some(&decode(&json!({"spec": {"namespaceSelector": {}, "resourceGroups": groups}}))),
        );
        engine.set_local_queue("n", "q", Some(&decode(&json!({"spec": {"clusterQueue": "c"}}))));
        let ids: Vec<Id> = (0..jobs.len()).map(|index| index.to_string().into()).collect();
        for (sequence, (id, (limit, runs))) in (0..).zip(ids.iter().zip(jobs)) {
            engine.set(id.clone(), Some(Workload::Waiting(waiting(sequence, *limit))));
            forecast
                .subjects
                .insert(id.clone(), Subject { waiting: Some(waiting(sequence, *limit)), runs: (*runs).into() });
        }
        let starts = forecast.run(engine, START);
        ids.iter().map(|id| starts.get(id).map(|start| (start.at.timestamp(), start.to_message().basis))).collect()
    }

    #[test]
    fn estimates_end_where_unknown_run_times_fill_the_queue() {
        let jobs: [(Option<i64>, &[i64]); 5] =
            [(None, &[]), (Some(100), &[]), (Some(900), &[5, 20, 800]), (None, &[]), (Some(1), &[])];
        let known = [(0, "free quota"), (0, "free quota"), (100, "deadlines"), (120, "deadlines and earlier runs")];
        let expected: Vec<_> =
            known.map(|(at, basis)| Some((at, basis.to_owned()))).into_iter().chain([None]).collect();
        assert_eq!(starts(&jobs, Forecast::default()), expected);
        let partial = Forecast { partial: HashMap::from([("c".to_owned(), 3)]), ..Forecast::default() };
        assert_eq!(starts(&jobs, partial).iter().flatten().count(), 3);
    }

    #[test]
    fn a_running_job_is_compared_with_the_runs_that_took_longer() {
        let end = |limit, elapsed| {
            let admitted =
                waiting(0, limit).admitted(&JobAdmission { time: Some(time::to_time(START)), ..Default::default() });
            expected_end(&admitted, &[10, 20, 60], time::later(START, elapsed))
                .map(|(at, basis)| (at.timestamp(), basis))
        };
        let usual = [(0, 20), (30, 60), (100, 100)].map(|(elapsed, at)| (end(None, elapsed), at));
        usual.into_iter().for_each(|(end, at)| assert_eq!(end, Some((at, Basis::EarlierRuns))));
        assert_eq!(end(None, 200), None, "the earlier runs say nothing about this one");
        assert_eq!([end(Some(15), 0), end(Some(500), 200)], [15, 500].map(|at| Some((at, Basis::Deadlines))));
    }
}

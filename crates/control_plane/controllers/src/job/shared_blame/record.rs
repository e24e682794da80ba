//! Where the Jobs of one creator in one namespace fail and work, and what follows from that.
//!
//! Findings depend only on the evidence and the time, so every server comes to the same ones.

use std::collections::{BTreeMap, BTreeSet};

use api::avoidance::{self, LIST_MAX, overlap, proof_seconds};
use api::proto::batch_v1::JobSharedNode;
use api::time::{self, Instant};
use chrono::TimeDelta;

use super::evidence::{Failure, Run};

const STREAK: usize = avoidance::STREAK as usize;
/// Failures that are kept for one node, and for all nodes.
const NODE_FAILURES_MAX: usize = 32;
const FAILURES_MAX: usize = 256;
/// Running Pods that are kept, and as many that have succeeded.
const RUNS_MAX: usize = 64;
/// Three runs of a daily CronJob, and some more that avoid the node.
const REMEMBERED: TimeDelta = TimeDelta::days(7);
/// How long a node or device is excluded after its latest failure, by the number of times that it has been tried again.
const PERIODS: [TimeDelta; 3] = [TimeDelta::minutes(1), TimeDelta::minutes(15), TimeDelta::hours(1)];
/// The longest period while the Jobs may just as well have a bug.
const DOUBTFUL_PERIOD: TimeDelta = TimeDelta::minutes(2);
/// Submissions or failures this close together are compared with each other.
const BATCH: TimeDelta = TimeDelta::minutes(1);

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Finding {
    pub node: JobSharedNode,
    /// If all the failed Pods had devices: their kinds. Jobs that request none of them are not affected.
    pub kinds: BTreeSet<String>,
}

#[derive(Default)]
pub(super) struct Record {
    /// Oldest first.
    failures: Vec<Failure>,
    running: Vec<Run>,
    succeeded: Vec<Run>,
}

/// At least three failures that have a node or devices in common.
struct Streak<'a> {
    node: &'a str,
    /// Empty for the whole node.
    devices: Vec<String>,
    failures: Vec<&'a Failure>,
}

impl Record {
    /// A Job's failures have changed from `old` to `new`. Those that a run has disproved in between do not return.
    pub(super) fn replace(&mut self, old: &[Failure], new: &[Failure]) {
        let on =
            |failures: &[Failure], node: &str| Vec::from_iter(failures.iter().filter(|one| one.node == node).cloned());
        let Some(any) = old.first().or(new.first()) else { return };
        for node in BTreeSet::from_iter(old.iter().chain(new).map(|failure| &failure.node)) {
            if on(old, node) != on(new, node) {
                self.failures.retain(|failure| failure.job_uid != any.job_uid || failure.node != *node);
                on(new, node).into_iter().for_each(|failure| self.add(failure));
            }
        }
    }

    fn add(&mut self, new: Failure) {
        let node = new.node.clone();
        self.failures.insert(self.failures.partition_point(|failure| failure.ended <= new.ended), new);
        let positions = Vec::from_iter((0..self.failures.len()).filter(|at| self.failures[*at].node == node));
        if positions.len() > NODE_FAILURES_MAX {
            self.failures.remove(positions[0]);
        } else if self.failures.len() > FAILURES_MAX {
            self.failures.remove(0);
        }
    }

    /// Returns whether that has disproved a failure.
    pub(super) fn add_success(&mut self, run: Run) -> bool {
        let before = self.failures.len();
        self.disprove(&run, Instant::MAX_UTC);
        keep(&mut self.succeeded, run);
        self.failures.len() < before
    }

    /// Takes all of the creator's Pods that run or have succeeded.
    pub(super) fn set_runs(&mut self, runs: Vec<Run>, now: Instant) {
        self.running.clear();
        for run in runs {
            if run.has_succeeded {
                self.add_success(run);
            } else {
                self.disprove(&run, now);
                keep(&mut self.running, run);
            }
        }
    }

    /// Removes the failures on the node or devices of a Pod that started no earlier, and has outlasted them by `now`.
    fn disprove(&mut self, run: &Run, now: Instant) {
        self.failures.retain_mut(|failure| {
            if failure.node != run.node || run.started < failure.started {
                return true;
            }
            if now < time::later(run.started, proof_seconds((failure.ended - failure.started).num_seconds())) {
                return true;
            }
            failure.is_device_only |= !run.devices.is_empty();
            !failure.devices.is_empty() && !overlap(&failure.devices, &run.devices)
        });
    }

    pub(super) fn forget_node(&mut self, node: &str) {
        self.failures.retain(|failure| failure.node != node);
    }

    /// Also drops the failures of a clock that has since been set back.
    pub(super) fn expire(&mut self, now: Instant) {
        self.failures.retain(|failure| now - failure.ended < REMEMBERED && !api::clock::is_future(failure.ended, now));
    }

    pub(super) fn last_failure(&self) -> Option<Instant> {
        self.failures.last().map(|failure| failure.ended)
    }

    pub(super) fn has_streak(&self) -> bool {
        !self.streaks().is_empty()
    }

    fn streaks(&self) -> Vec<Streak<'_>> {
        let mut by_node: BTreeMap<&str, Vec<&Failure>> = BTreeMap::new();
        for failure in &self.failures {
            by_node.entry(&failure.node).or_default().push(failure);
        }
        by_node.into_iter().filter_map(|(node, failures)| Streak::of(node, failures)).collect()
    }

    /// By node name.
    pub(super) fn findings(&self, now: Instant) -> Vec<Finding> {
        let streaks = self.streaks();
        streaks.iter().filter_map(|streak| self.judge(streak, &streaks, now)).take(LIST_MAX).collect()
    }

    /// `None` if the Jobs are more likely at fault.
    fn judge(&self, streak: &Streak<'_>, all: &[Streak<'_>], now: Instant) -> Option<Finding> {
        let last = streak.failures.last()?.ended;
        let is_recent = |failure: &&Failure| last - failure.ended <= BATCH;
        let failing = all.iter().filter(|other| other.failures.iter().any(is_recent)).count();
        let submitted = || streak.failures.iter().map(|failure| failure.job_created);
        let working = self.working_nodes(streak, all, submitted().min()?);
        let own_period = streak.failures.iter().filter_map(|failure| failure.avoided_until).max();
        let has_worked = working > 0 || own_period.is_some();

        let repeated = Vec::from_iter(all.iter().filter(|other| other.probes() > 0));
        let fails_elsewhere = self.failures.iter().filter(is_recent).any(|failure| {
            streak.failures.iter().all(|own| own.job_uid != failure.job_uid)
                && !(has_worked && repeated.iter().any(|other| other.covers(&failure.node, &failure.devices)))
        });
        if !avoidance::is_local(failing, working) || (fails_elsewhere && !has_worked) {
            return None;
        }
        let [.., longest] = PERIODS;
        let mut period = PERIODS.get(streak.probes()).copied().unwrap_or(longest);
        // Somebody who tries one fix after another has submitted the latest Job after all that work.
        let is_confirmed = own_period.is_some() || self.working_nodes(streak, all, submitted().max()?) > 0;
        if fails_elsewhere || !is_confirmed {
            period = period.min(DOUBTFUL_PERIOD);
        }
        let excluded = now - last < period || (Some(now) < own_period && now - last < longest);

        let mut jobs = Vec::from_iter(streak.failures.iter().map(|failure| failure.job_name.clone()));
        jobs.dedup();
        jobs.truncate(STREAK);
        let node = JobSharedNode { name: streak.node.to_owned(), devices: streak.devices.clone(), excluded, jobs };
        Some(Finding { node, kinds: streak.kinds() })
    }

    /// The nodes on which comparable Pods work. A Pod from long before a Job was `submitted` says nothing about a bug in it.
    fn working_nodes(&self, streak: &Streak<'_>, all: &[Streak<'_>], submitted: Instant) -> usize {
        let needs_devices = !streak.kinds().is_empty();
        let comparable = self.running.iter().chain(&self.succeeded).filter(|run| {
            submitted - run.created <= BATCH
                && !(needs_devices && run.devices.is_empty())
                && !all.iter().any(|other| other.covers(&run.node, &run.devices))
        });
        BTreeSet::from_iter(comparable.map(|run| &run.node)).len()
    }
}

/// Keeps the newest run for each node and set of devices.
fn keep(runs: &mut Vec<Run>, new: Run) {
    if let Some(known) = runs.iter_mut().find(|run| run.node == new.node && run.devices == new.devices) {
        known.created = known.created.max(new.created);
    } else if runs.len() < RUNS_MAX {
        runs.push(new);
    } else if let Some(oldest) = runs.iter_mut().filter(|run| run.created < new.created).min_by_key(|run| run.created) {
        *oldest = new;
    }
}

impl<'a> Streak<'a> {
    fn of(node: &'a str, mut failures: Vec<&'a Failure>) -> Option<Streak<'a>> {
        let devices = avoidance::common_devices(failures.iter().map(|failure| failure.devices.as_slice()));
        let unexplained =
            failures.iter().filter(|failure| !failure.is_device_only && !overlap(&failure.devices, &devices));
        if unexplained.count() >= STREAK {
            return Some(Streak { node, devices: Vec::new(), failures });
        }
        failures.retain(|failure| overlap(&failure.devices, &devices));
        (failures.len() >= STREAK).then_some(Streak { node, devices, failures })
    }

    fn covers(&self, node: &str, devices: &[String]) -> bool {
        node == self.node && (self.devices.is_empty() || overlap(devices, &self.devices))
    }

    /// How often a Pod has failed that started after a period.
    fn probes(&self) -> usize {
        let pairs = self.failures.windows(2).skip(STREAK - 1);
        // The node's clock may be a little behind.
        pairs.filter(|pair| pair[1].started - pair[0].ended >= PERIODS[0] / 2).count()
    }

    fn kinds(&self) -> BTreeSet<String> {
        if self.failures.iter().any(|failure| failure.devices.is_empty()) {
            return BTreeSet::new();
        }
        let devices = self.failures.iter().flat_map(|failure| &failure.devices);
        devices.map(|device| api::devices::kind(device).to_owned()).collect()
    }
}

//! A simple model of Jobs that depend on each other, and of two chained CronJobs.
//!
//! It never forgets a result, so it needs neither finalizers nor records: a deleted Job only becomes invisible. Each Job has
//! `backoffLimit: 0`, and a Pod for each index that may run.

use std::collections::{BTreeMap, BTreeSet};

pub const CRON_JOBS: [&str; 2] = ["gather", "store"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Complete,
    Failed,
    Finished,
    IndexComplete,
}

#[derive(Clone, Debug)]
pub struct Dependency {
    pub name: String,
    pub condition: Condition,
    /// The try that decided it, once it has finished.
    decided_by: Option<usize>,
    /// The try whose results it has used.
    used: Option<usize>,
}

impl Dependency {
    pub fn new(name: &str, condition: Condition) -> Dependency {
        Dependency { name: name.to_owned(), condition, decided_by: None, used: None }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Spec {
    pub size: i32,
    /// Index 0 alone completes it.
    pub succeeds_early: bool,
    pub expires: bool,
    pub suspended: bool,
    pub depends_on: Vec<Dependency>,
    pub run: Option<Run>,
}

#[derive(Clone, Copy, Debug)]
pub struct Run {
    pub cron_job: usize,
    pub is_backfill: bool,
    pub day: i64,
}

/// One try of a Job.
#[derive(Clone, Debug, Default)]
pub struct Job {
    pub name: String,
    /// The name of the first try.
    pub base: String,
    pub spec: Spec,
    /// The indexes that succeeded, and their outputs.
    done: BTreeMap<i32, String>,
    /// Whether it is Complete, once it has finished.
    pub result: Option<bool>,
    pub deleted: bool,
    has_started: bool,
    has_slot: bool,
    /// The indexes that have a Pod.
    pub running: BTreeSet<i32>,
    /// The tries that made it fail.
    causes: Vec<usize>,
    /// It was not needed, so its own failure handlers do not run.
    is_skipped: bool,
}

impl Job {
    pub fn succeeded(&self) -> usize {
        self.done.len()
    }
}

#[derive(Default)]
pub struct Model {
    pub jobs: Vec<Job>,
    /// Both CronJobs have the policy Forbid.
    pub forbids: bool,
    pub is_backfilled: bool,
    /// For each CronJob, the days that are due and have no run yet.
    pub due: [Vec<(String, Spec)>; 2],
}

impl Model {
    pub fn create(&mut self, name: &str, spec: Spec) {
        self.jobs.push(Job { name: name.to_owned(), base: name.to_owned(), spec, ..Job::default() });
    }

    pub fn latest(&self, base: &str) -> Option<usize> {
        self.jobs.iter().rposition(|job| job.base == base)
    }

    pub fn finish_pod(&mut self, at: usize, index: i32, output: Option<String>) {
        match output {
            Some(output) => drop(self.jobs[at].done.insert(index, output)),
            None => self.jobs[at].result = Some(false),
        }
    }

    pub fn scale(&mut self, at: usize, size: i32) {
        self.jobs[at].spec.size = size;
        self.jobs[at].done.retain(|index, _| *index < size);
    }

    pub fn cancel(&mut self, at: usize) {
        self.jobs[at].result = Some(false);
        let base = self.jobs[at].base.clone();
        self.jobs.iter_mut().filter(|job| job.base == base).for_each(|job| job.deleted = true);
    }

    /// Whether a failed try is the first cause of its failure, as far as existing Jobs show.
    pub fn can_retry(&self, at: usize) -> bool {
        let job = &self.jobs[at];
        let is_current = |cause: &usize| self.latest(&self.jobs[*cause].base) == Some(*cause);
        let has_cause = job.causes.iter().any(|cause| is_current(cause) && self.jobs[*cause].result == Some(false));
        job.result == Some(false) && !job.deleted && self.latest(&job.base) == Some(at) && !has_cause
    }

    /// The model does not cover the retry of a Job that still runs, is deleted, or depends on a deleted Job and would wait for a
    /// new one of that name. Nor does it know in which order a retry and other runs get the slot of a CronJob.
    pub fn covers_retry(&self, at: usize) -> bool {
        let Job { spec, result, .. } = &self.jobs[at];
        let mut parents = spec.depends_on.iter().filter_map(|on| self.latest(&on.name));
        match spec.run {
            _ if self.jobs[at].deleted => false,
            Some(run) => !self.forbids || (self.is_backfilled && self.runs(run.cron_job).next().is_none()),
            None => result.is_some() && parents.all(|parent| !self.jobs[parent].deleted),
        }
    }

    /// A Job and all that it depends on, however indirectly.
    pub fn ancestry(&self, base: &str) -> BTreeSet<String> {
        let parents = self.latest(base).into_iter().flat_map(|at| &self.jobs[at].spec.depends_on);
        parents.flat_map(|on| self.ancestry(&on.name)).chain([base.to_owned()]).collect()
    }

    /// The tries that run again with this one, and whether each starts over.
    pub fn affected(&self, start: usize) -> BTreeMap<usize, bool> {
        let mut chosen = BTreeMap::from([(start, false)]);
        // A Job is created after those that it depends on, but its retries need not be.
        for _ in 0..self.jobs.len() {
            for (at, job) in self.jobs.iter().enumerate() {
                if self.latest(&job.base) != Some(at)
                    || (!job.has_started && job.done.is_empty() && job.result.is_none())
                {
                    continue;
                }
                let needed = self.blockers(job);
                if chosen.contains_key(&at) || needed.iter().any(|parent| chosen.contains_key(parent)) {
                    for other in needed.into_iter().chain([at]) {
                        chosen.entry(other).or_insert(false);
                    }
                }
                for on in &job.spec.depends_on {
                    let Some((parent, over)) = on.used.and_then(|by| Some((by, *chosen.get(&by)?))) else { continue };
                    if over || matches!(on.condition, Condition::Failed | Condition::Finished) {
                        chosen.insert(at, true);
                    } else if job.causes.contains(&parent) {
                        chosen.entry(at).or_insert(false);
                    }
                }
            }
        }
        chosen
    }

    /// The failed tries whose success a blocked Job lacks.
    fn blockers(&self, job: &Job) -> Vec<usize> {
        let has_failed = |job: &Job| job.result == Some(false) && !job.is_skipped;
        let lacks = |on: &&Dependency| {
            let used = on.used.map(|by| &self.jobs[by]);
            let has_all = |it: &Job| (0..job.spec.size).all(|index| it.done.contains_key(&index));
            let needs = on.condition == Condition::Complete
                || (on.condition == Condition::IndexComplete && !used.is_some_and(has_all));
            needs && has_failed(job) && !job.causes.is_empty()
        };
        let parents = job.spec.depends_on.iter().filter(lacks).filter_map(|on| self.latest(&on.name));
        parents.filter(|parent| has_failed(&self.jobs[*parent])).collect()
    }

    pub fn retry(&mut self, start: usize) {
        let chosen = self.affected(start);
        for (&at, &over) in &chosen {
            let Job { base, mut spec, done, causes, .. } = self.jobs[at].clone();
            for on in &mut spec.depends_on {
                on.decided_by
                    .take_if(|by| chosen.contains_key(by) || causes.contains(by) || self.latest(&on.name) != Some(*by));
            }
            let name = format!("{base}-r{}", self.jobs.iter().filter(|job| job.base == base).count());
            self.jobs.push(Job { name, base, spec, done: if over { BTreeMap::new() } else { done }, ..Job::default() });
        }
    }

    /// What the Pod of this index gets from a dependency.
    pub fn input(&self, on: &Dependency, index: i32) -> Option<String> {
        let parent = &self.jobs[on.decided_by.or_else(|| self.latest(&on.name))?];
        let outputs = parent.done.iter().filter(|(own, _)| on.condition != Condition::IndexComplete || **own == index);
        Some(outputs.map(|(_, output)| &**output).collect::<Vec<_>>().join("\n")).filter(|text| !text.is_empty())
    }

    /// Applies all consequences of the last action.
    pub fn settle(&mut self) {
        loop {
            let before = format!("{:?}", self.jobs);
            (0..CRON_JOBS.len()).for_each(|cron_job| self.start_due(cron_job));
            (0..self.jobs.len()).for_each(|at| self.advance(at));
            if before == format!("{:?}", self.jobs) {
                return;
            }
        }
    }

    fn runs(&self, cron_job: usize) -> impl Iterator<Item = &Job> {
        self.jobs
            .iter()
            .filter(move |job| job.result.is_none() && job.spec.run.is_some_and(|run| run.cron_job == cron_job))
    }

    fn is_full(&self, cron_job: usize) -> bool {
        self.forbids && self.runs(cron_job).any(|job| job.has_slot)
    }

    fn start_due(&mut self, cron_job: usize) {
        while !self.due[cron_job].is_empty() && !self.is_full(cron_job) {
            let (name, spec) = self.due[cron_job].remove(0);
            self.create(&name, spec);
            self.jobs.last_mut().unwrap().has_slot = true;
        }
    }

    /// Backfills run one day at a time, in order, after the schedule has caught up.
    fn gets_slot(&self, job: &Job) -> bool {
        if self.jobs.iter().take_while(|it| it.name != job.name).any(|it| it.base == job.base && it.result.is_none()) {
            return false;
        }
        let Some(run) = job.spec.run.filter(|_| !job.has_slot) else { return true };
        let is_before =
            |other: &Job| other.spec.run.is_some_and(|of| of.is_backfill && (other.has_slot || of.day < run.day));
        let waits = run.is_backfill && self.runs(run.cron_job).any(is_before);
        !waits && !self.is_full(run.cron_job) && self.due[run.cron_job].is_empty()
    }

    fn advance(&mut self, at: usize) {
        let mut job = self.jobs[at].clone();
        job.running.clear();
        if job.result.is_none() {
            self.run(&mut job);
        }
        // The CronJobs keep no successful run.
        let is_pruned = job.spec.run.is_some() && job.result == Some(true);
        job.deleted |= job.result.is_some() && job.spec.expires;
        let base = job.base.clone();
        self.jobs[at] = job;
        if is_pruned && self.latest(&base) == Some(at) {
            self.jobs.iter_mut().filter(|job| job.base == base).for_each(|job| job.deleted = true);
        }
    }

    fn has_running_ancestor(&self, job: &Job) -> bool {
        let parent = |on: &Dependency| self.latest(&on.name).map(|at| &self.jobs[at]);
        let is_decided = |on: &Dependency| on.decided_by.is_some() || parent(on).is_some_and(|it| it.result.is_some());
        let is_ready = |job: &Job| !job.spec.suspended && job.spec.depends_on.iter().all(is_decided);
        let runs = |job: &Job| job.result.is_none() && (!job.running.is_empty() || is_ready(job));
        let mut parents = job.spec.depends_on.iter().filter_map(parent).filter(|it| !it.deleted);
        job.result != Some(true) && parents.any(|it| runs(it) || self.has_running_ancestor(it))
    }

    fn run(&self, job: &mut Job) {
        let left: BTreeSet<i32> = (0..job.spec.size).filter(|index| !job.done.contains_key(index)).collect();
        let (mut open, mut possible, mut waits) = (left.clone(), left.clone(), false);
        for on in &mut job.spec.depends_on {
            let Some(latest) = self.latest(&on.name) else {
                waits = true;
                continue;
            };
            if !job.has_started && job.done.is_empty() {
                on.decided_by = on.decided_by.filter(|by| *by == latest || self.jobs[latest].deleted);
            }
            let by = on.decided_by.unwrap_or(latest);
            let parent = &self.jobs[by];
            let holds = match on.condition {
                Condition::Finished => true,
                Condition::Failed => parent.result == Some(false) && !parent.is_skipped,
                _ => parent.result == Some(true),
            };
            if holds && on.decided_by.is_none() && !parent.causes.is_empty() && self.has_running_ancestor(parent) {
                (on.used, waits) = (None, true);
                continue;
            }
            on.decided_by = parent.result.map(|_| by);
            let has_opened =
                on.condition == Condition::IndexComplete && parent.done.range(..job.spec.size).next().is_some();
            on.used = on.decided_by.or(has_opened.then_some(by));
            if on.condition == Condition::IndexComplete {
                let allows = |index: &i32| {
                    parent.done.contains_key(index) || (parent.result == Some(true) && *index >= parent.spec.size)
                };
                open.retain(allows);
                waits |= parent.result.is_none() && !(0..job.spec.size).any(|index| allows(&index));
                possible.retain(|index| parent.result.is_none() || allows(index));
                if parent.result == Some(false) && !left.iter().all(allows) {
                    job.causes.push(by);
                    job.result = job.result.or((!job.spec.succeeds_early).then_some(false));
                }
            } else if parent.result.is_none() {
                waits = true;
            } else if !holds {
                job.causes.push(by);
                job.result = Some(false);
            }
        }
        if job.result.is_none()
            && ((job.spec.succeeds_early && job.done.contains_key(&0)) || (left.is_empty() && !waits))
        {
            job.result = Some(true);
        } else if possible.is_empty() && !left.is_empty() {
            job.result = Some(false);
        }
        if job.result.is_some() {
            job.is_skipped =
                job.causes.iter().any(|by| self.jobs[*by].is_skipped || self.jobs[*by].result == Some(true));
            return;
        }
        job.causes.clear();
        job.has_started &= !job.spec.suspended;
        if !job.spec.suspended && (job.has_started || !waits) && self.gets_slot(job) {
            (job.has_started, job.has_slot) = (true, true);
            job.running = if waits { BTreeSet::new() } else { open };
        }
    }
}

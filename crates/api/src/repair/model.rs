//! A pipeline in memory, for tests. It plans with the real planner, and runs Jobs by the rules that the Job controller uses.

use std::collections::{BTreeMap, HashMap, HashSet};

use proto::batch_v1::{CronJob, Job, JobDependencyStatus};
use proto::raftsman_v1::{BackfillRequest, PlannedRun};
use serde_json::{Value, json};

use super::code::{self, Source};
use super::{Draft, Facts, Refusal, review};
use crate::cron_backfill::progress::{self, Attempt, Attempts};
use crate::cron_backfill::rerun::Plan;
use crate::cron_backfill::resume;
use crate::dependency::{self, STATE_FAILED, STATE_MET};
use crate::indexes::Indexes;
use crate::job_state::{self, JobState};
use crate::meta::Object;
use crate::retry::{self, Current, Scope};
use crate::time::{self, Instant};
use crate::verdict::{self, Verdict};
use crate::{condition, lineage, rerun};

pub fn decode<T: proto::json::Json>(value: &Value) -> T {
    proto::json::decode::<T>(value.to_string().as_bytes()).unwrap().value
}

/// The name of a step's run in a night of January 1970.
pub fn run_name(step: &str, night: u8) -> String {
    format!("{step}-{}", (u32::from(night) - 1) * 1440)
}

pub fn request(steps: &[&str], first: u8, last: u8, rerun: bool) -> BackfillRequest {
    BackfillRequest {
        cron_jobs: steps.iter().map(|step| (*step).to_owned()).collect(),
        from: format!("1970-01-{first:02}"),
        to: format!("1970-01-{last:02}"),
        rerun,
        ..BackfillRequest::default()
    }
}

pub fn image(job: &Job) -> &str {
    &job.spec.as_ref().unwrap().template.as_ref().unwrap().spec.as_ref().unwrap().containers[0].image
}

#[derive(Default)]
pub struct Model {
    pub cron_jobs: BTreeMap<String, CronJob>,
    /// In the order of their creation. A Job's UID is its name.
    pub jobs: Vec<Job>,
    /// What the plans have said, by Job.
    pub stated: HashMap<String, PlannedRun>,
    /// The image that each version of the code has.
    pub images: HashMap<String, String>,
    /// The Jobs whose failure goes back to work that failed or was stopped, or to a cancellation outside a rerun.
    pub real_failures: HashSet<String>,
    /// The Jobs that reruns have created.
    of_reruns: HashSet<String>,
    /// The handlers that have started, each with the Job that it handles.
    pub handled: Vec<(String, String)>,
    pub warnings: Vec<String>,
    seconds: i64,
}

impl Model {
    pub fn now(&self) -> Instant {
        Instant::from_timestamp(1_000_000 + self.seconds, 0).unwrap()
    }

    /// An image whose name contains `bug` fails. `after` has CronJobs with conditions.
    pub fn deploy(&mut self, step: &str, image: &str, after: &[(String, &str)]) {
        let on: Value =
            after.iter().map(|(name, condition)| json!({"cronJob": name, "condition": condition})).collect();
        let job = json!({"dependsOn": on, "template": {"spec": {"containers": [{"name": "main", "image": image}]}}});
        let spec = json!({"schedule": "@daily", "jobTemplate": {"spec": job}});
        let cron_job = decode(&json!({"metadata": {"name": step, "namespace": "etl", "uid": step}, "spec": spec}));
        self.images.insert(code::current_version(&cron_job), image.to_owned());
        self.cron_jobs.insert(step.to_owned(), cron_job);
    }

    pub fn attempts(&self) -> Attempts {
        Attempts::new(self.jobs.iter().filter_map(|job| Attempt::of(job, self.now())))
    }

    pub fn job(&self, name: &str) -> &Job {
        self.jobs.iter().find(|job| job.name() == name).unwrap()
    }

    /// The attempt whose result stands for a run.
    pub fn standing(&self, run: &str) -> &Job {
        // Without the version of the code, which is slow to compute.
        let attempt = |job: &Job| Attempt {
            job: job.name().to_owned(),
            run: run.to_owned(),
            created: job.created_at(),
            verdict: Verdict::ended(job).unwrap_or_default(),
            ..Attempt::default()
        };
        let attempts = Attempts::new(self.jobs.iter().filter(|job| retry::known_as(job) == run).map(attempt));
        self.job(&attempts.standing(run).unwrap().job)
    }

    pub fn verdict(&self, run: &str) -> Verdict {
        Verdict::of(self.standing(run), self.now())
    }

    fn review(&self, drafts: &[Draft<'_>]) -> Result<super::Plan, Refusal> {
        let upstream: Current =
            retry::by_name(&self.jobs).into_iter().map(|(run, job)| (run.to_owned(), job.clone())).collect();
        let facts = Facts {
            cron_jobs: &self.cron_jobs,
            jobs: &self.jobs,
            upstream: &upstream,
            read: &HashMap::new(),
            stored: &|_| Indexes::default(),
        };
        review(drafts, &facts)
    }

    fn create(&mut self, jobs: Vec<Job>, plan: super::Plan, is_rerun: bool) {
        self.seconds += 1;
        self.warnings = plan.warnings;
        for (mut job, run) in jobs.into_iter().zip(plan.runs) {
            assert!(self.jobs.iter().all(|other| other.name() != job.name()), "{} exists", job.name());
            job.spec.as_mut().unwrap().depends_on = super::dependencies(&job, &self.cron_jobs);
            let meta = job.metadata.as_mut().unwrap();
            meta.uid = meta.name.clone();
            meta.creation_timestamp = Some(time::to_time(self.now()));
            let was_due = !run.replaces.is_empty() && !self.of_reruns.contains(&run.replaces);
            self.of_reruns.extend((is_rerun && !was_due).then(|| run.job.clone()));
            self.jobs.push(job);
            if !run.replaces.is_empty() {
                self.cancel(&run.replaces);
            }
            self.stated.insert(run.job.clone(), run);
        }
    }

    pub fn backfill(&mut self, request: &BackfillRequest) -> Result<Plan, Refusal> {
        let attempts = self.attempts();
        let mut resolver = lineage::among_jobs("etl", &self.jobs);
        let outdated = attempts.all().filter(|attempt| resolver.outdated(&attempt.run, &attempt.cron_job).is_some());
        let outdated = outdated.map(|attempt| attempt.run.clone()).collect();
        drop(resolver);
        let namespace = resume::Namespace {
            cron_jobs: &self.cron_jobs,
            jobs: &self.jobs,
            attempts: &attempts,
            outdated: &outdated,
        };
        let plan = resume::plan(&namespace, request, self.now(), 1000).unwrap();
        let drafts = resume::drafts(&plan, &namespace);
        let reviewed = self.review(&drafts)?;
        let jobs = drafts.iter().map(|draft| draft.job.clone()).collect();
        self.create(jobs, reviewed, request.rerun);
        Ok(plan)
    }

    pub fn retry(&mut self, name: &str, rerun: bool, latest: bool) -> Result<(), retry::Error> {
        let renewed = if latest { self.cron_jobs.values().cloned().collect() } else { Vec::new() };
        let scope = Scope { rerun, renewed, ..Scope::default() };
        let start = retry::start(self.job(name), &self.jobs, rerun)?;
        let retries = retry::plan_in(start, &self.jobs, &scope).retries;
        let repeated = retry::repeated(start, &self.jobs, &[], &scope);
        let drafts = repeated.into_iter().zip(&retries).map(|(previous, job)| Draft {
            job,
            source: Source::of_retry(previous, &scope),
            previous: Some(previous),
            previous_changes: code::changes(previous),
            replaces_success: false,
        });
        let reviewed = self.review(&Vec::from_iter(drafts)).unwrap();
        self.create(retries, reviewed, rerun);
        Ok(())
    }

    pub fn cancel_backfill(&mut self, name: &str) {
        let jobs = self.jobs.clone();
        for job in progress::cancellation(&jobs, name).cancelled {
            self.cancel(job.name());
        }
    }

    pub fn cancel(&mut self, name: &str) {
        let at = self.jobs.iter().position(|job| job.name() == name).unwrap();
        let has_started = self.jobs[at].status.as_ref().is_some_and(job_state::has_started);
        self.seconds += 1;
        let now = self.now();
        if job_state::cancel(&mut self.jobs[at], now) {
            self.real_failures.extend((has_started || !self.of_reruns.contains(name)).then(|| name.to_owned()));
            let conditions = &mut self.jobs[at].status.as_mut().unwrap().conditions;
            conditions.push(conditions.last().unwrap().clone());
            JobState::Failed.word().clone_into(&mut conditions.last_mut().unwrap().r#type);
        }
    }

    fn end(&mut self, at: usize, state: JobState, reason: &str) {
        self.seconds += 1;
        let end = condition::job(state.word(), true, reason, "", self.now());
        let status = self.jobs[at].status.get_or_insert_default();
        status.succeeded = (state == JobState::Complete).into();
        status.conditions.push(end);
    }

    fn parent(&self, dependent: &Job, name: &str) -> Option<Job> {
        let (first, retries): (Vec<&Job>, Vec<&Job>) =
            self.jobs.iter().filter(|job| retry::known_as(job) == name).partition(|job| job.name() == name);
        retry::meant_by(dependent, first.first().copied(), retries).cloned()
    }

    /// Starts or ends one Job, if it can. Returns whether it did.
    pub fn advance(&mut self, at: usize) -> bool {
        if JobState::of(&self.jobs[at]).is_finished() {
            return false;
        }
        let job = self.jobs[at].clone();
        let name = job.name().to_owned();
        if job.status.as_ref().is_some_and(job_state::has_started) {
            let has_bug = image(&job).contains("bug");
            self.real_failures.extend(has_bug.then_some(name));
            self.end(at, if has_bug { JobState::Failed } else { JobState::Complete }, "");
            return true;
        }
        let dependencies = dependency::of(&job);
        let parents_of = |job: &Job| Vec::from_iter(dependencies.iter().map(|on| self.parent(job, &on.name)));
        let parents = parents_of(&job);
        let find = |name: &str| parents.iter().flatten().find(|parent| retry::known_as(parent) == name);
        let parents = parents_of(rerun::as_spared_handler(&job, find).as_ref().unwrap_or(&job));
        if parents.iter().flatten().any(|parent| rerun::withdraws(parent, &job)) {
            self.cancel(&name);
            return true;
        }
        let is_earlier =
            |other: &Job| retry::known_as(other) == retry::known_as(&job) && !JobState::of(other).is_finished();
        if self.jobs[..at].iter().any(is_earlier) {
            return false;
        }
        let mut known = Vec::new();
        let mut blocker = None;
        for (on, parent) in dependencies.iter().zip(&parents) {
            let uid = parent.as_ref().map_or("", Object::uid).to_owned();
            let state = match dependency::judge(&on.condition, parent.as_ref()) {
                dependency::Verdict::Waiting => return false,
                dependency::Verdict::Met => STATE_MET,
                dependency::Verdict::Failed => {
                    blocker.get_or_insert((verdict::passed_on(on, parent.as_ref(), self.now()), uid.clone()));
                    STATE_FAILED
                }
            };
            known.push(JobDependencyStatus {
                name: on.name.clone(),
                uid,
                state: state.to_owned(),
                ..Default::default()
            });
        }
        let now = self.now();
        let status = self.jobs[at].status.get_or_insert_default();
        status.dependencies = known;
        status.start_time = Some(time::to_time(now));
        if let Some((root_cause, parent)) = blocker {
            status.root_cause = Some(root_cause);
            self.real_failures.extend(self.real_failures.contains(&parent).then_some(name));
            self.end(at, JobState::Failed, "DependencyFailed");
        } else {
            let handled = dependencies.iter().zip(parents).filter(|(on, _)| on.condition == dependency::FAILED);
            self.handled.extend(handled.map(|(_, parent)| (name.clone(), parent.unwrap().name().to_owned())));
        }
        true
    }

    /// Runs everything that can run.
    pub fn settle(&mut self) {
        while (0..self.jobs.len()).filter(|at| self.advance(*at)).count() > 0 {}
    }
}

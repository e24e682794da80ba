//! Reads the live and recorded Jobs from which [`api::runs`] decides what a name or `cronjob/NAME` means.

use api::advice::Command;
use api::job_state::JobState;
use api::meta::Object;
use api::runs::{self, Run, Wanted};
use api::verdict::{self, Verdict};
use api::why::commands;
use api::{job_record, retry, time};
use client::ListOptions;
use exit_code::Failure;
use proto::batch_v1::{CronJob, Job};
use proto::raftsman_v1::{HistoryListRequest, JobRecord};

use crate::connection::Session;
use crate::name;
use crate::select::Target;

/// More than one, because a time can have several attempts, and the record of a skipped run also has the result Failed.
const SCHEDULED_RECORDS: u32 = 100;
const PAGE: u32 = 1000;

/// One page of the newest records of the Jobs of this name and their retries, without templates.
pub async fn records(session: &Session, name: &str) -> Result<Vec<JobRecord>, client::Error> {
    let request =
        HistoryListRequest { namespace: session.namespace.clone(), name: name.to_owned(), ..Default::default() };
    Ok(session.client.job_history(request).await?.records)
}

/// `None` if there is no such record, or no permission to read it.
pub fn if_recorded<T>(result: Result<T, client::Error>) -> Result<Option<T>, client::Error> {
    match result {
        Err(error) if error.is_not_found() || error.is_unauthorized() => Ok(None),
        result => result.map(Some),
    }
}

/// The existing retries that are known by this name.
pub async fn retries(session: &Session, name: &str) -> Result<Vec<Job>, client::Error> {
    let field_selector = format!("status.retryOf={name}");
    let selected = ListOptions { field_selector, ..ListOptions::namespace(&session.namespace) };
    let mut jobs = session.client.list::<Job>(selected).await?.items;
    jobs.retain(|job| job.name() != name && retry::known_as(job) == name);
    Ok(jobs)
}

/// The run of `job`. Its recorded attempts have no template.
pub async fn of_job(session: &Session, job: &Job) -> Result<Run, client::Error> {
    let name = retry::known_as(job);
    // Before the history, so that a Job that is deleted in between is found twice instead of not at all.
    let mut live = if_recorded(retries(session, name).await)?.unwrap_or_default();
    live.extend(if_recorded(session.client.get::<Job>(&session.namespace, name).await)?);
    live.retain(|other| other.uid() != job.uid());
    live.push(job.clone());
    let recorded = if_recorded(records(session, name).await)?.unwrap_or_default();
    let all = runs::merge(live, recorded.into_iter().filter_map(|record| record.job));
    Ok(runs::containing(all, job.uid()).expect("the Job is among them"))
}

/// Names the success that stands beside the latest attempt of `run`, and the command that downloads its files.
pub fn earlier_success_note(run: &Run) -> Option<String> {
    let success = run.earlier_success()?;
    let rerun = run.latest();
    let outcome = match Verdict::ended(rerun) {
        None => "has not finished",
        Some(Verdict::Cancelled) => "was cancelled",
        Some(_) => "has failed",
    };
    let mut note = format!("Job {} succeeded, and its rerun {} {outcome}", success.name(), rerun.name());
    if api::files::results_id(success).is_some() {
        let download = commands::for_job("download", success.namespace(), (success.name(), success.uid()), "");
        note += &format!("; {download} downloads the successful result");
    }
    Some(note)
}

/// The runs of a CronJob, which may have been deleted.
pub struct CronRuns<'a> {
    session: &'a Session,
    name: &'a str,
    only_failed: bool,
    runs: Vec<Run>,
}

impl<'a> CronRuns<'a> {
    /// Reads the existing runs, and enough of the history to have the latest one.
    pub async fn read(session: &'a Session, name: &'a str, only_failed: bool) -> Result<CronRuns<'a>, client::Error> {
        let listed = session.client.list::<Job>(ListOptions::namespace(&session.namespace)).await;
        // A role may allow the history alone.
        let mut live = match listed {
            Err(error) if error.is_unauthorized() => Vec::new(),
            listed => listed?.items,
        };
        live.retain(|job| job_record::cron_job(job) == Some(name));
        let recorded = recorded_runs(session, name, only_failed).await?;
        let mut jobs = runs::merge(live, recorded);
        jobs.retain(|job| !only_failed || has_failed(job));
        Ok(CronRuns { session, name, only_failed, runs: runs::group(jobs) })
    }

    /// Like [`CronRuns::choose`], unless `uid` selects an attempt.
    pub async fn select(&self, uid: &str, wanted: Wanted) -> Result<Job, Failure> {
        if uid.is_empty() {
            return self.choose(wanted).await;
        }
        self.runs.iter().find_map(|run| run.attempt(uid)).cloned().ok_or_else(|| {
            let history =
                Command::on("raftsman job history --cron", self.name, &self.session.namespace).words("-o wide");
            Failure::Failed(format!(
                "no recent run of CronJob {} has the UID {uid}; name its Job, from {history}",
                self.name
            ))
        })
    }

    /// The attempt that `cronjob/NAME` means, without its template if it was deleted. Says on stderr which one that is.
    pub async fn choose(&self, wanted: Wanted) -> Result<Job, Failure> {
        let Some(job) = runs::of_cron_job(&self.runs, wanted) else { return Err(self.nothing().await) };
        let scheduled = job.annotation(api::cron_run::SCHEDULED_TIMESTAMP);
        let scheduled = scheduled.map(|time| format!(", scheduled for {time}")).unwrap_or_default();
        let state = JobState::of(job).word();
        eprintln!("raftsman: using Job {} ({state}) of CronJob {}{scheduled}", job.name(), self.name);
        let run = self.runs.iter().find(|run| run.attempt(job.uid()).is_some());
        if let Some(later) = run.map(Run::latest).filter(|latest| latest.uid() != job.uid()) {
            let verdict = Verdict::of(later, self.session.client.now());
            eprintln!("raftsman: its latest attempt is {} ({verdict})", later.name());
        }
        Ok(job.clone())
    }

    async fn nothing(&self) -> Failure {
        let CronRuns { session, name, .. } = self;
        if !self.runs.is_empty() {
            let watch = Command::on("raftsman job watch", &format!("cronjob/{name}"), &session.namespace);
            return Failure::Failed(format!("CronJob {name} has no finished runs; {watch} waits for one"));
        }
        if let Err(error) = session.client.get::<CronJob>(&session.namespace, name).await {
            return error.into();
        }
        if self.only_failed {
            return Failure::Failed(format!("CronJob {name} has no failed runs"));
        }
        let run = Command::on("raftsman cron run", name, &session.namespace).words("--follow");
        Failure::Failed(format!("CronJob {name} has no runs; {run} starts one"))
    }
}

fn has_failed(job: &Job) -> bool {
    job_record::result(job) == Some(job_record::FAILED) && Verdict::ended(job) != Some(Verdict::Skipped)
}

/// The records of the latest scheduled times, and of whatever has ended since the latest of them.
async fn recorded_runs(session: &Session, name: &str, only_failed: bool) -> Result<Vec<Job>, client::Error> {
    let mut request = HistoryListRequest {
        namespace: session.namespace.clone(),
        cron_job: name.to_owned(),
        results: Vec::from_iter(only_failed.then(|| job_record::FAILED.to_owned())),
        ..HistoryListRequest::default()
    };
    let by_time = HistoryListRequest { limit: SCHEDULED_RECORDS, order_by: "scheduled".to_owned(), ..request.clone() };
    let records = session.client.job_history(by_time).await?.records;
    let scheduled: Vec<Job> = records.into_iter().filter_map(|record| record.job).collect();
    // That order puts manual runs last. One that is later than a scheduled time has ended after it.
    let candidates = scheduled.iter().filter(|job| !only_failed || has_failed(job));
    request.since_time = candidates.filter_map(verdict::scheduled_time).max().map(time::to_time);
    request.limit = PAGE;
    let mut jobs = Vec::new();
    loop {
        let page = session.client.job_history(request.clone()).await?;
        jobs.extend(page.records.into_iter().filter_map(|record| record.job));
        request.r#continue = page.r#continue;
        if request.r#continue.is_empty() || request.since_time.is_none() {
            jobs.extend(scheduled);
            return Ok(jobs);
        }
    }
}

/// Replaces each `cronjob/NAME` among the targets with the attempt that it means.
pub async fn resolve_cron_jobs(targets: &mut [Target<Job>], wanted: Wanted) -> Result<(), Failure> {
    for target in targets {
        if let Some(cron_job) = name::cron_job_in(&target.name) {
            let job = CronRuns::read(&target.session, cron_job, false).await?.choose(wanted).await?;
            *target = Target::listed(&target.session, job);
        }
    }
    Ok(())
}

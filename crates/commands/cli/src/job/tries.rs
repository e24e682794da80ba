//! A Job and its retries. Commands take the name of the first try to mean the latest, as dependencies do.

use std::collections::HashSet;

use api::kind::Kind;
use api::meta::Object;
use api::runs::{self, Run};
use api::{job_record, rerun, retry, status};
use client::Client;
use exit_code::Failure;
use proto::batch_v1::Job;
use proto::raftsman_v1::JobRecord;

use crate::connection::Session;
use crate::failures::Failures;
pub use crate::runs::{if_recorded, records};
use crate::select::Target;

/// The Job of this name and its retries, the latest last. For the name of a retry, only that one.
///
/// # Errors
/// NotFound if there is none.
pub async fn all(session: &Session, name: &str) -> Result<Vec<Job>, client::Error> {
    let first = session.client.get::<Job>(&session.namespace, name).await;
    let first = match first {
        Ok(job) if retry::known_as(&job) != name => return Ok(vec![job]),
        Err(error) if !error.is_not_found() => return Err(error),
        first => first,
    };
    let retries = crate::runs::retries(session, name).await?;
    let run = runs::named(first.as_ref().ok().cloned().into_iter().chain(retries), name);
    match run {
        Some(run) => Ok(run.into_attempts()),
        None => first.map(|job| vec![job]),
    }
}

/// The Job that this name means. Says so on stderr if that is a retry.
///
/// # Errors
/// NotFound also if only withdrawn retries exist, because the name then means an attempt in the history.
pub async fn latest(session: &Session, name: &str) -> Result<Job, client::Error> {
    let attempts = all(session, name).await?;
    let job =
        runs::named(&attempts, name).map_or_else(|| attempts[attempts.len() - 1].clone(), |run| run.latest().clone());
    if job.name() != name && rerun::is_withdrawn(&job) {
        return Err(client::Error::Api { status: Box::new(status::not_found(Job::INFO, name).into_status()) });
    }
    if job.name() != name {
        eprintln!("raftsman: using {}, the latest retry of Job {name}", job.name());
    }
    Ok(job)
}

/// The Job that a target means. A selector means exactly the Jobs that it matches.
pub async fn latest_of(target: &Target<Job>) -> Result<Job, client::Error> {
    match &target.listed {
        Some(job) => Ok(job.clone()),
        None => latest(&target.session, &target.name).await,
    }
}

/// The record of the latest attempt that this name means. Says so on stderr if that is a retry.
pub async fn latest_record(session: &Session, name: &str) -> Result<JobRecord, client::Error> {
    let recorded = records(session, name).await?.into_iter().filter_map(|record| record.job);
    let run = runs::named(runs::merge([], recorded), name);
    let (attempt, uid) = run.as_ref().map(Run::latest).map_or((name, ""), |job| (job.name(), job.uid()));
    let record = session.client.job_record(&session.namespace, attempt, uid).await?;
    if attempt != name {
        eprintln!("raftsman: using {attempt}, the latest retry of Job {name}");
    }
    Ok(record)
}

/// The final state of a Job that no longer exists. `None` if it was cancelled, or has no record.
pub async fn recorded_end(client: &Client, job: &Job) -> Result<Option<Job>, client::Error> {
    let record = if_recorded(client.job_record(job.namespace(), job.name(), job.uid()).await)?;
    Ok(record.filter(|record| record.result != job_record::CANCELLED).and_then(|record| record.job))
}

async fn latest_or_recorded(target: &Target<Job>) -> Result<Job, client::Error> {
    let not_found = match latest_of(target).await {
        Err(error) if error.is_not_found() => error,
        live => return live,
    };
    let record = if_recorded(latest_record(&target.session, &target.name).await)?;
    // After a user's deletion, an old success must not pass for that of a Job that was never created again.
    let record = record.filter(|record| record.retired).ok_or(not_found)?;
    let (ended, job) = (api::time::opt(&record.end_time).unwrap_or_default(), record.job.unwrap_or_default());
    eprintln!("raftsman: Job {} ended at {} and was retired; using its record", job.name(), api::time::rfc3339(ended));
    Ok(job)
}

/// The Jobs that the targets mean, each once. A retired Job comes from its record.
pub async fn latest_of_each(mut targets: Vec<Target<Job>>, failures: &mut Failures) -> Result<Vec<Job>, Failure> {
    drop_superseded(&mut targets);
    let (mut jobs, mut seen) = (Vec::new(), HashSet::new());
    for target in &targets {
        jobs.extend(failures.check(latest_or_recorded(target).await)?.filter(|job| seen.insert(job.uid().to_owned())));
    }
    Ok(jobs)
}

/// Removes the listed Jobs that have finished and whose retry is listed too.
pub fn drop_superseded(targets: &mut Vec<Target<Job>>) {
    let superseded = runs::superseded(targets.iter().filter_map(|target| target.listed.as_ref()));
    targets.retain(|target| target.listed.as_ref().is_none_or(|job| !superseded.contains(job.uid())));
}

/// What a Job and its retries share: the namespace and the name of the first try.
pub fn identity(job: &Job) -> (String, String) {
    (job.namespace().to_owned(), retry::known_as(job).to_owned())
}

//! `raftsman job cancel`

use std::collections::HashSet;
use std::time::{Duration, Instant};

use api::job_state::{self, JobState};
use api::meta::{self, Object};
use api::{condition, cron_run, cron_slot, dependency};
use proto::batch_v1::Job;
use proto::meta_v1::{DeleteOptions, Preconditions};

use super::tries;
use crate::command::connection::Session;
use crate::command::report::{ActionArgs, Report};
use crate::command::select::Target;
use crate::failure::Failure;

/// How long the command waits for a failed Job to be deleted. The cluster deletes it in any case.
const WAIT_MAX: Duration = Duration::from_secs(60);
const POLL_EVERY: Duration = Duration::from_millis(100);

/// Deletes Jobs and their retries; their Pods are stopped and go with them.
pub async fn run(args: ActionArgs<Job>) -> Result<(), Failure> {
    let (targets, report) = args.start::<Job>().await?;
    // A name includes its retries, which the user may have named too, as `job list -o name | xargs` does.
    let mut cancelled = HashSet::new();
    let act = async |target: &Target<Job>, report: &mut Report<Job>| -> Result<(), Failure> {
        let session = &target.session;
        if target.listed.is_none() && cancelled.contains(&target.name) {
            return Ok(());
        }
        let jobs = match &target.listed {
            Some(job) => vec![job.clone()],
            None => tries::all(session, &target.name).await?,
        };
        for job in jobs {
            if target.listed.is_none() && !cancelled.insert(job.name().to_owned()) {
                continue;
            }
            let result = if report.is_dry_run { Ok(()) } else { cancel(session, &job).await };
            match result {
                Err(error) if !error.is_not_found() => return Err(error.into()),
                _ => report.done(job, "cancelled"),
            }
        }
        Ok(())
    };
    report.always_list().each(&dependents_first(targets), act).await
}

/// Orders listed Jobs so that the failure of one does not start another one that is about to be cancelled.
fn dependents_first(mut rest: Vec<Target<Job>>) -> Vec<Target<Job>> {
    let mut ordered = Vec::new();
    loop {
        let unfinished = rest.iter().flat_map(|target| &target.listed).filter(|job| !JobState::of(job).is_finished());
        let mut awaited = HashSet::new();
        for job in unfinished {
            awaited.extend(dependency::of(job).into_iter().map(|on| (job.namespace().to_owned(), on.name)));
        }
        let before = ordered.len();
        ordered.extend(rest.extract_if(.., |target| {
            !target.listed.as_ref().is_some_and(|job| awaited.contains(&tries::identity(job)))
        }));
        if ordered.len() == before {
            ordered.append(&mut rest);
            return ordered;
        }
    }
}

async fn cancel(session: &Session, job: &Job) -> Result<(), client::Error> {
    // Later dependents of a manual run that just disappears would take the run before it.
    let is_manual_run = cron_run::is_manual(job) && cron_slot::backfill(job).is_none();
    let needs_result = (is_awaited(job) || is_manual_run) && !job.is_deleting() && !JobState::of(job).is_finished();
    let is_ours = job.spec.as_ref().and_then(job_state::other_manager).is_none();
    if needs_result && is_ours { fail_and_delete(session, job).await } else { delete(session, job).await }
}

fn is_awaited(job: &Job) -> bool {
    meta::has_finalizer(job.meta(), dependency::FINALIZER)
}

async fn delete(session: &Session, job: &Job) -> Result<(), client::Error> {
    let options = DeleteOptions {
        propagation_policy: Some(job_state::stopping_propagation(job).to_owned()),
        preconditions: Some(Preconditions { uid: Some(job.uid().to_owned()), resource_version: None }),
        ..Default::default()
    };
    session.client.delete::<Job>(&session.namespace, job.name(), options).await.map(drop)
}

/// Dependents of a Job that just disappears keep waiting for another one of its name. So this Job fails first, and its TTL
/// deletes it once its Pods have stopped and the dependents have recorded the failure.
async fn fail_and_delete(session: &Session, job: &Job) -> Result<(), client::Error> {
    let Session { client, namespace, .. } = session;
    let name = job.name();
    loop {
        let mut current: Job = client.get(namespace, name).await?;
        if current.uid() != job.uid() {
            return Ok(());
        }
        let status = current.status.get_or_insert_default();
        let ends = [JobState::Succeeding, JobState::Failing, JobState::Complete, JobState::Failed];
        if ends.iter().any(|end| end.condition(status).is_some()) {
            break;
        }
        let now = client.now();
        let cancelled = condition::job(JobState::Failing.word(), true, "Cancelled", "The Job was cancelled", now);
        condition::set(&mut status.conditions, cancelled, now);
        match client.update_status(current).await {
            Ok(_) if is_awaited(job) => {
                eprintln!("Jobs that depend on job.batch/{name} will treat it as failed.")
            }
            Ok(_) => {}
            Err(error) if error.is_conflict() => continue,
            Err(error) => return Err(error),
        }
        break;
    }
    let expire = |job: &mut Job| job.spec.get_or_insert_default().ttl_seconds_after_finished.replace(0) != Some(0);
    session.change(name, false, expire).await?;
    let begun = Instant::now();
    while client.get::<Job>(namespace, name).await?.uid() == job.uid() {
        if begun.elapsed() > WAIT_MAX {
            eprintln!("job.batch/{name} will be deleted when its Pods have stopped.");
            break;
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
    Ok(())
}

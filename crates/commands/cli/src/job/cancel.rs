//! `raftsman job cancel`

use std::collections::HashSet;
use std::time::{Duration, Instant};

use api::job_state::{self, JobState};
use api::meta::{self, Object};
use api::{cron_run, cron_slot, dependency};
use exit_code::Failure;
use proto::batch_v1::Job;

use super::tries;
use crate::connection::Session;
use crate::report::{ActionArgs, Report};
use crate::select::Target;

/// How long the command waits for a failed Job to be deleted. The cluster deletes it in any case.
const WAIT_MAX: Duration = Duration::from_secs(60);
const POLL_EVERY: Duration = Duration::from_millis(100);

/// Deletes Jobs and their retries; their Pods are stopped and go with them.
pub async fn run(args: ActionArgs<Job>) -> Result<(), Failure> {
    let (targets, mut report) = args.start::<Job>().await?;
    // A name includes its retries, which the user may have named too, as `job list -o name | xargs` does.
    let (mut jobs, mut seen) = (Vec::new(), HashSet::new());
    for target in &targets {
        let found = match &target.listed {
            Some(job) => vec![job.clone()],
            None => report.failures.check(tries::all(&target.session, &target.name).await)?.unwrap_or_default(),
        };
        // Withdrawing a rerun leaves the earlier results in place.
        let is_withdrawal =
            found.last().is_some_and(|job| !JobState::of(job).is_finished() && api::rerun::can_withdraw(job));
        let meant = found.into_iter().filter(|job| !is_withdrawal || !JobState::of(job).is_finished());
        let new = meant.filter(|job| seen.insert(job.uid().to_owned()));
        jobs.extend(new.map(|job| (&target.session, job)));
    }
    let targets: Vec<_> = waiting_first(jobs).into_iter().map(|(session, job)| Target::listed(session, job)).collect();
    let act = async |target: &Target<Job>, report: &mut Report<Job>| -> Result<(), Failure> {
        let job = target.get().await?;
        let result = if report.is_dry_run { Ok(()) } else { cancel(&target.session, &job).await };
        match result {
            Err(error) if !error.is_not_found() => return Err(error.into()),
            _ => report.done(job, "cancelled"),
        }
        Ok(())
    };
    report.always_list().each(&targets, act).await
}

/// The end of one Job can start another: a dependent, or the next one of a CronJob or a queue. So those come first.
fn waiting_first<T>(jobs: Vec<(T, Job)>) -> Vec<(T, Job)> {
    let awaited = |(_, job): &(T, Job)| {
        let dependencies = dependency::of(job).into_iter().filter(|_| !JobState::of(job).is_finished());
        dependencies.map(|on| (job.namespace().to_owned(), on.name)).collect()
    };
    let is_waiting = |job: &Job| {
        let may_wait = cron_run::is_by_user(job) || !dependency::of(job).is_empty() || job_state::is_held(job);
        may_wait && !JobState::of(job).is_finished() && !job.status.as_ref().is_some_and(job_state::has_started)
    };
    let mut jobs = api::order::dependents_first(jobs, |(_, job)| tries::identity(job), awaited);
    jobs.sort_by_cached_key(|(_, job)| !is_waiting(job));
    jobs
}

/// Stops and deletes one Job. Its dependents treat it as failed, unless it had finished.
pub async fn cancel(session: &Session, job: &Job) -> Result<(), client::Error> {
    // Later dependents of a manual run that just disappears would take the run before it.
    let is_manual_run = cron_run::is_manual(job) && cron_slot::backfill(job).is_none();
    let needs_result = (is_awaited(job) || is_manual_run) && !job.is_deleting() && !JobState::of(job).is_finished();
    let is_ours = job.spec.as_ref().and_then(job_state::other_manager).is_none();
    if needs_result && is_ours {
        fail_and_delete(session, job).await
    } else {
        session.delete(job, job_state::stopping_propagation(job)).await
    }
}

fn is_awaited(job: &Job) -> bool {
    meta::has_finalizer(job.meta(), dependency::FINALIZER)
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
        if !job_state::cancel(&mut current, client.now()) {
            break;
        }
        match client.cancel_job(&current).await {
            Ok(cancelled) if api::rerun::is_withdrawn(&cancelled) => {
                eprintln!("job.batch/{name} had not started, so the earlier result stands and no handler runs.")
            }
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

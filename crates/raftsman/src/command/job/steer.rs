//! `raftsman job cancel|suspend|resume|retry`

use std::sync::OnceLock;

use api::job_state::JobState;
use api::meta::Object;
use api::restore;
use proto::batch_v1::Job;
use proto::meta_v1::DeleteOptions;

use super::{ResumeArgs, RetryArgs, Target};
use crate::command::connection::change;
use crate::command::restored;
use crate::failure::Failure;

/// Deletes the Job; its Pods are ended and go with it.
pub async fn cancel(target: Target) -> Result<(), Failure> {
    let session = target.connection.open()?;
    let options = DeleteOptions { propagation_policy: Some("Background".to_owned()), ..Default::default() };
    let client = &session.client;
    client.delete::<Job>(&session.namespace, &target.name, options).await?;
    println!("job.batch/{} cancelled", target.name);
    Ok(())
}

pub async fn resume(args: ResumeArgs) -> Result<(), Failure> {
    match args.name {
        Some(name) => suspend(Target { connection: args.connection, name }, false).await,
        None => restored::resume_all(&args.connection, resume_if_paused).await,
    }
}

fn resume_if_paused(job: &mut Job) -> bool {
    let suspend = job.spec.as_ref().and_then(|spec| spec.suspend);
    restore::is_paused(job.meta(), suspend) && !JobState::of(job).is_finished() && set_suspend(job, false)
}

/// Sets `spec.suspend` of a Job that has not finished.
pub async fn suspend(target: Target, suspend: bool) -> Result<(), Failure> {
    let session = target.connection.open()?;
    let (name, word) = (&target.name, if suspend { "suspended" } else { "resumed" });
    let finished = OnceLock::new();
    let set = |job: &mut Job| match JobState::of(job) {
        state if state.is_finished() => {
            finished.get_or_init(|| state.word());
            false
        }
        _ => set_suspend(job, suspend),
    };
    let changed = change(&session.client, &session.namespace, name, set).await?;
    if let Some(state) = finished.get() {
        if suspend {
            return Err(Failure::Failed(format!("job.batch/{name} cannot be suspended: it has finished ({state})")));
        }
        eprintln!("job.batch/{name} needs no resuming: it has finished ({state})");
        return Ok(());
    }
    match changed {
        true => println!("job.batch/{name} {word}"),
        false => eprintln!("job.batch/{name} was {word} already"),
    }
    Ok(())
}

/// Returns whether the Job changed. Suspending a Job that a restore has paused makes it an ordinary suspension.
fn set_suspend(job: &mut Job, suspend: bool) -> bool {
    let before = job.spec.get_or_insert_default().suspend.replace(suspend).unwrap_or(false);
    let was_paused = job.metadata.get_or_insert_default().annotations.remove(restore::PAUSED).is_some();
    before != suspend || was_paused
}

/// Makes the Jobs that go on where others have failed.
pub async fn retry(args: RetryArgs) -> Result<(), Failure> {
    let session = args.target.connection.open()?;
    let word = if args.dry_run { "created (dry run)" } else { "created" };
    for job in session.client.retry_job(&session.namespace, &args.target.name, args.dry_run).await? {
        println!("job.batch/{} {word}", job.name());
    }
    Ok(())
}

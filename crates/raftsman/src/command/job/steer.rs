//! `raftsman job suspend|resume`

use std::sync::OnceLock;

use api::job_state::JobState;
use api::meta::Object;
use api::restore;
use proto::batch_v1::Job;

use super::{ResumeArgs, Target, tries};
use crate::command::connection::change;
use crate::command::restored;
use crate::failure::Failure;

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
    let latest = tries::latest(&session, &target.name).await?;
    let (name, word) = (latest.name(), if suspend { "suspended" } else { "resumed" });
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

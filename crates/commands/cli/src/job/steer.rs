//! `raftsman job suspend|resume`

use api::job_state::JobState;
use api::meta::Object;
use api::{restore, suspension};
use exit_code::Failure;
use proto::batch_v1::Job;

use super::tries;
use crate::report::{ActionArgs, Report};
use crate::restored::{self, ResumeArgs};
use crate::select::Target;

pub async fn resume(args: ResumeArgs<Job>) -> Result<(), Failure> {
    if args.restored {
        let jobs = restored::resume_all(&args.action, resume_if_paused).await;
        jobs.and(restored::resume_pods(&args.action).await)
    } else {
        suspend(args.action, false).await
    }
}

fn resume_if_paused(job: &mut Job) -> bool {
    let suspend = job.spec.as_ref().and_then(|spec| spec.suspend);
    restore::is_paused(job.meta(), suspend) && !JobState::of(job).is_finished() && suspension::set_job(job, false)
}

/// Sets `spec.suspend` of the Jobs that have not finished.
pub async fn suspend(args: ActionArgs<Job>, suspend: bool) -> Result<(), Failure> {
    let (mut targets, report) = args.start().await?;
    let selected = targets.len();
    targets.retain(|target| !target.listed.as_ref().is_some_and(|job| JobState::of(job).is_finished()));
    if targets.is_empty() && selected > 0 {
        eprintln!("All selected Jobs have finished.");
    }
    report.each(&targets, async |target, report| suspend_one(target, suspend, report).await).await
}

async fn suspend_one(target: &Target<Job>, suspend: bool, report: &mut Report<Job>) -> Result<(), Failure> {
    let latest = tries::latest_of(target).await?;
    let set = |job: &mut Job| !JobState::of(job).is_finished() && suspension::set_job(job, suspend);
    let (job, changed) = target.session.change(latest.name(), report.is_dry_run, set).await?;
    let (state, word) = (JobState::of(&job), if suspend { "suspended" } else { "resumed" });
    if changed {
        report.done(job, word);
    } else if !state.is_finished() {
        report.unchanged(job, if suspend { "is already suspended" } else { "is not suspended" });
    } else {
        let why = format!("cannot be {word}: it has finished ({})", state.word());
        if suspend && target.listed.is_none() {
            return Err(Failure::Failed(report.describe(&job, &why)));
        }
        report.unchanged(job, &why);
    }
    Ok(())
}

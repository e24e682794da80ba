//! `raftsman cron pause|resume`

pub use api::suspension::PAUSE_NOTE as NOTE;
use api::{restore, suspension};
use clap::Args;
use exit_code::Failure;
use proto::batch_v1::CronJob;

use crate::report::{ActionArgs, Report};
use crate::restored::{self, ResumeArgs};
use crate::select::Target;

#[derive(Debug, Args)]
pub struct PauseArgs {
    #[command(flatten)]
    action: ActionArgs<CronJob>,
    /// Reason for the pause, shown by `raftsman cron list -o wide` and `kubectl describe cronjob`
    #[arg(long, value_name = "TEXT")]
    note: Option<String>,
}

pub async fn pause(args: PauseArgs) -> Result<(), Failure> {
    set(&args.action, true, args.note).await
}

pub async fn resume(args: ResumeArgs<CronJob>) -> Result<(), Failure> {
    if args.restored {
        restored::resume_all(&args.action, resume_if_paused).await
    } else {
        set(&args.action, false, None).await
    }
}

fn resume_if_paused(cron_job: &mut CronJob) -> bool {
    let (meta, spec) = (cron_job.metadata.get_or_insert_default(), cron_job.spec.get_or_insert_default());
    let paused = restore::is_paused(meta, spec.suspend);
    if paused {
        spec.suspend = Some(false);
        meta.annotations.retain(|key, _| key != restore::PAUSED && key != NOTE);
    }
    paused
}

/// Sets `spec.suspend` and the note.
async fn set(args: &ActionArgs<CronJob>, paused: bool, note: Option<String>) -> Result<(), Failure> {
    let set = |cron_job: &mut CronJob| suspension::set_cron_job(cron_job, paused, note.as_deref());
    let act = async |target: &Target<CronJob>, report: &mut Report<CronJob>| -> Result<(), Failure> {
        match target.session.change(&target.name, report.is_dry_run, set).await? {
            (cron_job, true) => report.done(cron_job, if paused { "paused" } else { "resumed" }),
            (cron_job, false) => report.unchanged(cron_job, if paused { "is already paused" } else { "is not paused" }),
        }
        if paused {
            super::backfills::warn_of_running(&target.session, &target.name).await;
        }
        Ok(())
    };
    let (targets, report) = args.start().await?;
    report.each(&targets, act).await
}

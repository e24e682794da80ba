//! `raftsman cron delete`

use exit_code::Failure;
use proto::batch_v1::CronJob;

use crate::report::{ActionArgs, Report};
use crate::select::Target;

pub async fn run(args: ActionArgs<CronJob>) -> Result<(), Failure> {
    let (targets, report) = args.start().await?;
    report.each(&targets, delete).await
}

async fn delete(target: &Target<CronJob>, report: &mut Report<CronJob>) -> Result<(), Failure> {
    let cron_job = target.get().await?;
    if !report.is_dry_run {
        target.session.delete(&cron_job, "Background").await?;
    }
    report.done(cron_job, "deleted");
    Ok(())
}

//! `raftsman cron delete`

use api::meta::Object;
use proto::batch_v1::CronJob;
use proto::meta_v1::{DeleteOptions, Preconditions};

use crate::command::report::{ActionArgs, Report};
use crate::command::select::Target;
use crate::failure::Failure;

pub async fn run(args: ActionArgs<CronJob>) -> Result<(), Failure> {
    let (targets, report) = args.start().await?;
    report.each(&targets, delete).await
}

async fn delete(target: &Target<CronJob>, report: &mut Report<CronJob>) -> Result<(), Failure> {
    let cron_job = target.get().await?;
    if !report.is_dry_run {
        let options = DeleteOptions {
            propagation_policy: Some("Background".to_owned()),
            preconditions: Some(Preconditions { uid: Some(cron_job.uid().to_owned()), resource_version: None }),
            ..Default::default()
        };
        target.session.client.delete::<CronJob>(cron_job.namespace(), cron_job.name(), options).await?;
    }
    report.done(cron_job, "deleted");
    Ok(())
}

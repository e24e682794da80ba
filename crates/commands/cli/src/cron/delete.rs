//! `raftsman cron delete`

use api::advice::Command;
use api::dependency;
use api::meta::Object;
use client::ListOptions;
use exit_code::Failure;
use proto::batch_v1::CronJob;

use crate::report::{ActionArgs, Report};
use crate::select::Target;
use crate::workload::delivery;

pub async fn run(args: ActionArgs<CronJob>) -> Result<(), Failure> {
    let (targets, report) = args.start().await?;
    for same_namespace in targets.chunk_by(|a, b| a.session.namespace == b.session.namespace) {
        warn_of_dependents(same_namespace).await;
    }
    report.each(&targets, delete).await
}

/// A user who may not list CronJobs gets no warning.
async fn warn_of_dependents(targets: &[Target<CronJob>]) {
    let session = &targets[0].session;
    let Ok(all) = session.client.list::<CronJob>(ListOptions::namespace(&session.namespace)).await else { return };
    let is_deleted = |name: &str| targets.iter().any(|target| target.name == name);
    for dependent in all.items.iter().filter(|it| !is_deleted(it.name())) {
        let Some(upstream) = dependency::cron_jobs(dependent).into_iter().find(|name| is_deleted(name)) else {
            continue;
        };
        let (name, pause) =
            (dependent.name(), Command::on("raftsman cron pause", dependent.name(), &session.namespace));
        delivery::warn(&[format!(
            "CronJob {name} depends on {upstream}, so its runs will wait until that exists again; \
             remove the dependency, or stop them with {pause}"
        )]);
    }
}

async fn delete(target: &Target<CronJob>, report: &mut Report<CronJob>) -> Result<(), Failure> {
    let cron_job = target.get().await?;
    if !report.is_dry_run {
        target.session.delete(&cron_job, "Background").await?;
    }
    report.done(cron_job, "deleted");
    Ok(())
}

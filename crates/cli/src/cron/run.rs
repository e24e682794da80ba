//! `raftsman cron run`

use api::meta::Object;
use api::{cron_run, cron_slot};
use clap::Args;
use exit_code::Failure;
use proto::batch_v1::{CronJob, Job};

use super::chain::upstream_first;
use crate::name;
use crate::report::{ActionArgs, Report};
use crate::select::Target;

#[derive(Debug, Args)]
pub struct RunArgs {
    #[command(flatten)]
    action: ActionArgs<CronJob>,
    /// Name of the Job; requires a single CronJob [default: the CronJob's name with a random suffix]
    #[arg(long = "name", value_name = "JOB", value_parser = name::job)]
    job: Option<String>,
}

pub async fn run(args: RunArgs) -> Result<(), Failure> {
    if args.job.is_some() && !args.action.selection.is_single_name() {
        return Err(Failure::Usage("--name requires exactly one CronJob, given by name".to_owned()));
    }
    let (targets, mut report) = args.action.start().await?;
    let targets = upstream_first(targets, &mut report.failures).await?;
    report.each(&targets, async |target, report| start(target, args.job.as_deref(), report).await).await
}

async fn start(target: &Target<CronJob>, name: Option<&str>, report: &mut Report<Job>) -> Result<(), Failure> {
    let cron_job = target.get().await?;
    let job = name.map_or_else(|| cron_run::unnamed(&cron_job), |name| cron_run::by_hand(&cron_job, name.to_owned()));
    let (created, _) = target.session.client.create_with_warnings(job, report.is_dry_run).await?;
    report.done(created, "created");
    let active = cron_job.status.as_ref().map_or(0, |status| status.active.len());
    if let Some(limit) = cron_job.spec.as_ref().and_then(cron_slot::limit).filter(|limit| active >= *limit) {
        eprintln!("The Job is queued: CronJob {} has reached its concurrency limit of {limit}.", cron_job.name());
    }
    Ok(())
}

//! `raftsman cron run`

use api::meta::Object;
use api::{cron_run, cron_slot};
use clap::Args;
use proto::batch_v1::CronJob;

use super::Target;
use crate::failure::Failure;

#[derive(Debug, Args)]
pub struct RunArgs {
    #[command(flatten)]
    target: Target,
    /// The Job's name [default: the CronJob's, and five random characters]
    #[arg(long = "name", value_name = "JOB")]
    job: Option<String>,
}

pub async fn run(args: RunArgs) -> Result<(), Failure> {
    let session = args.target.connection.open()?;
    let cron_job: CronJob = session.client.get(&session.namespace, &args.target.name).await?;
    let mut job = cron_run::by_hand(&cron_job, args.job.clone().unwrap_or_default());
    if args.job.is_none() {
        job.metadata.get_or_insert_default().generate_name = format!("{}-", cron_job.name());
    }
    let created = session.client.create(job).await?;
    println!("job.batch/{} created", created.name());
    let active = cron_job.status.as_ref().map_or(0, |status| status.active.len());
    if let Some(limit) = cron_job.spec.as_ref().and_then(cron_slot::limit).filter(|limit| active >= *limit) {
        eprintln!("It waits for a free slot: the CronJob {} allows {limit} at a time.", cron_job.name());
    }
    Ok(())
}

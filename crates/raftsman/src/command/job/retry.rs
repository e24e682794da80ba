//! `raftsman job retry`

use api::kind::Kind;
use api::meta::Object;
use api::{cron_run, retry, time};
use proto::batch_v1::{CronJob, Job, JobSpec};

use super::{RetryArgs, tries};
use crate::command::connection::Session;
use crate::failure::Failure;

/// Makes the Jobs that go on where others have failed.
pub async fn run(args: RetryArgs) -> Result<(), Failure> {
    let session = args.target.connection.open()?;
    // The first try may have been deleted. The server finds the latest from any of them.
    let named = tries::all(&session, &args.target.name).await?.remove(0);
    let word = if args.dry_run { "created (dry run)" } else { "created" };
    for job in session.client.retry_job(&session.namespace, named.name(), args.dry_run).await? {
        println!("job.batch/{} {word}", job.name());
        if let Some(warning) = template_warning(&session, &job).await {
            eprintln!("Warning: {warning}");
        }
    }
    Ok(())
}

/// A retry continues its Job, so it keeps that Job's spec when the CronJob has changed since.
async fn template_warning(session: &Session, job: &Job) -> Option<String> {
    let owner = job.controller().filter(|owner| owner.kind == "CronJob")?;
    let cron_job: CronJob = session.client.get(&session.namespace, &owner.name).await.ok()?;
    if comparable(cron_run::by_hand(&cron_job, String::new())) == comparable(job.clone()) {
        return None;
    }
    let (name, first, cron) = (job.name(), retry::known_as(job), cron_job.name());
    let start = match cron_run::time_of(&cron_job, first).and(cron_run::scheduled_time(job)).map(time::rfc3339) {
        Some(at) => format!("raftsman cron backfill {cron} --from {at} --to {at}"),
        None => format!("raftsman cron run {cron}"),
    };
    Some(format!(
        "job.batch/{name} runs the template of its first try, and the CronJob {cron} has another template now. To run that \
         one: `raftsman job cancel {first}`, then `{start}`"
    ))
}

/// The spec without what differs from run to run.
fn comparable(mut job: Job) -> JobSpec {
    job.set_defaults();
    let mut spec = JobSpec { selector: None, suspend: None, depends_on: Vec::new(), ..job.spec.unwrap_or_default() };
    spec.template.get_or_insert_default().metadata.get_or_insert_default().labels.clear();
    spec
}

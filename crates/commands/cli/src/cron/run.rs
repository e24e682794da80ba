//! `raftsman cron run`

use api::meta::Object;
use api::{cron_run, cron_slot, job_changes, order};
use clap::Args;
use exit_code::Failure;
use proto::batch_v1::{CronJob, Job};
use proto::raftsman_v1::{CronJobRunRequest, JobChanges};

use super::chain;
use crate::job::{Attachment, attach};
use crate::name;
use crate::report::{ActionArgs, Report};
use crate::select::Target;
use crate::workload::changes::ChangesArgs;
use crate::workload::{delivery, python};

#[derive(Debug, Args)]
pub struct RunArgs {
    #[command(flatten)]
    action: ActionArgs<CronJob>,
    /// Name of the Job; requires a single CronJob [default: the CronJob's name with a random suffix]
    #[arg(long = "name", value_name = "JOB", value_parser = name::job)]
    job: Option<String>,
    /// Stream the logs and exit with the command's exit code; requires a single CronJob
    #[arg(short, long, conflicts_with_all = ["output", "dry_run"])]
    follow: bool,
    /// Arguments to append to the command; requires a single CronJob
    #[arg(last = true, value_name = "ARGS")]
    arguments: Vec<String>,
    #[command(flatten)]
    changes: ChangesArgs,
}

pub async fn run(mut args: RunArgs) -> Result<(), Failure> {
    if args.action.selection.is_absent() {
        // `cron run -- NAME`, as scripts write it.
        let names: Result<_, _> = args.arguments.drain(..).map(|word| name::parse::<CronJob>(&word)).collect();
        args.action.selection.filter.names = names.map_err(|error| Failure::Usage(error.to_string()))?;
    }
    let has_arguments = !args.arguments.is_empty();
    for (is_given, what) in [(args.job.is_some(), "--name"), (args.follow, "--follow"), (has_arguments, "`-- ARGS`")] {
        if is_given && !args.action.selection.is_single_name() {
            return Err(Failure::Usage(format!("{what} requires exactly one CronJob, given by name")));
        }
    }
    let changes = JobChanges { args: std::mem::take(&mut args.arguments), ..args.changes.changes() };
    let (targets, report) = args.action.start::<Job>().await?;
    // A run looks for its dependency's run as soon as it is created.
    let ordered = order::upstream_first(chain::read_all(&targets).await?);
    let targets: Vec<_> = ordered.into_iter().map(|cron_job| Target::listed(&targets[0].session, cron_job)).collect();
    if args.follow {
        let (job, warnings) = create(&targets[0], args.job.as_deref(), &changes, false).await?;
        eprintln!("{}", report.describe(&job, "created"));
        delivery::warn(&warnings);
        return attach(&targets[0].session, &args.action.selection.filter.connection, &job, Attachment::default())
            .await;
    }
    if targets.len() > 1 && !job_changes::is_empty(&changes) {
        for target in &targets {
            create(target, None, &changes, true).await?;
        }
    }
    report.each(&targets, async |target, report| start(target, args.job.as_deref(), &changes, report).await).await
}

/// Returns the Job and the server's warnings.
async fn create(
    target: &Target<CronJob>,
    name: Option<&str>,
    changes: &JobChanges,
    dry_run: bool,
) -> Result<(Job, Vec<String>), Failure> {
    let (client, cron_job) = (&target.session.client, target.get().await?);
    if job_changes::is_empty(changes) {
        let job = name.map_or_else(|| cron_run::unnamed(&cron_job), |name| cron_run::by_hand(&cron_job, name.into()));
        return Ok(client.create_with_warnings(job, dry_run).await?);
    }
    let spec = cron_job.spec.as_ref().and_then(|spec| spec.job_template.as_ref()?.spec.as_ref());
    python::check_variables(spec, changes.env.keys())?;
    let request = CronJobRunRequest {
        namespace: cron_job.namespace().to_owned(),
        name: cron_job.name().to_owned(),
        dry_run: Vec::from_iter(dry_run.then(|| "All".to_owned())),
        uid: cron_job.uid().to_owned(),
        changes: Some(changes.clone()),
        job_name: name.unwrap_or_default().to_owned(),
    };
    Ok(client.run_cron_job(request).await?)
}

async fn start(
    target: &Target<CronJob>,
    name: Option<&str>,
    changes: &JobChanges,
    report: &mut Report<Job>,
) -> Result<(), Failure> {
    let cron_job = target.get().await?;
    let (created, warnings) = create(target, name, changes, report.is_dry_run).await?;
    report.done(created, "created");
    delivery::warn(&warnings);
    let active = cron_job.status.as_ref().map_or(0, |status| status.active.len());
    if let Some(limit) = cron_job.spec.as_ref().and_then(cron_slot::limit).filter(|limit| active >= *limit) {
        eprintln!("The Job is queued: CronJob {} has reached its concurrency limit of {limit}.", cron_job.name());
    }
    Ok(())
}

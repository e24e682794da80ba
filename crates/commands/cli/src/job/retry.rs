//! `raftsman job retry`

use std::collections::HashSet;

use api::advice::Command;
use api::job_state::JobState;
use api::kind::Kind;
use api::meta::Object;
use api::{cron_run, job_changes, job_record, retry, time};
use clap::Args;
use exit_code::Failure;
use proto::batch_v1::{CronJob, Job, JobSpec};
use proto::raftsman_v1::JobRetryWithRequest;

use super::{history, tries};
use crate::connection::Session;
use crate::failures::Failures;
use crate::report::{ActionArgs, Report};
use crate::select::{self, Target};
use crate::workload::changes::{self, ChangesArgs};
use crate::workload::delivery;

#[derive(Debug, Args)]
pub struct RetryArgs {
    #[command(flatten)]
    action: ActionArgs<Job>,
    /// Of several Jobs that had this name, retry the one with this UID (see `job history -o wide`)
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    uid: Option<String>,
    /// Repeat the Job from the start, even if it has succeeded, and all Jobs that follow it
    #[arg(long)]
    rerun: bool,
    #[command(flatten)]
    changes: ChangesArgs,
}

/// Creates the Jobs that continue where others have failed.
pub async fn run(args: RetryArgs) -> Result<(), Failure> {
    for (is_given, flag) in [(args.uid.is_some(), "--uid"), (args.rerun, "--rerun")] {
        if is_given && !args.action.selection.is_single_name() {
            return Err(Failure::Usage(format!("{flag} needs exactly one Job name")));
        }
    }
    let mut targets = super::retired::targets(&args.action.selection).await?;
    let selected = targets.len();
    tries::drop_superseded(&mut targets);
    targets.retain(|target| target.listed.as_ref().is_none_or(|job| JobState::of(job) == JobState::Failed));
    if targets.is_empty() {
        eprintln!("{}", if selected == 0 { "No Jobs found." } else { "None of the selected Jobs has failed." });
    }
    let mut report = args.action.change.report(&args.action.selection).always_list();
    let request = JobRetryWithRequest {
        dry_run: Vec::from_iter(report.is_dry_run.then(|| "All".to_owned())),
        uid: args.uid.unwrap_or_default(),
        changes: Some(args.changes.changes()).filter(|changes| !job_changes::is_empty(changes)),
        rerun: args.rerun,
        ..JobRetryWithRequest::default()
    };
    let end = retry_all(&targets, &request, &mut report).await;
    report.finish(end)
}

/// A retry includes the dependents that failed with a Job, and the server rejects those on their own. So a rejection is
/// an error only if no other retry of this command has included the Job.
async fn retry_all(
    targets: &[Target<Job>],
    request: &JobRetryWithRequest,
    report: &mut Report<Job>,
) -> Result<(), Failure> {
    let (mut retried, mut rejected, mut included) = (HashSet::new(), Vec::new(), Vec::new());
    for (session, failed) in find_all(targets, &request.uid).await? {
        let identity = tries::identity(&failed);
        if retried.contains(&identity) {
            included.push(identity.1);
            continue;
        }
        let (namespace, name) = (session.namespace.clone(), failed.name().to_owned());
        let result = session.client.retry_job_with(JobRetryWithRequest { namespace, name, ..request.clone() }).await;
        let (created, warnings) = match result {
            Err(error) if error.is_conflict() => {
                rejected.push((identity, error));
                continue;
            }
            result => report.failures.check(result.map_err(changes::failure))?.unwrap_or_default(),
        };
        for job in created {
            if retried.insert(tries::identity(&job)) {
                let warning = template_warning(session, &job).await;
                report.done(job, "created");
                delivery::warn(warning.as_slice());
            }
        }
        delivery::warn(&warnings);
    }
    for (identity, error) in rejected {
        if retried.contains(&identity) {
            included.push(identity.1);
        } else {
            report.failures.check(Err::<(), _>(error))?;
        }
    }
    for name in included.iter().filter(|_| request.changes.is_some()) {
        eprintln!("Warning: {name} was retried as a dependent, without the changes");
    }
    Ok(())
}

async fn find_all<'a>(targets: &'a [Target<Job>], uid: &str) -> Result<Vec<(&'a Session, Job)>, Failure> {
    let (mut jobs, mut failures) = (Vec::new(), Failures::default());
    for Target { session, name, listed } in targets {
        let found = match listed {
            Some(job) => Ok(job.clone()),
            None => find(session, name, uid).await,
        };
        jobs.extend(failures.check(found)?.map(|job| (session, job)));
    }
    failures.all_or_nothing(jobs, "No Job was retried.")
}

/// A live or recorded attempt of the named Job. The server finds the latest from any of them.
async fn find(session: &Session, name: &str, uid: &str) -> Result<Job, Failure> {
    let live = match tries::all(session, name).await {
        Ok(all) => all.into_iter().find(|job| uid.is_empty() || job.uid() == uid),
        Err(error) if error.is_not_found() => None,
        Err(error) => return Err(error.into()),
    };
    if let Some(job) = live {
        return Ok(job);
    }
    let record = match session.client.job_record(&session.namespace, name, uid).await {
        Err(error) if error.is_unimplemented() && uid.is_empty() => return Err(select::not_found::<Job>(name)),
        Err(error) if error.is_not_found() && !uid.is_empty() => {
            let history = Command::on("raftsman job history", name, &session.namespace).words("-o wide");
            return Err(Failure::from(error).and(&format!("{history} lists its UIDs")));
        }
        record => record.map_err(history::failure)?,
    };
    // Newer servers say this themselves. Only they set the verdict.
    if record.verdict.is_none() && job_record::loses_progress(&record) && record.result != job_record::COMPLETE {
        eprintln!("Warning: the record of Job {name} was cut, so its retry repeats some work that had succeeded");
    }
    Ok(record.job.unwrap_or_default())
}

/// A retry continues its Job, so it keeps that Job's spec when the CronJob has changed since.
async fn template_warning(session: &Session, job: &Job) -> Option<String> {
    let is_unchanged = job.status.as_ref().is_none_or(|status| status.changes.is_empty());
    let owner = job.controller().filter(|owner| owner.kind == "CronJob" && is_unchanged)?;
    let cron_job: CronJob = session.client.get(&session.namespace, &owner.name).await.ok()?;
    if comparable(cron_run::by_hand(&cron_job, String::new())) == comparable(job.clone()) {
        return None;
    }
    let (name, first, cron) = (job.name(), retry::known_as(job), cron_job.name());
    let start = match cron_run::time_of(&cron_job, first).and(cron_run::scheduled_time(job)).map(time::rfc3339) {
        Some(at) => Command::backfill(cron, job.namespace(), &at, &at),
        None => Command::on("raftsman cron run", cron, job.namespace()),
    };
    let cancel = Command::on("raftsman job cancel", first, job.namespace());
    Some(format!(
        "job.batch/{name} uses the template of its first attempt, but the template of CronJob {cron} has changed. To use \
         the new one, run {cancel}, then {start}"
    ))
}

/// The spec without what differs from run to run.
fn comparable(mut job: Job) -> JobSpec {
    job.set_defaults();
    let mut spec = JobSpec { selector: None, suspend: None, depends_on: Vec::new(), ..job.spec.unwrap_or_default() };
    spec.template.get_or_insert_default().metadata.get_or_insert_default().labels.clear();
    spec
}

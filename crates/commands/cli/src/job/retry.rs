//! `raftsman job retry`

use std::collections::HashSet;

use api::advice::Command;
use api::indexes::Indexes;
use api::meta::Object;
use api::repair::{accept, tasks};
use api::{job_changes, job_record, retry};
use clap::Args;
use exit_code::Failure;
use proto::batch_v1::Job;
use proto::raftsman_v1::{JobChanges, JobRetryWithRequest, RetryPlan};

use super::tries;
use crate::connection::Session;
use crate::failures::Failures;
use crate::files::replace::ReplaceArgs;
use crate::files::rows;
use crate::report::{ActionArgs, Report};
use crate::select::Target;
use crate::workload::changes::ChangesArgs;
use crate::workload::sweep::CorrectionArgs;
use crate::workload::{delivery, plan, python};

/// The API's limit for `also_change`.
const NAMES_MAX: usize = 1000;

#[derive(Debug, Args)]
pub struct RetryArgs {
    #[command(flatten)]
    action: ActionArgs<Job>,
    /// Of several Jobs that had this name, retry the one with this UID (see `job history -o wide`)
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    uid: Option<String>,
    /// Repeat the Job and all Jobs that follow it, even if it has succeeded. It runs from the start
    #[arg(long)]
    rerun: bool,
    /// Give this run of a CronJob the current template. The runs that follow it get those of their own CronJobs
    #[arg(long)]
    latest: bool,
    /// The checkpoint to continue from [default: latest]
    #[arg(long, value_name = "WHICH", value_parser = ["latest", "previous", "none"])]
    from_checkpoint: Option<String>,
    /// Run no Pod on this node. Repeatable
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    avoid_node: Vec<String>,
    /// Submit the retry to this queue [default: the Job's]
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    queue: Option<String>,
    /// Count the failed Job as succeeded without running it, because you have done its work by hand, and run its dependents.
    /// The history shows your name and REASON
    #[arg(long, value_name = "REASON", value_parser = reason)]
    accept: Option<String>,
    /// Retry even if a Service selects the Job by its name, and so will not reach the Pods of the retry
    #[arg(long)]
    force: bool,
    /// Run these tasks again even if they have succeeded, such as 3 or 0-9,20, and what follows them
    #[arg(long, value_name = "INDEXES", value_delimiter = ',', value_parser = indexes, help_heading = "Single tasks")]
    index: Vec<Indexes>,
    /// Give up these tasks. The Job, and sweeps that are chained to it by index, complete without them
    #[arg(long, value_name = "INDEXES", value_delimiter = ',', value_parser = indexes, help_heading = "Single tasks")]
    skip_index: Vec<Indexes>,
    #[command(flatten)]
    rows: CorrectionArgs,
    #[command(flatten)]
    files: ReplaceArgs,
    #[command(flatten)]
    changes: ChangesArgs,
}

fn reason(text: &str) -> Result<String, accept::InvalidReason> {
    accept::validate(text).map(|()| text.to_owned())
}

fn indexes(text: &str) -> Result<Indexes, &'static str> {
    tasks::parse(text.trim()).ok().filter(|indexes| !indexes.is_empty()).ok_or("expected indexes such as 3 or 0-9,20")
}

fn listed(parts: &[Indexes]) -> String {
    parts.iter().fold(Indexes::default(), |all, more| all.union(more)).to_string()
}

/// Creates the Jobs that continue where others have failed.
pub async fn run(args: RetryArgs) -> Result<(), Failure> {
    let for_one_job = [
        (args.uid.is_some(), "--uid"),
        (args.rerun, "--rerun"),
        (args.accept.is_some(), "--accept"),
        (!args.index.is_empty(), "--index"),
        (!args.skip_index.is_empty(), "--skip-index"),
        (!args.rows.is_empty(), "a corrected table"),
    ];
    for (is_given, flag) in for_one_job {
        if is_given && !args.action.selection.is_single_name() {
            return Err(Failure::Usage(format!("{flag} needs exactly one Job name")));
        }
    }
    let mut targets = super::retired::targets(&args.action.selection).await?;
    let selected = targets.len();
    tries::drop_superseded(&mut targets);
    targets.retain(|target| target.listed.as_ref().is_none_or(api::verdict::has_failed));
    if targets.is_empty() {
        eprintln!("{}", if selected == 0 { "No Jobs found." } else { "None of the selected Jobs has failed." });
    }
    skip_reused_names(&mut targets);
    if let Some(target) = targets.first() {
        target.session.client.require_baseline().await?;
    }
    let mut report = args.action.change.report(&args.action.selection).always_list();
    let changes =
        JobChanges { avoid_nodes: args.avoid_node, queue: args.queue.unwrap_or_default(), ..args.changes.changes() };
    let mut request = JobRetryWithRequest {
        dry_run: Vec::from_iter(report.is_dry_run.then(|| "All".to_owned())),
        uid: args.uid.unwrap_or_default(),
        changes: Some(changes).filter(|changes| !job_changes::is_empty(changes)),
        rerun: args.rerun,
        latest: args.latest,
        from_checkpoint: args.from_checkpoint.unwrap_or_default(),
        indexes: listed(&args.index),
        skip_indexes: listed(&args.skip_index),
        accept_reason: args.accept.unwrap_or_default(),
        force: args.force,
        ..JobRetryWithRequest::default()
    };
    if let Some(Target { session, name, .. }) = targets.first().filter(|_| !args.rows.is_empty()) {
        let latest = latest_attempt(session, name, &request.uid).await?;
        let correction = rows::correction(session, &latest, &args.rows, report.is_dry_run).await?;
        // Correcting a row that was given up runs its task after all.
        let skipped = Indexes::known(latest.status.as_ref().map_or("", |status| &status.skipped_indexes), i32::MAX);
        if !request.rerun {
            let revived = Indexes::known(&correction.indexes, i32::MAX).common(&skipped);
            request.indexes = listed(&[&args.index[..], &[revived]].concat());
        }
        request.table = Some(correction);
    }
    let end = retry_all(&targets, &request, &args.files, &mut report).await;
    report.finish(end)
}

/// A selector must not give a name back to an earlier Job, because dependents of the newer one would start on its result.
fn skip_reused_names(targets: &mut Vec<Target<Job>>) {
    targets.retain(|target| {
        let Some(job) = target.listed.as_ref().filter(|job| retry::is_name_reused(job)) else { return true };
        let name = job.name();
        let first = retry::known_as(job);
        let command = Command::on("raftsman job retry", name, job.namespace());
        eprintln!("Warning: skipped {name}, because a newer Job has used the name {first}; to retry it, run {command}");
        false
    });
}

/// A retry includes the dependents that failed with a Job, and the server rejects those on their own. So a rejection is
/// an error only if no other retry of this command has included the Job.
async fn retry_all(
    targets: &[Target<Job>],
    request: &JobRetryWithRequest,
    files: &ReplaceArgs,
    report: &mut Report<Job>,
) -> Result<(), Failure> {
    let (mut retried, mut rejected, mut included) = (HashSet::new(), Vec::new(), Vec::new());
    let mut all = find_all(targets, &request.uid).await?;
    for (_, job) in &all {
        python::check_variables(job.spec.as_ref(), request.changes.iter().flat_map(|changes| changes.env.keys()))?;
    }
    if !files.is_empty() {
        // Nothing is uploaded for a Job that the retry of its dependency includes.
        all.sort_by_key(|(_, job)| retry::roots::is_blocked(job));
    }
    let is_changed = request.changes.is_some() || !files.is_empty() || !request.from_checkpoint.is_empty();
    for (position, (session, failed)) in all.iter().enumerate() {
        let identity = tries::identity(failed);
        if retried.contains(&identity) {
            included.extend(retry::roots::is_blocked(failed).then_some(identity.1));
            continue;
        }
        let (namespace, name) = (session.namespace.clone(), failed.name().to_owned());
        let later = all[position + 1..].iter().filter(|(other, _)| is_changed && other.namespace == namespace);
        let also_change = later.take(NAMES_MAX).map(|(_, job)| retry::known_as(job).to_owned()).collect();
        let own = JobRetryWithRequest { namespace, name, also_change, ..request.clone() };
        let Some(own) = report.failures.check(with_uploads(session, failed, files, own).await)? else { continue };
        let RetryPlan { runs, jobs: created, warnings } = match send(session, own).await {
            Err(error) if error.is_conflict() => {
                rejected.push((identity, error));
                continue;
            }
            result => report.failures.check(result)?.unwrap_or_default(),
        };
        let is_uploaded = |job: &&Job| job_record::cron_job(job).is_none() && !job_changes::uploads(job).is_empty();
        if let Some(job) =
            created.first().filter(is_uploaded).filter(|_| files.is_empty() && request.accept_reason.is_empty())
        {
            eprintln!("raftsman: {} runs the old uploaded files; local edits need --upload", job.name());
        }
        plan::print(&runs);
        for job in created {
            if retried.insert(tries::identity(&job)) {
                report.done(job, "created");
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

/// Only a dry run returns the planned runs.
async fn send(session: &Session, request: JobRetryWithRequest) -> Result<RetryPlan, client::Error> {
    if !request.dry_run.is_empty() {
        return session.client.plan_retry(request).await;
    }
    let (jobs, warnings) = session.client.retry_job_with(request).await?;
    Ok(RetryPlan { runs: Vec::new(), jobs, warnings })
}

/// The attempt from which the retry continues, with its template.
async fn latest_attempt(session: &Session, name: &str, uid: &str) -> Result<Job, Failure> {
    let found = find(session, name, uid).await?;
    let first = retry::known_as(&found);
    match tries::latest(session, first).await {
        Err(error) if error.is_not_found() => Ok(tries::latest_record(session, first).await?.job.unwrap_or(found)),
        latest => Ok(latest?),
    }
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
        Err(error) if error.is_not_found() && !uid.is_empty() => {
            let history = Command::on("raftsman job history", name, &session.namespace).words("-o wide");
            return Err(Failure::from(error).and(&format!("{history} lists its UIDs")));
        }
        record => record?,
    };
    Ok(record.job.unwrap_or_default())
}

/// The request with the uploads for this Job. A dry run computes their digests, and stores nothing.
async fn with_uploads(
    session: &Session,
    found: &Job,
    files: &ReplaceArgs,
    mut request: JobRetryWithRequest,
) -> Result<JobRetryWithRequest, Failure> {
    if files.is_empty() {
        return Ok(request);
    }
    // The preview has the spec of the latest attempt or template, and fails before a long upload.
    let preview = JobRetryWithRequest { dry_run: vec!["All".to_owned()], ..request.clone() };
    let job = match send(session, preview).await {
        Ok(plan) => plan.jobs.into_iter().next().unwrap_or_default(),
        // The old upload may have expired.
        Err(error) if error.is_unauthorized() => {
            let live = tries::all(session, retry::known_as(found)).await.ok().and_then(|mut all| all.pop());
            live.unwrap_or_else(|| found.clone())
        }
        Err(error) => return Err(error.into()),
    };
    let first = find(session, retry::known_as(found), "").await.ok();
    let uploads = files.send(session, &job, first.as_ref().unwrap_or(found), !request.dry_run.is_empty()).await?;
    request.changes.get_or_insert_default().uploads = uploads;
    Ok(request)
}

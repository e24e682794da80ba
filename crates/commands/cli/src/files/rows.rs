//! Compares the tables of sweeps, which the server knows only by their digests.

use std::collections::BTreeSet;

use api::dependency::{self, INDEX_COMPLETE};
use api::meta::Object;
use api::parameters::{self, Row};
use api::repair::{rows, tasks};
use api::runs::{self, Run};
use api::{cron_run, job_record, retry};
use client::ListOptions;
use exit_code::Failure;
use proto::batch_v1::{CronJob, Job};
use proto::raftsman_v1::TableCorrection;
use serde_json::Value;

use super::parameters::{Error, Table, find_job, task};
use super::upload::Target;
use super::{flags, remote};
use crate::connection::Session;
use crate::workload::delivery::report;
use crate::workload::sweep::{CorrectionArgs, Sweep};

/// The corrected rows that are printed.
const SHOWN_MAX: usize = 10;

/// Empty if the Job is no sweep.
async fn read(session: &Session, job: &Job) -> Result<Vec<Row>, Error> {
    let mut all = Vec::new();
    if let Some(mut table) = Table::of(session, job) {
        for index in 0..tasks::count(job).unwrap_or_default() {
            all.push(table.read(index).await?);
        }
    }
    Ok(all)
}

/// Compares the flags with the table of `job`, which is a latest attempt, and uploads the new table unless this is a dry run.
pub async fn correction(
    session: &Session,
    job: &Job,
    args: &CorrectionArgs,
    is_dry_run: bool,
) -> Result<TableCorrection, Failure> {
    let name = retry::known_as(job);
    let refuse = |why: &dyn std::fmt::Display| Failure::Failed(format!("cannot correct the rows of Job {name}: {why}"));
    let previous_digest = rows::table(job).ok_or_else(|| refuse(&rows::Error::NoTable))?.to_owned();
    // A reference to a column confirms the file's header.
    let template = job.spec.as_ref().and_then(|spec| spec.template.as_ref());
    let columns = template.map(parameters::columns).unwrap_or_default();
    let sweep = Sweep::read(&args.0, &Vec::from_iter(columns.iter().map(|column| format!("${column}"))), false)?;
    let old = read(session, job).await.map_err(|error| refuse(&error))?;
    let new: Vec<Row> = sweep.rows().collect();
    let indexes = rows::compare(&old, &new).map_err(|error| refuse(&error))?;
    if indexes.is_empty() {
        return Err(refuse(&"no row differs from its table; edit the rows, or leave out the --each flags"));
    }
    for other in chained_to(session, job).await?.iter().filter(|other| rows::table(other) != Some(&previous_digest)) {
        let others = read(session, other).await.map_err(|error| refuse(&error))?;
        if let Some(problem) = mismatch(&new, &others, retry::known_as(other)) {
            return Err(refuse(&problem));
        }
    }
    for index in indexes.iter().take(SHOWN_MAX) {
        let at = index.cast_unsigned() as usize;
        report("raftsman", &format!("{} becomes {}", task(index, Some(&old[at])), parameters::describe(&new[at])));
    }
    let transfer = &remote::connect(session).await?;
    let target = (!is_dry_run).then_some(Target { transfer, namespace: &session.namespace });
    let digest = flags::upload_table(sweep.encode()?, target).await?;
    Ok(TableCorrection { digest, previous_digest, indexes: indexes.to_string() })
}

/// Checks that a new Job or CronJob, given as its manifest, has its rows at the same indexes as the sweeps that `IndexComplete`
/// chains it to. The CronJobs of a pipeline are updated one after the other, so a CronJob is accepted, and its template lists the
/// tables that it must not be paired with.
pub(super) async fn check_chain(session: &Session, manifest: &mut Value, sweep: &Sweep) -> Result<(), Failure> {
    if sweep.size().is_none() {
        return Ok(());
    }
    let text = manifest.to_string();
    if let Some(cron_job) =
        proto::json::decode::<CronJob>(text.as_bytes()).ok().filter(|_| manifest["kind"] == "CronJob")
    {
        let conflicts = conflicting_tables(session, &cron_job.value, sweep).await;
        if !conflicts.is_empty() {
            let annotations = &mut manifest["spec"]["jobTemplate"]["metadata"]["annotations"];
            annotations[rows::CONFLICTING_TABLES] = Vec::from_iter(conflicts).join(",").into();
        }
        return Ok(());
    }
    let dependencies = proto::json::decode::<Job>(text.as_bytes()).map(|decoded| dependency::of(&decoded.value));
    for on in dependencies.unwrap_or_default().iter().filter(|on| on.condition == INDEX_COMPLETE) {
        let upstream = match on.cron_job.as_str() {
            "" => latest_attempt(session, &on.name).await,
            name => session.client.get(&session.namespace, name).await.ok().as_ref().map(cron_run::unnamed),
        };
        if let Some(upstream) = upstream
            && let Some(problem) = compare(session, sweep, &upstream, dependency::output_name(on)).await
        {
            return Err(Failure::Usage(problem));
        }
    }
    Ok(())
}

/// The digests of the tables that have other rows than `sweep`, among those that the next runs of `own` can be paired with.
async fn conflicting_tables(session: &Session, own: &CronJob, sweep: &Sweep) -> BTreeSet<String> {
    let follows = |dependent: &CronJob, upstream: &CronJob| {
        let dependencies = dependency::of_template(dependent);
        dependencies.iter().any(|on| on.cron_job == upstream.name() && on.condition == INDEX_COMPLETE)
    };
    let all = ListOptions::namespace(&session.namespace);
    let cron_jobs = session.client.list::<CronJob>(all.clone()).await.map(|list| list.items).unwrap_or_default();
    let mut conflicts = BTreeSet::new();
    for other in cron_jobs.iter().filter(|other| follows(own, other) || follows(other, own)) {
        let next_run = cron_run::unnamed(other);
        if let Some(problem) = compare(session, sweep, &next_run, other.name()).await {
            report("Warning", &format!("{problem}. Until then, the runs of the later step fail"));
            conflicts.extend(rows::table(&next_run).map(str::to_owned));
        }
        if !follows(own, other) {
            continue;
        }
        // The next run may read one that is older than the other CronJob's template.
        let jobs = session.client.list::<Job>(all.clone()).await.map(|list| list.items).unwrap_or_default();
        let runs = runs::group(jobs.iter().filter(|job| job_record::cron_job(job) == Some(other.name())));
        let latest = runs.iter().map(Run::latest).rfind(|job| cron_run::time_in(retry::known_as(job)).is_some());
        if let Some(latest) = latest.filter(|latest| rows::table(latest) != rows::table(&next_run))
            && compare(session, sweep, latest, other.name()).await.is_some()
        {
            conflicts.extend(rows::table(latest).map(str::to_owned));
        }
    }
    conflicts
}

/// Describes the first pair of different rows in `sweep` and the Job `other`, which the user knows as `name`.
async fn compare(session: &Session, sweep: &Sweep, other: &Job, name: &str) -> Option<String> {
    match read(session, other).await {
        Ok(others) => mismatch(&Vec::from_iter(sweep.rows()), &others, name),
        Err(error) => {
            report("Warning", &format!("cannot check that {name} has the same rows: {error}"));
            None
        }
    }
}

/// Describes the first pair of different rows. `others` are those of the sweep `name`.
fn mismatch(own: &[Row], others: &[Row], name: &str) -> Option<String> {
    let at = rows::first_mismatch(others, own).or_else(|| rows::first_mismatch(own, others))?;
    Some(format!(
        "IndexComplete pairs tasks by index, but index {at} is {} here and {} in {name}; give both the same rows in the same order",
        parameters::describe(&own[at]),
        parameters::describe(&others[at]),
    ))
}

/// The existing Jobs that `job` follows index by index, or that follow it so.
async fn chained_to(session: &Session, job: &Job) -> Result<Vec<Job>, client::Error> {
    let follows = |dependent: &Job, upstream: &Job| {
        dependency::of(dependent)
            .iter()
            .any(|on| on.condition == INDEX_COMPLETE && on.name == retry::known_as(upstream))
    };
    let all = session.client.list::<Job>(ListOptions::namespace(&session.namespace)).await?.items;
    Ok(retry::by_name(&all).into_values().filter(|other| follows(other, job) || follows(job, other)).cloned().collect())
}

/// `None` also if it cannot be read. The dependency may not exist yet.
async fn latest_attempt(session: &Session, name: &str) -> Option<Job> {
    let mut live = crate::runs::retries(session, name).await.ok()?;
    live.extend(session.client.get::<Job>(&session.namespace, name).await.ok());
    let latest = runs::named(live, name).map(|run| run.latest().clone());
    match latest {
        None if session.client.job_record(&session.namespace, name, "").await.ok()?.retired => {
            find_job(session, name, "").await.ok()
        }
        latest => latest,
    }
}

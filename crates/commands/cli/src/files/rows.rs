//! Compares the tables of sweeps, which the server knows only by their digests.

use api::dependency::{self, INDEX_COMPLETE};
use api::meta::Object;
use api::parameters::{self, Row};
use api::repair::{rows, tasks};
use api::{cron_run, retry};
use client::ListOptions;
use exit_code::Failure;
use proto::batch_v1::{CronJob, Job};
use proto::raftsman_v1::TableCorrection;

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
/// chains it to. A CronJob only gets a warning, because those of a pipeline are updated one after the other.
pub(super) async fn check_chain(session: &Session, manifest: &serde_json::Value, sweep: &Sweep) -> Result<(), Failure> {
    if sweep.size().is_none() {
        return Ok(());
    }
    let text = manifest.to_string();
    let is_cron_job = manifest["kind"] == "CronJob";
    let own_name = manifest["metadata"]["name"].as_str().unwrap_or_default();
    let dependencies = match is_cron_job {
        true => proto::json::decode::<CronJob>(text.as_bytes()).map(|decoded| dependency::of_template(&decoded.value)),
        false => proto::json::decode::<Job>(text.as_bytes()).map(|decoded| dependency::of(&decoded.value)),
    };
    let mut chained = Vec::new();
    for on in dependencies.unwrap_or_default().iter().filter(|on| on.condition == INDEX_COMPLETE) {
        let upstream = match on.cron_job.as_str() {
            "" => latest_attempt(session, &on.name).await,
            name => {
                session.client.get(&session.namespace, name).await.ok().map(|cron_job| cron_run::unnamed(&cron_job))
            }
        };
        chained.extend(upstream.map(|job| (dependency::output_name(on).to_owned(), job)));
    }
    if is_cron_job {
        let all = session.client.list::<CronJob>(ListOptions::namespace(&session.namespace)).await;
        let follows = |other: &CronJob| {
            dependency::of_template(other).iter().any(|on| on.cron_job == own_name && on.condition == INDEX_COMPLETE)
        };
        let dependents = all.into_iter().flat_map(|list| list.items).filter(follows);
        chained.extend(dependents.map(|other| (other.name().to_owned(), cron_run::unnamed(&other))));
    }
    for (name, job) in chained {
        let others = match read(session, &job).await {
            Ok(others) => others,
            Err(error) => {
                report("Warning", &format!("cannot check that {name} has the same rows: {error}"));
                continue;
            }
        };
        let Some(problem) = mismatch(&Vec::from_iter(sweep.rows()), &others, &name) else { continue };
        if !is_cron_job {
            return Err(Failure::Usage(problem));
        }
        report("Warning", &format!("{problem} before their next run"));
    }
    Ok(())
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
    let options =
        ListOptions { field_selector: format!("status.retryOf={name}"), ..ListOptions::namespace(&session.namespace) };
    let retries = session.client.list::<Job>(options).await.ok()?.items;
    let first = session.client.get::<Job>(&session.namespace, name).await.ok();
    let latest = retry::latest(first.as_ref(), retries.iter().collect(), None).cloned();
    match latest {
        None if session.client.job_record(&session.namespace, name, "").await.ok()?.retired => {
            find_job(session, name, "").await.ok()
        }
        latest => latest,
    }
}

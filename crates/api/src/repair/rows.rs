//! A sweep's task is its row: rows can be corrected in place, and sweeps that are chained by index keep their pairs.
//!
//! Only clients read tables. The server knows a table by its digest, and its rows by the digest before any correction.

use std::collections::{BTreeMap, HashSet};

use proto::batch_v1::{Job, JobDependency};
use proto::raftsman_v1::TableCorrection;

use super::{Draft, Facts, Refusal, rerun_command, tasks};
use crate::advice::Command;
use crate::dependency::INDEX_COMPLETE;
use crate::indexes::Indexes;
use crate::job_changes::short_digest;
use crate::meta::Object;
use crate::parameters::{self, Row};
use crate::retry::{self, template};
use crate::{cron_run, files, text, upstream};

/// The annotation of a sweep whose rows were corrected: the digest of the table with which it was submitted.
pub(crate) const FIRST_TABLE: &str = "raftsman.io/first-table";
/// The annotation of a sweep with the digests of the tables that have one of its rows at another index, separated by commas.
/// Chained CronJobs are updated one after the other, and this keeps a run in between from pairing them.
pub const CONFLICTING_TABLES: &str = "raftsman.io/conflicting-tables";
/// Bytes of a list of columns in a message.
const COLUMNS_BYTES: usize = 200;

/// Why a table cannot replace that of a sweep.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(
        "the columns are {new}, but the sweep's are {old}; a retry can only correct values. For other columns, submit a new sweep"
    )]
    Columns { old: String, new: String },
    #[error(
        "the table has {new} rows, but the sweep has {old}, and a task's index never changes. To drop a row, keep it \
         and use --skip-index. To add rows, submit them as a new sweep"
    )]
    Size { old: usize, new: usize },
    #[error("the row of index {0} was at another index before, and a task's index never changes; restore the order")]
    Moved(usize),
    #[error("it is not a sweep, so it has no table to correct")]
    NoTable,
    #[error("the table was compared with another one than the Job's; try again")]
    Stale,
    #[error("invalid table: expected a digest, and the indexes whose rows differ")]
    Invalid,
    #[error(
        "the row of index {0} differs, but that task has succeeded; restore the row, or add --index {0} to run it again"
    )]
    Succeeded(i32),
    #[error(transparent)]
    Indexes(#[from] tasks::Error),
}

/// The digest of a sweep's table.
pub fn table(job: &Job) -> Option<&str> {
    parameters::upload(job.spec.as_ref()?.template.as_ref()?.spec.as_ref()?)
}

/// Identifies the tasks of a sweep. A correction does not change it.
fn identity(job: &Job) -> Option<&str> {
    table(job).map(|table| job.annotation(FIRST_TABLE).unwrap_or(table))
}

/// Whether one of two sweeps lists the table of the other in [`CONFLICTING_TABLES`].
pub fn are_in_conflict(one: &Job, other: &Job) -> bool {
    let lists = |job: &Job, listed: &Job| {
        let mut digests = job.annotation(CONFLICTING_TABLES).into_iter().flat_map(|list| list.split(','));
        digests.any(|digest| Some(digest) == table(listed))
    };
    table(one) != table(other) && (lists(one, other) || lists(other, one))
}

fn by_column(row: &Row) -> BTreeMap<&str, &str> {
    row.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
}

/// The indexes whose rows differ.
///
/// # Errors
/// If `new` is more than a correction of `old`.
pub fn compare(old: &[Row], new: &[Row]) -> Result<Indexes, Error> {
    let columns = |rows: &[Row]| rows.first().map(|row| Vec::from_iter(by_column(row).into_keys()).join(", "));
    if columns(old) != columns(new) {
        let shown = |rows| text::line(&columns(rows).unwrap_or_default(), COLUMNS_BYTES);
        return Err(Error::Columns { old: shown(old), new: shown(new) });
    }
    if old.len() != new.len() {
        return Err(Error::Size { old: old.len(), new: new.len() });
    }
    let changed: Vec<usize> = (0..old.len()).filter(|at| by_column(&old[*at]) != by_column(&new[*at])).collect();
    // A first column with distinct values names its row.
    let key = old.first().and_then(|row| row.first()).map(|(name, _)| name.as_str());
    let key =
        key.filter(|key| HashSet::<_>::from_iter(old.iter().map(|row| by_column(row).remove(key))).len() == old.len());
    let identify = |row: &Row| {
        let values = by_column(row).into_iter().filter(|(name, _)| key.is_none_or(|key| key == *name));
        Vec::from_iter(values.map(|(_, value)| value.to_owned()))
    };
    let renamed = || changed.iter().filter(|at| identify(&old[**at]) != identify(&new[**at]));
    let replaced: HashSet<_> = renamed().map(|at| identify(&old[*at])).collect();
    if let Some(moved) = renamed().find(|at| replaced.contains(&identify(&new[**at]))) {
        return Err(Error::Moved(*moved));
    }
    Ok(changed.into_iter().filter_map(|at| i32::try_from(at).ok()).collect())
}

/// The first index at which a sweep would read the result of another row of `upstream`. Rows are identified by the columns that
/// both tables have, if `upstream` has those values at all.
pub fn first_mismatch(upstream: &[Row], dependent: &[Row]) -> Option<usize> {
    let other_columns = by_column(dependent.first()?);
    let shared: Vec<&str> =
        by_column(upstream.first()?).into_keys().filter(|name| other_columns.contains_key(name)).collect();
    let key = |row: &Row| {
        let values = by_column(row);
        Vec::from_iter(shared.iter().map(|name| values.get(name).map(|value| (*value).to_owned())))
    };
    let known: HashSet<_> = upstream.iter().map(key).collect();
    upstream.iter().zip(dependent).position(|(read, own)| key(read) != key(own) && known.contains(&key(own)))
}

/// Gives a new attempt a corrected table, and returns the indexes whose rows differ.
///
/// # Errors
/// If the attempt has another table, or keeps the success of one of those rows.
pub fn correct(attempt: &mut Job, correction: &TableCorrection) -> Result<Indexes, Error> {
    let first = identity(attempt).ok_or(Error::NoTable)?.to_owned();
    let indexes = tasks::parse(&correction.indexes)?;
    if !files::is_digest(&correction.digest) || indexes.is_empty() {
        return Err(Error::Invalid);
    }
    if table(attempt) != Some(&correction.previous_digest) {
        return Err(Error::Stale);
    }
    if let Some(index) = indexes.common(&tasks::completed(attempt)).iter().next() {
        return Err(Error::Succeeded(index));
    }
    if !retry::runs_as_one(attempt) {
        tasks::require(attempt, &indexes)?;
    }
    template::remember(attempt);
    tasks::repeat(attempt, &indexes);
    let annotations = &mut attempt.metadata.get_or_insert_default().annotations;
    annotations.insert(FIRST_TABLE.to_owned(), first);
    annotations.remove(CONFLICTING_TABLES);
    let pod = attempt.spec.get_or_insert_default().template.get_or_insert_default().spec.get_or_insert_default();
    let containers = pod.containers.iter_mut().chain(&mut pod.init_containers);
    for container in containers.filter(|container| container.env_upload == correction.previous_digest) {
        container.env_upload.clone_from(&correction.digest);
    }
    let changes = &mut attempt.status.get_or_insert_default().changes;
    changes.retain(|change| !change.starts_with("table="));
    changes.push(format!("table={}", short_digest(&correction.digest)));
    Ok(indexes)
}

/// The UID of the attempt that a sweep has read by index for the dependency `on`.
pub fn read_by<'a>(job: &'a Job, on: &JobDependency) -> Option<&'a str> {
    table(job).filter(|_| on.condition == INDEX_COMPLETE)?;
    upstream::decided_by(upstream::recorded(job, &on.name))
}

/// Two different tables belong together only if they were paired before, or are both in the current templates. Tables that were
/// the same must stay so. `earlier_parent` is the attempt before `parent`, if that is new too.
pub(super) fn check_pair(
    draft: &Draft<'_>,
    on: &JobDependency,
    parent: &Job,
    earlier_parent: Option<&Job>,
    facts: &Facts<'_>,
) -> Result<(), Refusal> {
    let job = draft.job;
    let tables = table(job).zip(table(parent));
    if on.condition != INDEX_COMPLETE || tables.is_none_or(|(own, other)| own == other) {
        return Ok(());
    }
    let has_current_rows = |job: &Job| {
        let next_run = facts.cron_job_of(job).map(cron_run::unnamed);
        next_run.is_some_and(|next_run| [table(job), identity(job)].contains(&table(&next_run)))
    };
    let read = draft.previous.and_then(|previous| facts.read.get(read_by(previous, on)?)).or(earlier_parent);
    let before = draft.previous.and_then(identity).zip(identity(read.unwrap_or(parent)));
    let were_same = identity(job) == identity(parent) || before.is_some_and(|(own, other)| own == other);
    let is_known_pair =
        before == identity(job).zip(identity(parent)) || (has_current_rows(job) && has_current_rows(parent));
    // New columns in both templates make tables differ that were the same.
    let are_both_new = before.is_some_and(|(own, other)| identity(job) != Some(own) && identity(parent) != Some(other));
    if is_known_pair && (!were_same || are_both_new) && !are_in_conflict(job, parent) {
        return Ok(());
    }
    let namespace = job.namespace();
    let advice = if identity(job) == identity(parent) {
        let retry = Command::on("raftsman job retry", &on.name, namespace).words("--index N");
        format!(
            "give both the same corrected table. To correct a row that has succeeded in {}, add it to {retry}",
            on.name
        )
    } else if facts.cron_job_of(parent).is_some() && !has_current_rows(parent) {
        format!("run {}, which also repeats what follows it", rerun_command(on, &on.name, namespace))
    } else if facts.cron_job_of(job).is_some() && !has_current_rows(job) {
        "add --latest, which gives it the current rows".to_owned()
    } else {
        "give both sweeps the same rows".to_owned()
    };
    let cause =
        format!("{} reads {} index by index, and their tables would have different rows", job.name(), parent.name());
    Err(Refusal::new(cause, advice))
}

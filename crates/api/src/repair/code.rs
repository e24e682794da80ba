//! Which code a new attempt runs.
//!
//! | The request | Its attempts run |
//! |---|---|
//! | A plain retry | What the previous attempts ran |
//! | `--latest`, a backfill or its `--rerun` | The current templates of their CronJobs |
//! | `--upload`, or a corrected table | The new files, in all Jobs that were submitted with the same ones |
//!
//! An attempt that has not started, and would run other code than this table says, is replaced.

use proto::batch_v1::{CronJob, Job};

use super::{Draft, rows};
use crate::job_changes::{short_digest, uploads};
use crate::meta::Object;
use crate::retry::{self, Scope, template};
use crate::{cron_run, job_record};

/// The annotation of a Job whose uploads were replaced: the short digests with which it was submitted.
pub(crate) const FIRST_UPLOADS: &str = "raftsman.io/first-uploads";
/// The hexadecimal digits of a version.
const VERSION_DIGITS: usize = 8;
/// Changes that are meant for one run.
const PLACEMENT_CHANGES: [&str; 2] = ["avoid-node", "queue"];

/// Where the code of an attempt comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    Previous,
    Template,
    Upload,
    /// It is accepted, and runs nothing.
    None,
}

impl Source {
    /// The source for the retry of `job`.
    pub fn of_retry(job: &Job, scope: &Scope) -> Source {
        if scope.fix.gives_uploads(job) {
            Source::Upload
        } else if scope.template_for(job).is_some() {
            Source::Template
        } else {
            Source::Previous
        }
    }

    /// Its name in `PlannedRun.code_source`.
    pub fn word(self) -> &'static str {
        match self {
            Source::Previous => "Previous",
            Source::Template => "Template",
            Source::Upload => "Upload",
            Source::None => "None",
        }
    }
}

/// The files of the named Job that a retry replaces.
#[derive(Debug, Default)]
pub struct Fix {
    uploads: Option<ReplacedUploads>,
    table: Option<String>,
}

#[derive(Debug)]
struct ReplacedUploads {
    uid: String,
    current: Vec<String>,
    first: String,
}

impl Fix {
    /// Replaces the uploads of `named`.
    #[must_use]
    pub fn with_uploads(self, named: &Job) -> Fix {
        let current = uploads(named).into_iter().map(str::to_owned).collect();
        let replaced = ReplacedUploads { uid: named.uid().to_owned(), current, first: first_uploads(named) };
        Fix { uploads: Some(replaced), ..self }
    }

    /// Replaces the table of `named`.
    #[must_use]
    pub fn with_table(self, named: &Job) -> Fix {
        Fix { table: rows::table(named).map(str::to_owned), ..self }
    }

    pub fn is_empty(&self) -> bool {
        self.uploads.is_none() && self.table.is_none()
    }

    /// Whether the retry of `job` gets the new uploads. An earlier fix may have reached only one of the two Jobs.
    pub fn gives_uploads(&self, job: &Job) -> bool {
        let Some(replaced) = &self.uploads else { return false };
        let own = uploads(job);
        let has_same_origin = own.len() == replaced.current.len() && first_uploads(job) == replaced.first;
        job.uid() == replaced.uid || (!own.is_empty() && (own == replaced.current || has_same_origin))
    }

    /// Whether the retry of `job` gets the corrected table.
    pub fn gives_table(&self, job: &Job) -> bool {
        self.table.is_some() && rows::table(job) == self.table.as_deref()
    }
}

fn listed_uploads(job: &Job) -> String {
    Vec::from_iter(uploads(job).into_iter().map(short_digest)).join("+")
}

fn first_uploads(job: &Job) -> String {
    job.annotation(FIRST_UPLOADS).map_or_else(|| listed_uploads(job), str::to_owned)
}

/// Call this before the uploads of a Job are replaced.
pub(crate) fn remember_uploads(job: &mut Job) {
    let first = first_uploads(job);
    job.metadata.get_or_insert_default().annotations.insert(FIRST_UPLOADS.to_owned(), first);
}

/// The version of the template that a CronJob's run was made from. Empty for other Jobs, and for a record without its template.
pub fn version(job: &Job) -> String {
    let has_template = job.spec.as_ref().is_some_and(|spec| spec.template.is_some());
    if job_record::cron_job(job).is_none() || !has_template {
        return String::new();
    }
    template::original_fingerprint(job).chars().filter(char::is_ascii_hexdigit).take(VERSION_DIGITS).collect()
}

/// The version that the next run of the CronJob gets.
pub fn current_version(cron_job: &CronJob) -> String {
    version(&cron_run::unnamed(cron_job))
}

/// Whether the outdated result of a run with this `version` and these `changes` is renewed with the current template. Changes
/// to the current template are a fix that it lacks, or the parameters of a manual run.
pub fn renews_with_template(cron_job: &CronJob, run: &str, version: &str, changes: &[String]) -> bool {
    let is_scheduled = cron_run::time_of(cron_job, run).is_some();
    changes.is_empty() || (is_scheduled && version != current_version(cron_job))
}

/// The Job's `status.changes`.
pub fn changes(job: &Job) -> &[String] {
    job.status.as_ref().map_or(&[], |status| &status.changes)
}

/// Whether a run with these changes has other files or another image than its template.
pub fn has_own_code(changes: &[String]) -> bool {
    changes.iter().any(|change| ["upload", "image"].contains(&key_of(change)))
}

fn key_of(change: &str) -> &str {
    let key = change.split('=').next().unwrap_or_default();
    key.rsplit('/').next().unwrap_or_default()
}

/// Whether the spec of `job` has what an entry of `status.changes` describes, as far as the entry tells.
fn includes(job: &Job, change: &str) -> bool {
    let Some((_, value)) = change.split_once('=') else { return false };
    let pod = job.spec.as_ref().and_then(|spec| spec.template.as_ref()?.spec.as_ref());
    let mut containers = pod.into_iter().flat_map(|pod| &pod.containers);
    match key_of(change) {
        "upload" => listed_uploads(job) == value,
        "table" => rows::table(job).map(short_digest) == Some(value),
        "image" => containers.any(|container| container.image == value),
        resource @ ("memory" | "cpu") => containers
            .filter_map(|container| container.resources.as_ref()?.limits.get(resource))
            .any(|limit| limit.string == value),
        _ => false,
    }
}

/// The warning for an attempt that takes a template without the changes that the previous attempt had.
pub(super) fn dropped_fix(draft: &Draft<'_>) -> Option<String> {
    let is_replaced = |change: &str| changes(draft.job).iter().any(|own| key_of(own) == key_of(change));
    let dropped = draft.previous_changes.iter().filter(|change| !is_replaced(change) && !includes(draft.job, change));
    let dropped: Vec<&str> = dropped.map(String::as_str).collect();
    (!dropped.is_empty()).then(|| {
        let name = draft.job.name();
        format!("{name} has the current template, and does not inherit these changes: {}", dropped.join(", "))
    })
}

/// The warning for new changes to a scheduled run that its CronJob does not have.
pub(super) fn passing_fix(draft: &Draft<'_>, cron_job: &CronJob) -> Option<String> {
    cron_run::time_of(cron_job, retry::known_as(draft.job))?;
    let next_run = cron_run::unnamed(cron_job);
    let is_passing = |change: &&String| {
        !draft.previous_changes.contains(change)
            && !PLACEMENT_CHANGES.contains(&key_of(change))
            && !includes(&next_run, change)
    };
    let passing: Vec<&str> = changes(draft.job).iter().filter(is_passing).map(String::as_str).collect();
    (!passing.is_empty()).then(|| {
        format!(
            "only {} gets {}: later runs and reruns of CronJob {} do not. To make the fix last, update the CronJob, as with --replace",
            draft.job.name(),
            passing.join(", "),
            cron_job.name(),
        )
    })
}

//! What a retry has to know apart from the related Jobs.

use std::collections::BTreeMap;

use proto::batch_v1::{CronJob, Job};

use super::template;
use crate::indexes::Indexes;
use crate::job_record;
use crate::meta::Object;
use crate::repair::code::Fix;

/// The attempt that each name means now. It may come from the history.
pub type Current = BTreeMap<String, Job>;

/// The default is a plain retry of one Job and its followers.
#[derive(Debug, Default)]
pub struct Scope {
    /// The named Job starts over.
    pub rerun: bool,
    /// It continues from its checkpoint even if an input has been replaced.
    pub keeps_checkpoint: bool,
    /// The CronJobs whose runs get the current template.
    pub renewed: Vec<CronJob>,
    /// Further Jobs to retry, because they would block a follower again.
    pub others: Vec<Job>,
    /// Upstream Jobs. A name that is missing here means its latest live attempt.
    pub upstream: Current,
    /// The indexes of the named Job that run again even if they have succeeded.
    pub indexes: Indexes,
    /// What the request replaces in the named Job, and in the followers that have the same.
    pub fix: Fix,
}

impl Scope {
    /// The CronJob whose current template the retry of `job` gets.
    pub fn template_for(&self, job: &Job) -> Option<&CronJob> {
        let name = job_record::cron_job(job)?;
        self.renewed.iter().find(|cron_job| cron_job.name() == name)
    }

    /// Whether that is another template than `job` has.
    pub fn renews(&self, job: &Job) -> bool {
        self.template_for(job).is_some_and(|cron_job| template::has_changed(job, cron_job))
    }

    /// Whether the retry of `job` runs other code or rows than `job`.
    pub(super) fn changes_code(&self, job: &Job) -> bool {
        self.renews(job) || self.fix.gives_uploads(job) || self.fix.gives_table(job)
    }

    /// Whether the named Job may have succeeded, and gets a new result.
    pub fn replaces_result(&self) -> bool {
        self.rerun || !self.indexes.is_empty()
    }

    /// Whether the retry of `job` has other tasks or results, so that it must start over.
    pub(super) fn reshapes(&self, job: &Job) -> bool {
        self.template_for(job).is_some_and(|cron_job| !template::keeps_progress(job, cron_job))
    }
}

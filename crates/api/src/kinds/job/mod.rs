//! Jobs.

pub mod changes;
mod columns;
pub mod demand;
pub mod gang;
pub mod generated;
pub mod memory;
mod policy;
pub mod record;
pub mod retry;
pub mod state;
mod status;
pub mod summary;
#[cfg(test)]
mod tests;
mod validate;
mod warnings;

use proto::batch_v1::{Job, JobList, JobSpec, JobStatus};
use serde_json::Value;

pub(super) use validate::job_spec;
pub(super) use warnings::{job_spec as warn_of_spec, name as warn_of_name};

use state::JobState;

use crate::defaults::{self, text};
use crate::dependency;
use crate::field::Errors;
use crate::kind::{Kind, KindInfo, Subresource};
use crate::meta::same_content;
use crate::time::Instant;

/// The Job's spec; an absent one is empty.
fn spec_of(job: &Job) -> &JobSpec {
    static EMPTY: std::sync::LazyLock<JobSpec> = std::sync::LazyLock::new(JobSpec::default);
    job.spec.as_ref().unwrap_or(&EMPTY)
}

impl Kind for Job {
    const INFO: &'static KindInfo = &KindInfo {
        group: "batch",
        kind: "Job",
        resource: "jobs",
        categories: &["all"],
        status: true,
        subresources: &[
            Subresource { name: "cancel", group_version: None, kind: "Job", verbs: &["create"] },
            Subresource { name: "retry", group_version: None, kind: "JobList", verbs: &["create"] },
            Subresource { name: "retrywith", group_version: None, kind: "JobList", verbs: &["create"] },
        ],
        fields: &["status.successful", "status.retryOf", "status.queue.name"],
        columns: columns::COLUMNS,
        ..KindInfo::CORE
    };
    type List = JobList;
    /// As in Kubernetes, for compatibility; kubectl asks for Background.
    const LEAVES_DEPENDENTS: bool = true;

    /// `restartPolicy` stays empty where it is left out: validation then asks for it, as Kubernetes does, while an `Always`
    /// that was written out is accepted.
    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        if spec.completions.is_none() && spec.parallelism.is_none() {
            spec.completions = Some(1);
        }
        spec.parallelism.get_or_insert(1);
        let limit = if spec.backoff_limit_per_index.is_some() { i32::MAX } else { 6 };
        spec.backoff_limit.get_or_insert(limit);
        spec.completion_mode.get_or_insert_with(|| "NonIndexed".to_string());
        spec.suspend.get_or_insert(false);
        crate::restore::clear_if_resumed(&mut self.metadata, spec.suspend);
        let replacement = if spec.pod_failure_policy.is_some() { "Failed" } else { "TerminatingOrFailed" };
        spec.pod_replacement_policy.get_or_insert_with(|| replacement.to_string());
        spec.manual_selector.get_or_insert(false);
        template_defaults(spec);
        generated::labels(self);
    }

    fn prepare_create(&mut self) {
        self.status = Some(JobStatus::default());
        generated::selector(self);
    }

    fn complete(&mut self) {
        generated::labels(self);
    }

    fn prepare_update(&mut self, old: &Self) {
        self.status = old.status.clone();
    }

    fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
        validate::job(self, old, errors);
    }

    fn prepare_status(&mut self, old: &Self) {
        self.spec = old.spec.clone();
    }

    fn validate_status(&self, old: &Self, errors: &mut Errors) {
        status::status(self, old, errors);
    }

    fn respecified(&self, old: Option<&Self>) -> bool {
        old.is_none_or(|old| !same_content(self.spec.as_ref(), old.spec.as_ref()))
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        warnings::job(self, old)
    }

    /// An unfinished Job that is deleted will never end in a way that its dependents could record.
    fn on_delete(&mut self) {
        if !JobState::of(self).is_finished() {
            crate::meta::remove_finalizer(self.metadata.get_or_insert_default(), dependency::FINALIZER);
        }
    }

    fn awaits(&self) -> Vec<String> {
        if JobState::of(self).is_finished() { Vec::new() } else { dependency::awaited(self) }
    }

    fn field(&self, name: &str) -> String {
        match name {
            "status.retryOf" => self.status.as_ref().map(|status| status.retry_of.clone()).unwrap_or_default(),
            "status.queue.name" => crate::queue::of_job(self).map(|queue| queue.name.clone()).unwrap_or_default(),
            _ => self.status.as_ref().map_or(0, |status| status.succeeded).to_string(),
        }
    }

    fn cells(&self, now: Instant) -> Vec<Value> {
        columns::cells(self, now)
    }
}

/// What the specs of Jobs and of CronJobs' templates have in common.
pub(super) fn template_defaults(spec: &mut JobSpec) {
    for rule in spec.pod_failure_policy.iter_mut().flat_map(|policy| &mut policy.rules) {
        for pattern in &mut rule.on_pod_conditions {
            text(&mut pattern.status, "True");
        }
    }
    spec.depends_on.iter_mut().for_each(dependency::default);
    defaults::pod_spec(spec.template.get_or_insert_default().spec.get_or_insert_default());
}

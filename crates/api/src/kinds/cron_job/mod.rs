//! CronJobs.

pub mod backfill;
mod columns;
pub mod gaps;
pub mod health;
pub mod lateness;
pub mod local_time;
pub mod records;
pub mod run;
pub mod slot;
mod validate;

use proto::batch_v1::{CronJob, CronJobList, CronJobSpec, CronJobStatus};
use serde_json::Value;

use crate::defaults::text;
use crate::dependency;
use crate::field::{Errors, Path};
use crate::kind::{Kind, KindInfo, Subresource};
use crate::kinds::job;
use crate::meta::{Object, same_content};
use crate::schedule::{self, Schedule};
use crate::time::{self, Instant};

impl Kind for CronJob {
    const INFO: &'static KindInfo = &KindInfo {
        group: "batch",
        kind: "CronJob",
        resource: "cronjobs",
        short_names: &["cj"],
        categories: &["all"],
        status: true,
        subresources: &[
            Subresource { name: "backfill", group_version: None, kind: "Backfill", verbs: &["create"] },
            Subresource { name: "run", group_version: None, kind: "Job", verbs: &["create"] },
        ],
        columns: columns::COLUMNS,
        ..KindInfo::CORE
    };
    type List = CronJobList;
    const SPEC_APART: bool = true;

    /// Policies and limits. Its template's Job gets the rest when it is made.
    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        text(&mut spec.concurrency_policy, "Allow");
        spec.suspend.get_or_insert(false);
        crate::restore::clear_if_resumed(&mut self.metadata, spec.suspend);
        spec.successful_jobs_history_limit.get_or_insert(3);
        spec.failed_jobs_history_limit.get_or_insert(1);
        job::template_defaults(spec.job_template.get_or_insert_default().spec.get_or_insert_default());
    }

    fn prepare_create(&mut self) {
        self.status = Some(CronJobStatus::default());
    }

    fn prepare_update(&mut self, old: &Self) {
        self.status = old.status.clone();
    }

    /// What another schedule would have started before it was set is not missed. What the old one has not started yet is.
    fn note_change(&mut self, old: &Self, now: Instant) {
        if times(&self.spec) == times(&old.spec) {
            return;
        }
        let status = self.status.get_or_insert_default();
        status.settled_time = Some(time::to_time(now));
        if let missed @ 1.. = unsettled(old, now).unwrap_or_default() {
            let counts = status.counts.get_or_insert_default();
            counts.missed = counts.missed.saturating_add(i64::try_from(missed).unwrap_or(i64::MAX));
        }
    }

    fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
        validate::cron_job(self, old, errors);
    }

    fn prepare_status(&mut self, old: &Self) {
        self.spec = old.spec.clone();
    }

    fn respecified(&self, old: Option<&Self>) -> bool {
        old.is_none_or(|old| !same_content(self.spec.as_ref(), old.spec.as_ref()))
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        let mut warnings = lateness::warnings(self);
        if old.is_none() {
            job::warn_of_name(self.name(), &mut warnings);
        }
        let before = old.and_then(|old| old.spec.as_ref());
        let Some(spec) = self.spec.as_ref().filter(|spec| Some(*spec) != before) else { return warnings };
        if let Some(job) = spec.job_template.as_ref().and_then(|template| template.spec.as_ref()) {
            job::warn_of_spec(job, &Path::new("spec.jobTemplate.spec"), &mut warnings);
        }
        // Any time will do: what has no date in a hundred years has none.
        if Schedule::of(self).is_ok_and(|schedule| schedule.next_after(Instant::UNIX_EPOCH).is_none()) {
            warnings.push(format!(
                "spec.schedule: {:?} matches no date, so the CronJob will never start a Job",
                spec.schedule
            ));
        }
        let days = Schedule::of(self).ok().and_then(|schedule| schedule.day_warning());
        warnings.extend(days.map(|warning| format!("spec.schedule: {warning}")));
        warnings
            .extend(validate::run_metadata(spec).iter().map(|error| format!("every run will be rejected: {error}")));
        if old.is_some() && spec.schedule.contains("TZ") {
            warnings.push("cannot use TZ or CRON_TZ in spec.schedule, use timeZone instead".to_string());
        }
        warnings
    }

    fn awaits(&self) -> Vec<String> {
        dependency::cron_jobs(self)
    }

    fn cells(&self, now: Instant) -> Vec<Value> {
        columns::cells(self, now)
    }
}

/// How many times of the schedule have passed, and are neither started nor given up.
fn unsettled(cron_job: &CronJob, now: Instant) -> Option<usize> {
    let until = time::opt(&cron_job.spec.as_ref()?.stop_after).map_or(now, |stop| stop.min(now));
    Some(Schedule::of(cron_job).ok()?.passed(schedule::settled(cron_job)?, until, 0).count)
}

/// All that says when a CronJob fires.
fn times(spec: &Option<CronJobSpec>) -> Option<(&str, Option<&str>, Option<&str>)> {
    spec.as_ref().map(|spec| (spec.schedule.as_str(), spec.time_zone.as_deref(), spec.clock_change.as_deref()))
}

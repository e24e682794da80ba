//! What is wrong with a CronJob.

use std::ops::RangeInclusive;

use proto::batch_v1::{CronJob, CronJobSpec};

use super::run;
use crate::field::{Error, Errors, Omitted, Path};
use crate::indexes::is_indexed;
use crate::kinds::job::job_spec;
use crate::meta::Object;
use crate::schedule::{self, PASSED_MAX, Schedule};
use crate::time::Instant;
use crate::validate::{meta, non_negative, one_of};
use crate::{dependency, names};

/// A Job's name may have 63 bytes; `-` and the minute of its run take eleven.
const NAME_MAX: usize = 52;
/// A day.
const JITTER_SECONDS_MAX: i32 = 86_400;
/// All of them are listed in the status.
const CONCURRENT_RUNS_MAX: i32 = 10_000;

/// A new CronJob, or a new version of `old`; all of its spec may change.
pub(super) fn cron_job(cron_job: &CronJob, old: Option<&CronJob>, errors: &mut Errors) {
    let before = old.map(|old| old.spec.clone().unwrap_or_default());
    spec(&cron_job.spec.clone().unwrap_or_default(), before.as_ref(), errors);
    if old.is_none() && cron_job.name().len() > NAME_MAX {
        let detail = format!("must be no more than {NAME_MAX} characters");
        errors.push(Error::invalid(&Path::new("metadata.name"), cron_job.name(), &detail));
    } else if old.is_none_or(|old| hostname_problem(old).is_none()) {
        // A CronJob that is stored with this problem stays writable.
        let problem = hostname_problem(cron_job);
        errors.extend(problem.map(|detail| Error::invalid(&Path::new("metadata.name"), cron_job.name(), &detail)));
    }
}

/// The Pods of an Indexed Job have the hostname `<job>-<index>`, and a Job for which that is invalid is rejected.
fn hostname_problem(cron_job: &CronJob) -> Option<String> {
    let job = cron_job.spec.as_ref()?.job_template.as_ref()?.spec.as_ref().filter(|job| is_indexed(job))?;
    let last = job.completions.filter(|completions| *completions > 0)? - 1;
    // Run names have this length from 2001 to 2160.
    let run = run::name(cron_job, &Schedule::of(cron_job).ok()?, Instant::from_timestamp(1_800_000_000, 0)?);
    let hostname = format!("{run}-{last}");
    let problem = names::dns_label(&hostname).into_iter().next()?;
    Some(format!(
        "the Pods of its Indexed Jobs would have hostnames such as {hostname}, which {problem}; choose another name"
    ))
}

/// What is wrong with the labels and annotations that each run gets. Kubernetes accepts such a CronJob.
pub(super) fn run_metadata(spec: &CronJobSpec) -> Errors {
    let mut errors = Errors::new();
    if let Some(metadata) = spec.job_template.as_ref().and_then(|template| template.metadata.as_ref()) {
        meta::labels(&metadata.labels, &Path::new("spec.jobTemplate.metadata.labels"), &mut errors);
        meta::annotations(&metadata.annotations, &Path::new("spec.jobTemplate.metadata.annotations"), &mut errors);
    }
    errors
}

fn spec(spec: &CronJobSpec, old: Option<&CronJobSpec>, errors: &mut Errors) {
    let at = Path::new("spec");
    if spec.schedule.is_empty() {
        errors.push(Error::required(&at.child("schedule"), ""));
    } else {
        schedule(spec, old, &at.child("schedule"), errors);
    }
    non_negative(spec.starting_deadline_seconds, &at.child("startingDeadlineSeconds"), errors);
    if old.is_none_or(|old| old.time_zone != spec.time_zone) {
        time_zone(spec.time_zone.as_deref(), &at.child("timeZone"), errors);
    }
    one_of(&spec.concurrency_policy, &["Allow", "Forbid", "Replace"], &at.child("concurrencyPolicy"), errors);
    job_template(spec, &at.child("jobTemplate"), errors);
    let success = spec.successful_jobs_history_limit.map(i64::from);
    non_negative(success, &at.child("successfulJobsHistoryLimit"), errors);
    non_negative(spec.failed_jobs_history_limit.map(i64::from), &at.child("failedJobsHistoryLimit"), errors);
    own_fields(spec, &at, errors);
}

/// What Kubernetes does not have.
fn own_fields(spec: &CronJobSpec, at: &Path<'_>, errors: &mut Errors) {
    if let Some(rule) = &spec.clock_change {
        one_of(rule, &["Crontab", "Kubernetes"], &at.child("clockChange"), errors);
    }
    if let Some(missed) = &spec.catch_up {
        one_of(missed, &["All", "Latest", "None"], &at.child("catchUp"), errors);
    }
    within(spec.catch_up_limit, 1..=PASSED_MAX as i32, &at.child("catchUpLimit"), errors);
    if spec.catch_up_limit.is_some() && spec.catch_up.as_deref() != Some("All") {
        errors.push(Error::forbidden(&at.child("catchUpLimit"), "may only be set when `catchUp` is All"));
    }
    within(spec.jitter_seconds, 0..=JITTER_SECONDS_MAX, &at.child("jitterSeconds"), errors);
    within(spec.max_concurrent_runs, 1..=CONCURRENT_RUNS_MAX, &at.child("maxConcurrentRuns"), errors);
}

fn within(value: Option<i32>, range: RangeInclusive<i32>, at: &Path<'_>, errors: &mut Errors) {
    if let Some(value) = value.filter(|value| !range.contains(value)) {
        let detail = format!("must be between {} and {}, inclusive", range.start(), range.end());
        errors.push(Error::invalid(at, value, &detail));
    }
}

fn schedule(spec: &CronJobSpec, old: Option<&CronJobSpec>, at: &Path<'_>, errors: &mut Errors) {
    let text = &spec.schedule;
    if let Err(problem) = Schedule::parse(text, None) {
        errors.push(Error::invalid(at, text, &problem.to_string()));
    }
    let had_zone = old.is_some_and(|old| old.schedule.contains("TZ"));
    if text.contains("TZ") {
        if !had_zone {
            let detail = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead";
            errors.push(Error::invalid(at, text, detail));
        } else if spec.time_zone.is_some() {
            let detail = "cannot use both timeZone field and TZ or CRON_TZ in schedule";
            errors.push(Error::invalid(at, text, detail));
        }
    }
}

fn time_zone(name: Option<&str>, at: &Path<'_>, errors: &mut Errors) {
    let Some(name) = name else { return };
    if name.is_empty() {
        errors.push(Error::invalid(at, name, "timeZone must be nil or non-empty string"));
        return;
    }
    let part = |part: &str| {
        let allowed = |c: u8| c.is_ascii_alphanumeric() || b".-_+".contains(&c);
        (1..=14).contains(&part.len())
            && part.bytes().all(allowed)
            && part != "."
            && part != ".."
            && !part.starts_with('-')
    };
    if !name.split('/').all(part) {
        errors.push(Error::invalid(at, name, &format!("unknown time zone {name}")));
        return;
    }
    if name.eq_ignore_ascii_case("Local") {
        let detail = "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones";
        errors.push(Error::invalid(at, name, detail));
    } else if let Err(problem) = schedule::zone(Some(name)) {
        errors.push(Error::invalid(at, name, &problem.to_string()));
    }
}

fn job_template(spec: &CronJobSpec, at: &Path<'_>, errors: &mut Errors) {
    let job = spec.job_template.clone().unwrap_or_default().spec.unwrap_or_default();
    let at = at.child("spec");
    job_spec(&job, &at, errors);
    if job.selector.is_some() {
        errors.push(Error::invalid(&at.child("selector"), Omitted, "`selector` will be auto-generated"));
    }
    if job.manual_selector == Some(true) {
        errors.push(Error::not_supported(&at.child("manualSelector"), true, &["nil", "false"]));
    }
    errors.extend(dependency::validate_template(&job, &at.child("dependsOn")));
    let annotations = spec.job_template.as_ref().and_then(|template| template.metadata.as_ref());
    if let Some(text) = annotations.and_then(|meta| meta.annotations.get(dependency::ANNOTATION))
        && let Err(problem) = dependency::parse(text)
    {
        let at = Path::new("spec.jobTemplate.metadata.annotations");
        errors.push(Error::invalid(&at.key(dependency::ANNOTATION), text, &problem));
    }
}

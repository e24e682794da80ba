//! Object names on the command line. Commands print `job.batch/pi`, as kubectl does, and accept that form too.

use api::kind::KindInfo;
use client::Resource;
use proto::batch_v1::{CronJob, Job};

const CRON_JOB_PREFIX: &str = "cronjob/";

#[derive(Debug, thiserror::Error)]
pub enum InvalidName {
    #[error("the name is empty")]
    Empty,
    /// It has the prefix of another kind, or nothing after its prefix.
    #[error("expected NAME or {0}")]
    Prefix(String),
}

/// The name of a Job.
pub fn job(text: &str) -> Result<String, InvalidName> {
    parse::<Job>(text)
}

/// The name of a CronJob.
pub fn cron_job(text: &str) -> Result<String, InvalidName> {
    parse::<CronJob>(text)
}

/// The name of a Job, or `cronjob/NAME` for a run of that CronJob. See [`cron_job_in`].
pub fn job_or_run(text: &str) -> Result<String, InvalidName> {
    job(text).or_else(|error| cron_job(text).map(|name| format!("{CRON_JOB_PREFIX}{name}")).map_err(|_| error))
}

/// The CronJob that a result of [`job_or_run`] names, if it names one.
pub fn cron_job_in(name: &str) -> Option<&str> {
    name.strip_prefix(CRON_JOB_PREFIX)
}

/// Accepts `NAME` and `KIND[[.VERSION].GROUP]/NAME`, where the kind is singular, plural or a short name.
pub fn parse<K: Resource>(text: &str) -> Result<String, InvalidName> {
    if text.trim().is_empty() {
        return Err(InvalidName::Empty);
    }
    let Some((prefix, name)) = text.split_once('/') else { return Ok(text.to_owned()) };
    let (info, prefix) = (K::INFO, prefix.to_lowercase());
    let (kind, group) = prefix.split_once('.').unwrap_or((&prefix, info.group));
    // `cron` is what the command line calls a CronJob.
    let is_noun = kind == "cron" && info.kind == "CronJob";
    let is_kind = is_noun || kind == info.singular() || kind == info.resource || info.short_names.contains(&kind);
    let is_group = group == info.group || group.split_once('.') == Some((info.version, info.group));
    if is_kind && is_group && !name.is_empty() && !name.contains('/') {
        Ok(name.to_owned())
    } else {
        Err(InvalidName::Prefix(reference::<K>("NAME")))
    }
}

/// Such as `job.batch/pi` or `node/n1`.
pub fn reference<K: Resource>(name: &str) -> String {
    of_kind(K::INFO, name)
}

/// Like [`reference`], for a kind that is known only at run time.
pub fn of_kind(info: &KindInfo, name: &str) -> String {
    let dot = if info.group.is_empty() { "" } else { "." };
    format!("{}{dot}{}/{name}", info.singular(), info.group)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_prefixes_of_the_right_kind_are_removed() {
        for text in ["a.b", "job/a.b", "Jobs/a.b", "job.batch/a.b", "jobs.v1.batch/a.b"] {
            assert_eq!(job(text).unwrap(), "a.b", "{text}");
        }
        for text in ["", " ", "job/", "/a", "cj/a", "cron/a", "job.apps/a", "job/a/b"] {
            assert!(job(text).is_err(), "{text}");
        }
        assert_eq!(cron_job("cj/a").unwrap(), cron_job("cron/a").unwrap());
    }
}

//! The CronJob around a Job spec, for `cron create` and `cron import`.

use serde_json::{Value, json};

use super::heading;
use super::template::{TemplateArgs, without_unset};

#[derive(Clone, Copy, Debug, clap::ValueEnum, serde::Serialize)]
pub enum Concurrency {
    Allow,
    Forbid,
    Replace,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum, serde::Serialize)]
pub enum CatchUp {
    Latest,
    All,
    None,
}

/// Kubernetes keeps 3 and 1, which would lose most logs of a backfilled week, and failed nights before they are retried.
const HISTORY: i32 = 10;

/// The flags that say when a due run starts, and how long it is kept.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct PolicyArgs {
    /// What happens when the previous run is still active [default: allow]
    #[arg(long, alias = "concurrency-policy", value_enum, ignore_case = true, value_name = "POLICY")]
    #[arg(help_heading = heading::SCHEDULE)]
    concurrency: Option<Concurrency>,
    /// Which missed times to run after an outage or a pause [default: latest; none for `cron import`]
    #[arg(long, value_enum, ignore_case = true, value_name = "POLICY", help_heading = heading::SCHEDULE)]
    pub catch_up: Option<CatchUp>,
    /// Start no runs until `raftsman cron resume`
    #[arg(long, alias = "paused", help_heading = heading::SCHEDULE)]
    pub suspend: bool,
    /// How many successful Jobs to keep. Older ones stay in `job history`, and their logs in the archive
    #[arg(long, value_name = "N", default_value_t = HISTORY, value_parser = clap::value_parser!(i32).range(0..))]
    #[arg(help_heading = heading::SCHEDULE)]
    keep_successful: i32,
    /// How many failed Jobs to keep. Older ones stay in `job history`, where `job logs` and `job retry` still find them
    #[arg(long, value_name = "N", default_value_t = HISTORY, value_parser = clap::value_parser!(i32).range(0..))]
    #[arg(help_heading = heading::SCHEDULE)]
    keep_failed: i32,
}

/// What distinguishes one CronJob from another with the same flags.
pub struct Scheduled<'a> {
    pub name: &'a str,
    pub schedule: &'a str,
    pub time_zone: Option<&'a str>,
    pub job_spec: Value,
}

impl Scheduled<'_> {
    pub fn manifest(&self, template: &TemplateArgs, policy: PolicyArgs) -> Value {
        without_unset(json!({
            "apiVersion": "batch/v1",
            "kind": "CronJob",
            "metadata": {"name": self.name, "labels": template.labels()},
            "spec": {
                "schedule": self.schedule,
                "timeZone": self.time_zone,
                "concurrencyPolicy": policy.concurrency,
                "catchUp": policy.catch_up,
                "suspend": policy.suspend.then_some(true),
                "successfulJobsHistoryLimit": policy.keep_successful,
                "failedJobsHistoryLimit": policy.keep_failed,
                "jobTemplate": {"metadata": {"labels": template.job_labels()}, "spec": self.job_spec},
            },
        }))
    }
}

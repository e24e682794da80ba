//! The CronJob around a Job spec, for `cron create` and `cron import`.

use serde_json::{Value, json};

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

/// The flags that say when a due run starts.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct PolicyArgs {
    /// What happens when the previous run is still active [default: allow]
    #[arg(long, alias = "concurrency-policy", value_enum, ignore_case = true, value_name = "POLICY")]
    concurrency: Option<Concurrency>,
    /// Which missed times to run after an outage or a pause [default: latest; none for `cron import`]
    #[arg(long, value_enum, ignore_case = true, value_name = "POLICY")]
    pub catch_up: Option<CatchUp>,
    /// Start no runs until `raftsman cron resume`
    #[arg(long, alias = "paused")]
    pub suspend: bool,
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
                "jobTemplate": {"metadata": {"labels": template.labels()}, "spec": self.job_spec},
            },
        }))
    }
}

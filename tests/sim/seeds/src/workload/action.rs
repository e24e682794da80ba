//! What users do. Any subset of a seed's actions is a valid run.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::object::Object;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Action {
    /// In this order, up to the first failure.
    Create(Vec<Value>),
    /// Merges the value into the spec.
    Patch(Target, Value),
    /// Adds these labels.
    Label(Target, Value),
    Cancel(Target),
    Retry(Target),
    /// With this propagation policy.
    Delete(Target, String),
    Drain(String),
    /// Starts a manual run of a CronJob.
    Run(Target),
    /// Backfills these CronJobs of a namespace, with this many seconds from before the start of the run.
    Backfill(String, Vec<String>, u64),
    /// With this name, and these flags.
    AddWebhook(String, String),
    /// From now on the webhook receiver responds with this status.
    Respond(u16),
    /// Enables retirement with these flags.
    Retire(String),
    /// Sends this body to this subresource.
    Post(Target, String, Value),
    /// Reads the grid of a pipeline seed.
    ReadGrid,
    /// Also runs the first command that it advises for an outdated run.
    Renew,
    /// Cancels the newest rerun that is running.
    StopRerun,
}

impl Action {
    /// The name of the Job or CronJob that it concerns.
    pub fn job(&self) -> Option<String> {
        let target = match self {
            Action::Create(objects) => &Target::of(objects.first()?),
            Action::Patch(it, _) | Action::Cancel(it) | Action::Retry(it) | Action::Delete(it, _) | Action::Run(it) => {
                it
            }
            Action::Label(..)
            | Action::Drain(_)
            | Action::Backfill(..)
            | Action::AddWebhook(..)
            | Action::Retire(_)
            | Action::Post(..)
            | Action::ReadGrid
            | Action::Renew
            | Action::StopRerun
            | Action::Respond(_) => return None,
        };
        matches!(&*target.kind, "Job" | "CronJob" | "Pod").then(|| target.name.trim_end_matches("-*").to_owned())
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Target {
    pub kind: String,
    pub namespace: String,
    /// `PREFIX*` means the newest object with that prefix.
    pub name: String,
}

impl Target {
    pub fn new(kind: &str, namespace: &str, name: &str) -> Target {
        Target { kind: kind.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
    }

    pub fn of(object: &Value) -> Target {
        Target::new(object.text("kind"), object.namespace(), object.name())
    }

    pub fn collection(&self) -> String {
        let version = api_version(&self.kind);
        let root = if version == "v1" { "api" } else { "apis" };
        let scope = if self.namespace.is_empty() { String::new() } else { format!("/namespaces/{}", self.namespace) };
        let plural = if self.kind.ends_with('s') { "es" } else { "s" };
        format!("/{root}/{version}{scope}/{}{plural}", self.kind.to_lowercase())
    }
}

pub fn api_version(kind: &str) -> &'static str {
    match kind {
        "Job" | "CronJob" => "batch/v1",
        "PriorityClass" => "scheduling.k8s.io/v1",
        "ClusterQueue" | "LocalQueue" | "ResourceFlavor" | "WorkloadPriorityClass" => "kueue.x-k8s.io/v1beta2",
        _ => "v1",
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.name)
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Create(objects) => {
                let names: Vec<String> = objects.iter().map(|object| Target::of(object).to_string()).collect();
                write!(f, "create {}", names.join(", "))
            }
            Action::Patch(target, spec) => write!(f, "patch {target} {spec}"),
            Action::Label(target, labels) => write!(f, "label {target} {labels}"),
            Action::Cancel(target) => write!(f, "cancel {target}"),
            Action::Retry(target) => write!(f, "retry {target}"),
            Action::Delete(target, propagation) => write!(f, "delete {target} ({propagation})"),
            Action::Drain(node) => write!(f, "drain Node {node}"),
            Action::Run(target) => write!(f, "run {target}"),
            Action::Backfill(_, names, seconds) => write!(f, "backfill {seconds} s of {}", names.join(", ")),
            Action::AddWebhook(name, flags) => write!(f, "add webhook {name} {flags}"),
            Action::Post(target, subresource, body) => write!(f, "{subresource} {target} {body}"),
            Action::ReadGrid => write!(f, "read the grid"),
            Action::StopRerun => write!(f, "stop a rerun"),
            Action::Renew => write!(f, "renew an outdated run"),
            Action::Retire(flags) => write!(f, "enable retirement {flags}"),
            Action::Respond(status) => write!(f, "respond to webhooks with {status}"),
        }
    }
}

//! Reads the fields of API objects in JSON. An absent object or field is `null`, and reads as empty or zero. A path that
//! no schema has is a panic, because a misspelled field would otherwise read as absent.

mod schema;

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;

/// The Unix time that a correct clock shows at this true time.
pub fn unix_time(at: Duration) -> i64 {
    1_893_456_000 - 1_000 + at.as_secs() as i64
}

pub trait Object {
    /// `path` is like `status.queue.name`. An empty one is the value itself.
    fn at(&self, path: &str) -> &Value;

    fn has(&self, path: &str) -> bool {
        !self.at(path).is_null()
    }

    fn text(&self, path: &str) -> &str {
        self.at(path).as_str().unwrap_or_default()
    }

    /// Also reads the quantities of the workloads, which are whole numbers. Memory is in GiB.
    fn number(&self, path: &str) -> i64 {
        match self.at(path) {
            Value::String(text) => {
                let (digits, shift) = text.strip_suffix("Ki").map_or((text.trim_end_matches("Gi"), 0), |kib| (kib, 20));
                digits.parse::<i64>().unwrap_or_else(|_| panic!("{path}: invalid number: {text}")) >> shift
            }
            other => other.as_i64().unwrap_or_default(),
        }
    }

    fn list(&self, path: &str) -> &[Value] {
        self.at(path).as_array().map_or(&[], Vec::as_slice)
    }

    fn time(&self, path: &str) -> Option<i64> {
        Some(chrono::DateTime::parse_from_rfc3339(self.text(path)).ok()?.timestamp())
    }

    /// Expands a list such as `1,3-5`.
    fn indexes(&self, path: &str) -> BTreeSet<i64> {
        let parse = |index: &str| index.parse::<i64>().expect("an index is a number");
        let ranges = self.text(path).split_terminator(',').map(|part| part.split_once('-').unwrap_or((part, part)));
        ranges.flat_map(|(first, last)| parse(first)..=parse(last)).collect()
    }

    fn name(&self) -> &str {
        self.text("metadata.name")
    }

    fn namespace(&self) -> &str {
        self.text("metadata.namespace")
    }

    fn uid(&self) -> &str {
        self.text("metadata.uid")
    }

    fn owner(&self) -> &str {
        self.at("metadata.ownerReferences")[0].text("uid")
    }

    fn annotation(&self, name: &str) -> &Value {
        &self.at("metadata.annotations")[name]
    }

    fn is_deleting(&self) -> bool {
        self.has("metadata.deletionTimestamp")
    }

    fn is_suspended(&self) -> bool {
        self.at("spec.suspend") == true
    }

    fn has_finalizer(&self, name: &str) -> bool {
        self.list("metadata.finalizers").iter().any(|finalizer| finalizer == name)
    }

    /// The condition of this type, if it is true.
    fn condition(&self, name: &str) -> Option<&Value> {
        self.list("status.conditions").iter().find(|it| it["type"] == name && it["status"] == "True")
    }

    /// Of a Job: `Complete` or `Failed`.
    fn result(&self) -> Option<&'static str> {
        ["Complete", "Failed"].into_iter().find(|result| self.condition(result).is_some())
    }

    fn is_cancelled(&self) -> bool {
        self.condition("Failed").is_some_and(|failed| failed["reason"] == "Cancelled")
    }

    /// Of a Job: the name by which dependents refer to it and to its retries.
    fn original_name(&self) -> &str {
        self.at("status.retryOf").as_str().unwrap_or(self.name())
    }

    /// Whether the Job was not needed, or followed a paused or unknown run. `views` checks the root cause's verdict.
    fn is_excused(&self) -> bool {
        match self.text("status.rootCause.verdict") {
            "Missed" => {
                self.has("status.rootCause.cronJob")
                    && matches!(self.text("status.rootCause.reason"), "Suspended" | "NotFound")
            }
            verdict => matches!(verdict, "Succeeded" | "Skipped"),
        }
    }

    /// Whether the Job's result meets the condition of this entry of `dependsOn`.
    fn meets(&self, dependency: &Value) -> bool {
        match dependency.text("condition") {
            "Finished" => self.result().is_some(),
            "Failed" => self.result() == Some("Failed") && !self.is_excused(),
            _ => self.result() == Some("Complete"),
        }
    }

    /// Whether the Job has yet to record the result of this entry of its `dependsOn`.
    fn awaits(&self, dependency: &Value) -> bool {
        let mut recorded = self.list("status.dependencies").iter().filter(|it| it["name"] == dependency["name"]);
        self.result().is_none()
            && !self.is_deleting()
            && !recorded.any(|it| it["state"] == "Met" || it["state"] == "Failed")
    }

    /// Whether the Pod has not ended.
    fn is_live(&self) -> bool {
        !matches!(self.text("status.phase"), "Succeeded" | "Failed")
    }

    fn is_uncounted(&self) -> bool {
        self.has_finalizer("batch.kubernetes.io/job-tracking")
    }

    fn completion_index(&self) -> Option<i64> {
        self.annotation("batch.kubernetes.io/job-completion-index").as_str()?.parse().ok()
    }

    fn cpus(&self) -> i64 {
        self.list("spec.containers").iter().map(|container| container.number("resources.requests.cpu")).sum()
    }

    /// In GiB.
    fn memory(&self) -> i64 {
        self.list("spec.containers").iter().map(|container| container.number("resources.requests.memory")).sum()
    }

    fn node(&self) -> &str {
        self.text("spec.nodeName")
    }

    fn is_preempted(&self) -> bool {
        self.condition("DisruptionTarget").is_some_and(|it| it["reason"] == "PreemptionByScheduler")
    }

    fn is_gang(&self) -> bool {
        self.has("spec.scheduling.schedulingPolicy.gang")
    }

    fn restarts_whole(&self) -> bool {
        self.text("spec.scheduling.restart") == "All"
    }

    /// The fewest Pods of a Job that takes quota Pod by Pod.
    fn array_minimum(&self) -> Option<i64> {
        let stated = Some(self.annotation("kueue.x-k8s.io/job-min-parallelism").number("")).filter(|pods| *pods > 0);
        let implied = (self.number("spec.completions") > self.number("spec.parallelism")).then_some(1);
        // A resized array stays one until its admission ends.
        stated.or(implied).or(self.at("status.queue.admission.minCount").as_i64()).filter(|_| !self.is_gang())
    }

    fn admitted_pods(&self) -> i64 {
        self.number("status.queue.admission.count")
    }

    fn flavor(&self) -> &str {
        let flavors = self.at("status.queue.admission.flavors").as_object();
        flavors.and_then(|flavors| flavors.values().next()?.as_str()).unwrap_or_default()
    }

    fn hold(&self) -> &Value {
        self.at("status.queue.hold")
    }

    /// Whether the Job stops all its Pods, and starts no more.
    fn is_stopping(&self) -> bool {
        (self.has("status.queue.eviction") && self.has("status.queue.admission"))
            || self.is_suspended()
            || self.is_deleting()
            || ["FailureTarget", "SuccessCriteriaMet"].iter().any(|end| self.condition(end).is_some())
    }

    fn shares_quota_with(&self, other: &Value) -> bool {
        let cohort = "spec.cohortName";
        self.name() == other.name() || (self.has(cohort) && self.at(cohort) == other.at(cohort))
    }

    fn weight(&self) -> i64 {
        self.number("spec.fairSharing.weight").max(1)
    }

    fn is_held(&self) -> bool {
        self.text("spec.stopPolicy").starts_with("Hold")
    }

    /// Of a ClusterQueue: the annotation `raftsman.io/NAME`. The workloads write it in seconds.
    fn setting(&self, name: &str) -> Option<Duration> {
        let seconds = self.annotation(&format!("raftsman.io/{name}")).as_str()?.strip_suffix('s')?;
        seconds.parse().ok().map(Duration::from_secs)
    }
}

impl Object for Value {
    fn at(&self, path: &str) -> &Value {
        let found = path.split_terminator('.').fold(self, |value, field| &value[field]);
        if found.is_null() {
            schema::assert_known(path);
        }
        found
    }
}

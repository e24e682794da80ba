//! Once the faults stop, every Job ends, all quota is returned, and no finalizer or orphan stays.

use serde_json::Value;

use super::replay::json;
use crate::object::{Object, unix_time};
use crate::record::{Findings, Record};

/// A claim has this finalizer for as long as it exists.
const CLAIM_PROTECTION: &str = "kubernetes.io/pvc-protection";

pub fn check(record: &Record, findings: &mut Findings) {
    let Some(branch) = record.branches.last() else { return };
    let objects = || branch.last.iter().map(|(key, stored)| (key, json(stored))).filter(|(_, it)| !it.is_null());
    let all: Vec<&Value> = objects().map(|(_, object)| object).collect();
    // The workload has stopped waiting a little earlier.
    let now = unix_time(branch.ended) - 30;
    for (key, object) in objects() {
        let problem = leftover(object, &all, now);
        findings.require(problem.is_none(), branch.ended, key, || {
            format!("{}: {}", problem.unwrap_or_default(), object["status"])
        });
    }
}

/// Why the object is not at rest.
pub fn leftover(object: &Value, all: &[&Value], now: i64) -> Option<&'static str> {
    let owner = object.owner();
    // A clock that was ahead may have dated the end.
    let has_ended = || object.list("status.conditions").iter().all(|it| it.time("lastTransitionTime") <= Some(now));
    let is_zero = |paths: &[&str]| paths.iter().all(|path| object.number(path) == 0);
    let is_unused = || object.at("status.used").as_object().is_none_or(|used| used.values().all(|it| it == "0"));
    Some(match object.text("kind") {
        _ if object.is_deleting() => "is still being deleted",
        "Job" if object.result().is_none() => "has not finished",
        "Job" if object.has("spec.ttlSecondsAfterFinished") && has_ended() => "has outlived its TTL",
        "Pod" if object.is_live() => "has not ended",
        "CronJob" if !object.is_suspended() => "has not caught up with its schedule",
        "CronJob" if !object.list("status.active").is_empty() => "has active runs",
        "ResourceQuota" if !is_unused() => "is still in use",
        "ClusterQueue" if !is_zero(&["status.reservingWorkloads", "status.pendingWorkloads"]) => "is still in use",
        _ if object.list("metadata.finalizers").iter().any(|it| it != CLAIM_PROTECTION) => "still has a finalizer",
        _ if !owner.is_empty() && all.iter().all(|other| other.uid() != owner) => "has outlived its owner",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::checkers::replay::fixtures::*;

    #[test]
    fn a_claim_may_keep_its_protection_but_not_outlive_its_owner() {
        let claim = |finalizer: &str| {
            object("PersistentVolumeClaim", "c", "j", json!({"metadata": {"finalizers": [finalizer]}}))
        };
        for (last, text) in [(("j".to_owned(), None), "outlived its owner"), (claim("other"), "finalizer")] {
            assert_last_violates(super::check, [job("j", "Complete"), claim(super::CLAIM_PROTECTION), last], text);
        }
    }

    #[test]
    fn a_pod_must_not_outlive_its_job() {
        let pod = object("Pod", "p", "j", json!({"status": {"phase": "Succeeded"}}));
        assert_last_violates(super::check, [job("j", "Complete"), pod, ("j".to_owned(), None)], "outlived its owner");
    }
}

//! A Job that neither a user, a TTL nor an owner deletes goes only by retirement, and its record then stands in for it.

use prost::Message;
use proto::raftsman_v1::JobRecord;

use super::dependencies::is_deleted_by_user;
use super::replay::{may_have_expired, replay};
use crate::object::Object;
use crate::probe;
use crate::record::{Findings, Record};

pub fn check(record: &Record, findings: &mut Findings) {
    if findings.exempts(may_have_expired(record), "clock jump beyond the retention") {
        return;
    }
    for branch in &record.branches {
        replay(branch, |step| {
            for write in step.writes("Job").filter(|job| job.new.is_null()) {
                let job = write.old;
                let change = step.changes.iter().find(|change| change.key.ends_with(&format!("/jobs/{}", job.uid())));
                let stored = change.and_then(|change| JobRecord::decode(&*change.after.as_ref()?.bytes).ok());
                let expires = job.has("spec.ttlSecondsAfterFinished") || !job.owner().is_empty() || job.is_deleting();
                let mut require =
                    |holds, problem: &str| findings.require(holds, step.at, write.key, || problem.to_owned());
                let Some(stored) = stored.filter(|stored| stored.retired) else {
                    // A user deletes the runs of a CronJob by their prefix.
                    let prefix = job.name().split('-').next().unwrap_or_default();
                    // `job cancel` deletes its probe, and is not an action in the journal.
                    let is_cancelled = job.namespace() == probe::NAMESPACE && job.name().contains("-cancel-");
                    require(
                        expires || is_cancelled || is_deleted_by_user(record, prefix),
                        "removed without a retired record",
                    );
                    continue;
                };
                let status = stored.job.and_then(|job| job.status).unwrap_or_default();
                let is_whole = i64::from(status.succeeded) == job.number("status.succeeded")
                    && status.completed_indexes == job.text("status.completedIndexes")
                    && status.outputs.len() == job.list("status.outputs").len();
                require(is_whole, "its record lacks successes");
                require(job.result().is_some() && !expires, "retired although it is unfinished, owned or has a TTL");
                require(has_generated_name(job), "retired although it is named");
                require(step.all("Pod").all(|pod| pod.owner() != job.uid()), "retired before its Pods");
            }
        });
    }
}

/// `generateName` adds five characters. A CronJob's manual run has such a name, and can be retired once it is orphaned.
fn has_generated_name(job: &serde_json::Value) -> bool {
    let base = job.text("metadata.generateName");
    let is_from_base = !base.is_empty() && job.name().strip_prefix(base).is_some_and(|suffix| suffix.len() == 5);
    is_from_base || job.annotation("raftsman.io/generated-name") == job.name()
}

#[cfg(test)]
mod tests {
    use crate::checkers::replay::fixtures::*;

    #[test]
    fn a_chosen_name_is_not_generated() {
        let cases = [("cron-b9t9d", "cron-", true), ("cron-nightly", "cron-", false), ("b9t9d", "", false)];
        for (name, base, expected) in cases {
            let job = serde_json::json!({"kind": "Job", "metadata": {"name": name, "generateName": base}});
            assert_eq!(super::has_generated_name(&job), expected, "{name}");
        }
    }

    #[test]
    fn a_job_must_not_vanish() {
        let names = ["a-cancel-n1", "a-short-n1"];
        let fields = serde_json::json!({"metadata": {"namespace": crate::probe::NAMESPACE}});
        let [cancelled, other] = names.map(|name| object("Job", name, "", fields.clone()));
        let [cancel, vanish] = names.map(|name| (name.to_owned(), None));
        assert_last_violates(super::check, [cancelled, other, cancel, vanish], "without a retired record");
    }
}

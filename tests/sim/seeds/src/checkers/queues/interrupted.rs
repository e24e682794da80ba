//! A Pod of a queued Job that is preempted, drained or lost with its node counts as neither failed nor succeeded.

use std::time::Duration;

use serde_json::Value;

use super::trace::{PodTimes, Trace};
use crate::checkers::replay::{Write, replay};
use crate::object::{Object, unix_time};
use crate::record::{Event, Findings};

/// How often an index may lose its node for free, unless the Job says otherwise.
const REQUEUE_LIMIT: i64 = 10;
/// A write can be recorded slightly after its response.
const OBSERVED_WITHIN: Duration = Duration::from_millis(100);

/// Whether a Pod of a queued Job was told to stop, by a preemption or a drain, before it ended.
fn is_interrupted(pod: &Value, job: &Value) -> bool {
    let is_drained = pod.condition("DisruptionTarget").is_some_and(|it| it["reason"] == "EvictionByEvictionAPI");
    let is_evicted = job.has("status.queue.eviction") && (pod.is_live() || pod.is_deleting());
    let was_running = pod.is_live() || pod.annotation("raftsman.io/interrupted") == "true";
    was_running && (pod.is_preempted() || is_drained || is_evicted)
}

pub fn check(trace: &Trace, findings: &mut Findings) {
    check_uncounted(trace, findings, is_interrupted);
}

/// The crash, reboot or loss of a node costs no retry and no time limit, and the interrupted attempt is no success.
pub fn check_outages(trace: &Trace, findings: &mut Findings) {
    let mut free = Vec::from_iter(trace.pods.values().filter(|it| it.job.has("status.queue") && trace.is_lost(it)));
    free.retain(|it| {
        !findings.exempts(is_beyond_limit(trace, it), "beyond the requeue limit")
            && !findings.exempts(was_overdue(trace, it), "time limit reached before")
            && !findings.exempts(was_deleted_first(trace, it), "deleted by a user before the outage was known")
    });
    check_uncounted(trace, findings, |pod, _| free.iter().any(|it| it.pod.uid() == pod.uid()));
    replay(trace.branch, |step| {
        let timed_out = |job: &Value| job.list("status.conditions").iter().any(|it| it["reason"] == "DeadlineExceeded");
        for job in step.writes("Job").filter(|job| timed_out(job.new) && !timed_out(job.old)) {
            for lost in free.iter().filter(|it| it.job.uid() == job.new.uid()) {
                check_time_limit(trace, findings, job, step.at, lost);
            }
        }
    });
}

/// A Job that times out `at` has had its whole time since it gave up the lost Pod.
fn check_time_limit(trace: &Trace, findings: &mut Findings, job: Write, at: Duration, lost: &PodTimes) {
    let given_up = lost.deleted.unwrap_or(lost.ended).min(lost.ended);
    let limits = ["spec.activeDeadlineSeconds", "status.queue.admission.runSeconds"];
    let limit = limits.iter().filter_map(|path| job.old.at(path).as_u64()).min().unwrap_or_default();
    if trace.killer(lost).is_some_and(|it| it.from <= given_up.min(at))
        && !findings.exempts(!trace.is_exact, "time limit: faults")
    {
        // Stored times are rounded down to seconds.
        findings.require(at.as_secs() + 1 >= given_up.as_secs() + limit, at, job.key, || {
            format!("has timed out, although its {limit} s start again after the loss of {}", lost.pod.name())
        });
    }
}

/// A user's deletion costs a retry on a healthy node too. It is counted at once, unless the node is known to be down.
fn was_deleted_first(trace: &Trace, lost: &PodTimes) -> bool {
    let pods = format!("Pod {}-", lost.job.name());
    let unknowing = lost.deleted.filter(|at| trace.outages_of(lost).all(|outage| *at < trace.resolved(outage)));
    trace.record.journal.iter().any(|entry| match (&entry.event, unknowing) {
        (Event::Action { verb, object, started, .. }, Some(at)) => {
            verb == "delete" && object.starts_with(&pods) && (*started..=entry.at + OBSERVED_WITHIN).contains(&at)
        }
        _ => false,
    })
}

fn is_beyond_limit(trace: &Trace, lost: &PodTimes) -> bool {
    let same_index = trace.pods_of(lost.job).filter(|it| it.pod.completion_index() == lost.pod.completion_index());
    let earlier = same_index.filter(|it| it.created < lost.created && trace.is_lost(it)).count() as i64;
    earlier >= lost.job.at("spec.requeueLimit").as_i64().unwrap_or(REQUEUE_LIMIT)
}

/// Whether a time limit had passed when the Pod's node went down.
fn was_overdue(trace: &Trace, lost: &PodTimes) -> bool {
    let Some(outage) = trace.killer(lost) else { return false };
    let (job, admission) = (lost.job, lost.job.at("status.queue.admission"));
    let admitted = if admission.has("minCount") { lost.bound.map(unix_time) } else { admission.time("time") };
    let limits =
        [(job.time("status.startTime"), job.at("spec.activeDeadlineSeconds")), (admitted, admission.at("runSeconds"))];
    let restarted = job.time("status.restarts.nodeFailureTime");
    limits
        .into_iter()
        .filter_map(|(start, limit)| Some(start.max(restarted)? + limit.as_i64()?))
        .any(|end| end <= unix_time(outage.from))
}

/// `is_interrupted` takes a Pod and its Job.
fn check_uncounted(trace: &Trace, findings: &mut Findings, is_interrupted: impl Fn(&Value, &Value) -> bool) {
    replay(trace.branch, |step| {
        for job in step.writes("Job").filter(|job| job.new.has("status.queue")) {
            let released = step.writes("Pod").filter(|pod| pod.old.is_uncounted() && !pod.new.is_uncounted());
            let own = released.map(|pod| pod.old).filter(|pod| pod.owner() == job.new.uid());
            let (interrupted, others): (Vec<_>, Vec<_>) = own.partition(|pod| is_interrupted(pod, job.new));
            // A Job that fails for another reason counts all its Pods as failed.
            let has_other_cause = |failure: &Value| {
                !matches!(failure.text("reason"), "BackoffLimitExceeded" | "FailedIndexes")
                    || others.iter().any(|pod| !pod.is_live() || pod.is_deleting())
            };
            if job.old.condition("FailureTarget").is_some()
                || job.new.condition("FailureTarget").is_some_and(has_other_cause)
            {
                interrupted.iter().for_each(|_| findings.exempt("Job fails for another reason"));
                continue;
            }
            let counted = job.increase("status.failed") + job.increase("status.succeeded");
            let successes = others.iter().filter(|pod| pod.text("status.phase") == "Succeeded").count();
            let is_explained = counted <= others.len() as i64 && job.increase("status.succeeded") <= successes as i64;
            for pod in interrupted {
                findings
                    .require(is_explained, step.at, job.key, || format!("counts its interrupted Pod {}", pod.name()));
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::fixtures::Script;

    #[test]
    fn a_preempted_pod_must_not_be_counted() {
        for (counter, violations) in [("terminating", 0), ("failed", 1), ("succeeded", 1)] {
            let mut script = Script::new();
            script.run("a", "red", 4, &["n1"]).preempt("a-0");
            script.commit([("a-0", json!({"metadata": {"finalizers": []}})), ("a", json!({"status": {counter: 1}}))]);
            script.expect(super::check, violations);
        }
    }

    #[test]
    fn a_lost_pod_counts_only_if_a_user_deletes_it_before_the_loss_is_known() {
        for (deleted, after, violations) in [("Pod a-*", 3, 0), ("Pod other-*", 3, 1), ("Pod a-*", 30, 1)] {
            let mut script = Script::new();
            script.run("a", "red", 4, &["n1", "n1"]).crash("n1").wait(after).act("delete", deleted);
            script.set_time("a-0", "metadata.deletionTimestamp", 30);
            script.commit([("a-0", json!({"metadata": {"finalizers": []}})), ("a", json!({"status": {"failed": 1}}))]);
            script.commit([("a-1", json!({"metadata": {"finalizers": []}})), ("a", json!({"status": {"active": 0}}))]);
            script.expect(super::check_outages, violations);
        }
    }
}

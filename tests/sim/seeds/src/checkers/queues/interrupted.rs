//! A preempted or drained Pod of a queued Job counts as neither failed nor succeeded.

use serde_json::Value;

use super::trace::Trace;
use crate::checkers::replay::replay;
use crate::object::Object;
use crate::record::Findings;

/// Whether a Pod of a queued Job was told to stop, by a preemption or a drain, before it ended.
fn is_interrupted(pod: &Value, job: &Value) -> bool {
    let is_drained = pod.condition("DisruptionTarget").is_some_and(|it| it["reason"] == "EvictionByEvictionAPI");
    let is_evicted = job.has("status.queue.eviction") && (pod.is_live() || pod.is_deleting());
    let was_running = pod.is_live() || pod.annotation("raftsman.io/interrupted") == "true";
    was_running && (pod.is_preempted() || is_drained || is_evicted)
}

pub fn check(trace: &Trace, findings: &mut Findings) {
    replay(trace.branch, |step| {
        for job in step.writes("Job").filter(|job| job.new.has("status.queue")) {
            let released = step.writes("Pod").filter(|pod| pod.old.is_uncounted() && !pod.new.is_uncounted());
            let own = released.map(|pod| pod.old).filter(|pod| pod.owner() == job.new.uid());
            let (interrupted, others): (Vec<_>, Vec<_>) = own.partition(|pod| is_interrupted(pod, job.new));
            // A Job that fails for another reason counts all its Pods as failed.
            let has_other_cause = |failure: &Value| failure["reason"] != "BackoffLimitExceeded" || !others.is_empty();
            if job.old.condition("FailureTarget").is_some()
                || job.new.condition("FailureTarget").is_some_and(has_other_cause)
            {
                interrupted.iter().for_each(|_| findings.exempt("Job fails for another reason"));
                continue;
            }
            let counted = job.increase("status.failed") + job.increase("status.succeeded");
            for pod in interrupted {
                findings.require(counted <= others.len() as i64, step.at, job.key, || {
                    format!("counts its interrupted Pod {}", pod.name())
                });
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
}

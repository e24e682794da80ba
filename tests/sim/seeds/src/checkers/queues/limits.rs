//! No Pod holds quota beyond a time limit plus its grace period. Only limits that a Pod has reached count as checks.

use std::time::Duration;

use serde_json::Value;

use super::trace::{REACTION, Trace};
use crate::object::Object;
use crate::record::Findings;

pub fn check(trace: &Trace, findings: &mut Findings) {
    let seconds = |value: &Value| value.as_u64().map(Duration::from_secs);
    for times in trace.pods.values().filter(|it| it.job.has("status.queue")) {
        let (job, queue) = (times.job, trace.state_at(times.created).queue_of(times.job));
        // Nothing can stop a Pod while its node is down, and the loss of any Pod starts its Job's run time again.
        let resolved =
            |pod| trace.outages_of(pod).filter(|it| it.from <= times.ended).map(|it| trace.resolved(it)).max();
        let reachable = resolved(times).unwrap_or_default();
        let restarted =
            trace.pods_of(job).filter(|it| it.ended >= times.created).filter_map(resolved).max().unwrap_or_default();
        let mut require = |due: Duration, grace: Duration, limit: &str| {
            if times.ended + Duration::from_secs(1) >= due && !findings.exempts(!trace.is_exact, "faults") {
                let deadline = trace.deadline(trace.deadline(due.max(reachable)) + grace - REACTION);
                findings.require(times.ended <= deadline, deadline, times.key, || {
                    format!("holds quota until {:.1?}, beyond its {limit}", times.ended)
                });
            }
        };
        let grace = seconds(job.at("spec.template.spec.terminationGracePeriodSeconds")).unwrap_or_default();
        let grace = grace.min(time_to_stop(times.pod).unwrap_or_default());
        let own = seconds(job.at("spec.activeDeadlineSeconds")).or(queue.setting("default-run-time"));
        if let Some((limit, started)) = own.into_iter().chain(queue.setting("max-run-time")).min().zip(times.started) {
            require(started.max(restarted) + limit, grace, "run time");
        }
        // A Pod of a later wave waits for the Job's own Pods.
        if let Some((limit, bound)) =
            queue.setting("requeue-after").zip(times.bound).filter(|_| times.started.is_none())
        {
            require(bound + limit, grace, "time to start");
        }
        if let Some(victim) = trace.victims.iter().find(|it| it.uids().any(|uid| uid == times.pod.uid())) {
            let grace = queue.setting("max-grace-period").map_or(grace, |max| max.min(grace));
            require(victim.at, grace, "grace period");
        }
    }
}

/// How much of its grace period a simulated container would use.
fn time_to_stop(pod: &Value) -> Option<Duration> {
    let setting =
        pod.annotation("raftsman.io/simulate").as_str()?.split(',').find_map(|it| it.strip_prefix("stop="))?;
    setting.strip_suffix('s')?.parse().ok().map(Duration::from_secs)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::fixtures::Script;

    #[test]
    fn a_pod_must_end_at_its_queues_limit() {
        for (seconds, violations) in [(10, 0), (20, 1)] {
            let mut script = Script::new();
            script.commit([("red", json!({"metadata": {"annotations": {"raftsman.io/max-run-time": "10s"}}}))]);
            script.run("a", "red", 4, &["n1"]).wait(seconds).end("a-0", "Failed").expect(super::check, violations);
        }
    }
}

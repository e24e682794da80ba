//! Whether stdout has the output of an interrupted attempt as well as that of its replacement.

use std::collections::BTreeSet;

use api::why::reason;
use api::{checkpoint, requeue, silence};
use proto::batch_v1::{JobFailure, JobStatus};

const INTERRUPTIONS: [&str; 9] = [
    reason::EVICTED,
    reason::DELETED,
    silence::NODE_LOST,
    silence::NODE_UNREACHABLE,
    requeue::NODE_FAILURE,
    requeue::LIMIT_EXCEEDED,
    "NodeShutdown",
    "Unknown",
    "ContainerStatusUnknown",
];

/// `printed`: the Pods that have written to stdout. Retries after the command's own failures do not count, and neither do the
/// continuations that it has asked for.
pub fn by_interruption(status: &JobStatus, printed: &BTreeSet<String>) -> bool {
    // The names of a task's Pods differ only in their last five characters.
    let tasks: BTreeSet<&str> = printed.iter().map(|pod| api::meta::cut(pod, pod.len().saturating_sub(5))).collect();
    let was_interrupted = status.earlier_run_seconds > 0
        || status.queue.as_ref().is_some_and(|queue| !queue.interruptions.is_empty())
        || status.failures.iter().chain(&status.incidents).any(|it| INTERRUPTIONS.contains(&it.reason.as_str()));
    let continued = status.incidents.iter().filter(|it| it.reason == checkpoint::CONTINUED);
    let pods = |it: &JobFailure| usize::try_from(it.pods).unwrap_or_default();
    printed.len() - tasks.len()
        > if was_interrupted { 0 } else { status.failures.iter().chain(continued).map(pods).sum() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_interruption_of_a_task_that_has_printed_counts() {
        for (status, pods, expected) in [
            ("{}", "a-bbbbb a-ccccc", true),
            ("{}", "a-0-bbbbb a-1-ccccc", false),
            ("{}", "a-0-bbbbb a-1-ccccc a-1-ddddd", true),
            (r#"{"earlierRunSeconds": 3}"#, "a-bbbbb", false),
            (r#"{"failures": [{"reason": "Error", "pods": 1}]}"#, "a-bbbbb a-ccccc", false),
            (r#"{"failures": [{"reason": "Evicted", "pods": 1}]}"#, "a-bbbbb a-ccccc", true),
            (r#"{"incidents": [{"reason": "Continued", "pods": 1}]}"#, "a-bbbbb a-ccccc", false),
        ] {
            let parsed = proto::json::decode(status.as_bytes()).unwrap().value;
            assert_eq!(
                by_interruption(&parsed, &pods.split(' ').map(Into::into).collect()),
                expected,
                "{status} {pods}"
            );
        }
    }
}

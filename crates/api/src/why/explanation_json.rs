//! An explanation as JSON.

use proto::batch_v1::{JobUsage, JobVerdict};
use proto::raftsman_v1::{FailureGroup, JobExplanation, LiveContainer, LiveUsage, SizeSuggestion};
use serde_json::{Value, json};

use super::{failure, queue_text};
use crate::cause::CauseJson;
use crate::time;

/// What `job why -o json` prints. Every key is always present.
pub fn to_json(explanation: &JobExplanation) -> Value {
    let verdict = explanation.verdict.clone().unwrap_or_default();
    json!({
        "namespace": explanation.namespace,
        "name": explanation.name,
        "uid": explanation.uid,
        "deleted": explanation.deleted,
        "retired": explanation.retired,
        "state": explanation.state,
        "reason": explanation.reason,
        "message": explanation.message,
        "causes": CauseJson::all(&explanation.causes),
        "nextStep": explanation.next_step,
        "conditionReason": explanation.condition_reason,
        "failures": explanation.failures.iter().map(group_to_json).collect::<Vec<_>>(),
        "verdict": verdict.verdict,
        "cronJob": verdict.cron_job,
        "scheduledTime": scheduled_time(&verdict),
        "rootCause": explanation.root_cause.as_ref().map(root_cause_to_json),
        "outdated": explanation.outdated.as_ref().map(crate::lineage::to_json),
        "rootCauses": explanation.root_causes.iter().map(root_cause_to_json).collect::<Value>(),
        "changes": explanation.changes,
        "notes": explanation.notes,
        "runSeconds": explanation.run_seconds,
        "usage": explanation.usage.map(usage_to_json),
        "live": explanation.live.as_ref().map(live_to_json),
        "pace": explanation.pace.as_ref().map(crate::tasks::pace::to_json),
        "suggestion": explanation.suggestion.as_ref().map(suggestion_to_json),
        "logNotice": explanation.log_notice,
        "queue": explanation.queue.as_ref().map(queue_text::place_json),
    })
}

fn group_to_json(group: &FailureGroup) -> Value {
    let failure = group.failure.clone().unwrap_or_default();
    json!({
        "summary": group.summary,
        "nextStep": group.next_step,
        "reason": failure.reason,
        "container": failure.container,
        "init": failure.init,
        "exitCode": failure.exit_code,
        "signal": failure.exit_code.and_then(failure::signal_name).unwrap_or_default(),
        "message": failure.message,
        "causes": CauseJson::all(&failure.causes),
        "pods": failure.pods,
        "decisivePods": failure.decisive_pods,
        "ignored": failure.ignored,
        "lastPod": failure.last_pod,
        "lastNode": failure.last_node,
        "lastTime": time::opt(&failure.last_time).map(time::rfc3339).unwrap_or_default(),
        "logPod": group.log_pod,
        "logLines": group.log_lines,
        "logsRead": group.logs_read,
        "logsMatching": group.logs_matching,
    })
}

fn usage_to_json(usage: JobUsage) -> Value {
    json!({
        "peakMemoryBytes": usage.peak_memory_bytes,
        "cpuMilliseconds": usage.cpu_milliseconds,
        "incomplete": usage.incomplete,
    })
}

fn scheduled_time(run: &JobVerdict) -> Option<String> {
    time::opt(&run.scheduled_time).map(time::rfc3339)
}

fn root_cause_to_json(root: &JobVerdict) -> Value {
    json!({
        "job": root.job,
        "uid": root.uid,
        "cronJob": root.cron_job,
        "scheduledTime": scheduled_time(root),
        "verdict": root.verdict,
        "reason": root.reason,
        "message": root.message,
    })
}

fn live_to_json(live: &LiveUsage) -> Value {
    let container = |it: &LiveContainer| {
        json!({
            "name": it.name,
            "pods": it.pods,
            "memoryBytes": it.memory_bytes,
            "peakMemoryBytes": it.peak_memory_bytes,
            "cpuMilliseconds": it.cpu_milliseconds,
            "cpuMillicores": it.cpu_millicores,
            "memoryRequestBytes": it.memory_request_bytes,
            "memoryLimitBytes": it.memory_limit_bytes,
            "cpuRequestMillicores": it.cpu_request_millicores,
            "cpuLimitMillicores": it.cpu_limit_millicores,
        })
    };
    json!({
        "containers": live.containers.iter().map(container).collect::<Value>(),
        "runningPods": live.running_pods,
        "measuredPods": live.measured_pods,
        "incomplete": live.measured_pods < live.running_pods,
    })
}

fn suggestion_to_json(size: &SizeSuggestion) -> Value {
    json!({
        "runs": size.runs,
        "peakMemoryBytes": size.peak_memory_bytes,
        "memory": size.memory,
        "cpu": size.cpu,
        "message": size.message,
    })
}

//! `GET /ui/api/explain`: what `raftsman job why` prints.

use api::quantity::Quantity;
use api::resources::parse_amounts;
use api::status::StatusError;
use api::why::usage;
use proto::batch_v1::Job;
use proto::raftsman_v1::{FailureGroup, JobExplanation};
use serde_json::{Value, json};

use super::call::{Call, non_empty};
use super::params::Params;

pub(super) async fn get(call: &Call) -> Result<Value, StatusError> {
    call.params.require_object(true)?;
    let Params { namespace, name, uid, .. } = &call.params;
    let explanation = call.sources.explainer.explain(&call.ctx, namespace, name, uid).await?;
    let job = call.subject().await?.job;
    let failure = |group: &FailureGroup| {
        let failure = group.failure.clone().unwrap_or_default();
        json!({
            "cause": api::why::describe(&failure),
            "summary": group.summary,
            "nextStep": group.next_step,
            "pods": failure.pods,
            "pod": non_empty(&group.log_pod).unwrap_or(&failure.last_pod),
            "container": failure.container,
            "lines": group.log_lines,
        })
    };
    let mut value = usage(&job, &explanation);
    value["why"] = json!(explanation.message);
    value["nextStep"] = json!(explanation.next_step);
    value["notes"] = json!(explanation.notes);
    value["notice"] = json!(non_empty(&explanation.log_notice));
    value["failures"] = explanation.failures.iter().map(failure).collect();
    Ok(value)
}

/// The request and the limit of the container that requests most.
fn size(job: &Job, resource: &str, amount: fn(&Quantity) -> i64) -> (Option<i64>, Option<i64>) {
    let pod = job.spec.as_ref().and_then(|spec| spec.template.as_ref()?.spec.as_ref());
    let sizes = pod.iter().flat_map(|pod| &pod.containers).filter_map(|container| {
        let resources = container.resources.as_ref()?;
        let [request, limit] =
            [&resources.requests, &resources.limits].map(|all| parse_amounts(all).get(resource).map(amount));
        Some((request.or(limit), limit))
    });
    sizes.max().unwrap_or_default()
}

/// The fields of `Explanation` that are about usage.
fn usage(job: &Job, explanation: &JobExplanation) -> Value {
    let (ended, suggestion) = (explanation.usage.unwrap_or_default(), explanation.suggestion.as_ref());
    let running = || explanation.live.iter().flat_map(|live| &live.containers);
    // The containers that have ended in a running Pod are in neither figure.
    let at_least = ended.incomplete || explanation.live.is_some();
    let positive = |amount: i64| (amount > 0).then_some(amount);
    let peak = running().map(|container| container.peak_memory_bytes).fold(ended.peak_memory_bytes, i64::max);
    let cpu_time =
        running().map(|container| container.cpu_milliseconds).fold(ended.cpu_milliseconds, i64::saturating_add);
    // With several Pods, the Job's run time does not tell for how long each of them ran.
    let pods = job
        .status
        .as_ref()
        .map_or(0, |status| status.succeeded.saturating_add(status.failed).saturating_add(status.active));
    let average = explanation.run_seconds.filter(|_| pods == 1).and_then(positive).zip(positive(cpu_time));
    let live_average = running().map(|container| container.cpu_millicores).max();
    let failures = job.status.iter().flat_map(|status| &status.failures);
    let after_oom = failures
        .filter_map(|failure| usage::more_memory(job, failure))
        .max()
        .map(|bytes| Quantity::bytes(bytes).to_string());
    let (memory, cpu) = (size(job, "memory", Quantity::value), size(job, "cpu", Quantity::millis));
    let basis =
        suggestion.map(|it| format!("from {} successful {}", it.runs, if it.runs == 1 { "run" } else { "runs" }));
    json!({
        "memory": {
            "used": positive(peak),
            "atLeast": at_least,
            "now": running().map(|container| container.memory_bytes).max(),
            "request": memory.0,
            "limit": memory.1,
            "suggested": suggestion.map(|it| &it.memory).or(after_oom.as_ref()),
            "basis": after_oom.as_ref().map(|_| "it ran out of memory").or(basis.as_deref()),
        },
        "cpu": {
            "used": live_average.or(average.map(|(seconds, milliseconds)| milliseconds / seconds)),
            "atLeast": at_least,
            "request": cpu.0,
            "limit": cpu.1,
            "suggested": suggestion.and_then(|it| non_empty(&it.cpu)),
            "basis": basis,
        },
        "cpuMilliseconds": positive(cpu_time),
    })
}

#[cfg(test)]
mod tests {
    use proto::batch_v1::JobUsage;
    use proto::raftsman_v1::{LiveContainer, LiveUsage};

    use super::*;

    #[test]
    fn running_pods_add_to_the_usage_and_make_it_a_lower_bound() {
        let container =
            LiveContainer { memory_bytes: 30, peak_memory_bytes: 50, cpu_milliseconds: 5, ..LiveContainer::default() };
        let of = |measured_pods| {
            let live = Some(LiveUsage { containers: vec![container.clone()], running_pods: 2, measured_pods });
            let ended = Some(JobUsage { peak_memory_bytes: 40, cpu_milliseconds: 7, incomplete: false });
            usage(&Job::default(), &JobExplanation { usage: ended, live, ..JobExplanation::default() })
        };
        let (whole, partial) = (of(2), of(1));
        assert_eq!([&whole["memory"]["used"], &whole["memory"]["now"], &whole["cpuMilliseconds"]], [50, 30, 12]);
        assert_eq!([&whole["memory"]["atLeast"], &partial["memory"]["atLeast"]], [true, true]);
    }
}

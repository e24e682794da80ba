//! `GET /ui/api/explain`: what `raftsman job why` prints.

use api::quantity::Quantity;
use api::resources::parse_amounts;
use api::status::StatusError;
use api::why::usage;
use proto::batch_v1::Job;
use proto::raftsman_v1::{FailureGroup, JobExplanation};

use super::call::{Call, non_empty};
use super::contract::responses;
use super::params::Params;

responses!(
    /// `GET /ui/api/explain?ns=&name=&uid=`: the Job's usage, and its failures with their last log lines. It reads logs and
    /// asks nodes, so fetch it when `job.why` or `job.failed` changes, and every few seconds at most.
    pub(super) struct Explanation {
        /// Like `JobRow.why`, with the last log line if the caller may read logs.
        why: String,
        causes: Vec<Cause>,
        next_step: String,
        /// What else the nodes have reported, such as OOM kills before a restart.
        notes: Vec<String>,
        /// Why log lines are missing, if they are.
        notice: Option<String>,
        failures: Vec<Failure>,
        /// The estimated time until the last task ends.
        seconds_left: Option<i64>,
        #[serde(flatten)]
        usage: JobResources,
    }

    /// The typed form of a message. `docs/reference/causes.md` lists the types.
    struct Cause {
        r#type: String,
        name: String,
        count: i64,
    }

    /// The Pods that failed in the same way.
    struct Failure {
        /// The cause in one word, such as Error or OOMKilled.
        reason: String,
        /// The cause in one line, such as "exit 1".
        cause: String,
        /// Such as "37 of 40 Pods: exit 1, connection refused".
        summary: String,
        next_step: String,
        pods: i32,
        /// One of these Pods.
        pod: String,
        /// Its index, in a sweep.
        index: Option<i32>,
        container: String,
        /// The last log lines of that container.
        lines: Vec<String>,
    }

    struct JobResources {
        memory: Usage,
        cpu: Usage,
        cpu_milliseconds: Option<i64>,
    }

    /// The usage of one resource by the container that used most: memory in bytes, or CPU in millicores.
    struct Usage {
        /// The peak of memory, or the average of CPU.
        used: Option<i64>,
        /// `used` is a lower bound.
        at_least: bool,
        /// The memory of a running Job.
        now: Option<i64>,
        request: Option<i64>,
        limit: Option<i64>,
        /// A quantity, such as `2Gi`.
        suggested: Option<String>,
        /// What the suggestion is based on.
        basis: Option<String>,
    }
);

pub(super) async fn get(call: &Call) -> Result<Explanation, StatusError> {
    call.params.require_object(true)?;
    let Params { namespace, name, uid, .. } = &call.params;
    let explanation = call.sources.explainer.explain(&call.ctx, namespace, name, uid).await?;
    let job = call.subject().await?.job;
    let failure = |group: FailureGroup| {
        let failure = group.failure.unwrap_or_default();
        let pod = non_empty(&group.log_pod).unwrap_or_else(|| failure.last_pod.clone());
        Failure {
            cause: api::why::describe(&failure),
            reason: failure.reason,
            summary: group.summary,
            next_step: group.next_step,
            pods: failure.pods,
            index: super::parameters::upload(&job).and(api::indexes::of_pod_name(&pod)),
            pod,
            container: failure.container,
            lines: group.log_lines,
        }
    };
    Ok(Explanation {
        usage: usage(&job, &explanation),
        seconds_left: explanation.pace.as_ref().and_then(|pace| pace.seconds_left),
        why: explanation.message,
        causes: explanation
            .causes
            .into_iter()
            .map(|it| Cause { r#type: it.r#type, name: it.name, count: it.count })
            .collect(),
        next_step: explanation.next_step,
        notes: explanation.notes,
        notice: non_empty(&explanation.log_notice),
        failures: explanation.failures.into_iter().map(failure).collect(),
    })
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

fn usage(job: &Job, explanation: &JobExplanation) -> JobResources {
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
    JobResources {
        memory: Usage {
            used: positive(peak),
            at_least,
            now: running().map(|container| container.memory_bytes).max(),
            request: memory.0,
            limit: memory.1,
            basis: after_oom.as_ref().map(|_| "it ran out of memory".to_owned()).or_else(|| basis.clone()),
            suggested: suggestion.map(|it| it.memory.clone()).or(after_oom),
        },
        cpu: Usage {
            used: live_average.or(average.map(|(seconds, milliseconds)| milliseconds / seconds)),
            at_least,
            now: None,
            request: cpu.0,
            limit: cpu.1,
            suggested: suggestion.and_then(|it| non_empty(&it.cpu)),
            basis,
        },
        cpu_milliseconds: positive(cpu_time),
    }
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
        assert_eq!([whole.memory.used, whole.memory.now, whole.cpu_milliseconds], [50, 30, 12].map(Some));
        assert_eq!([whole.memory.at_least, partial.memory.at_least], [true, true]);
    }
}

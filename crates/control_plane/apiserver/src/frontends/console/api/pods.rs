//! The rows of a Job's Pods, and the strip that shows all of them over time.

use std::collections::BTreeMap;

use api::meta::Object;
use api::quantity::Quantity;
use api::time::Instant;
use api::{checkpoint, condition, indexes, job_state, why};
use proto::core_v1::{ContainerStateTerminated, ContainerStatus, Pod};
use proto::raftsman_v1::LogRun;

use super::call::{millis, non_empty};
use super::contract::{Time, responses, words};
use super::params::Params;
use super::summaries::Summary;
use super::window::Window;

pub(super) const STATES: [PodState; 5] =
    [PodState::Waiting, PodState::Starting, PodState::Running, PodState::Succeeded, PodState::Failed];
const BUCKETS_MAX: i64 = 120;
/// The instants in each bucket at which Pods are counted.
const SAMPLES: usize = 16;

words!(
    #[derive(Default)]
    pub(super) enum PodState {
        #[default]
        Waiting,
        Starting,
        Running,
        Succeeded,
        Failed,
    }
);

responses!(
    /// Failed Pods by exit code, then unfinished ones, then the rest.
    pub(super) struct PodsWindow {
        #[serde(flatten)]
        window: Window<PodRow, PodState>,
    }

    /// Its bar is waiting from `created`, starting from `scheduled`, and running from `started` until `ended`.
    struct PodRow {
        name: String,
        state: PodState,
        /// Such as "exit 1", "OOMKilled" or "ImagePullBackOff". May be empty.
        reason: String,
        index: Option<u32>,
        node: Option<String>,
        exit_code: Option<i32>,
        restarts: i32,
        created: Time,
        scheduled: Option<Time>,
        started: Option<Time>,
        ended: Option<Time>,
        peak_memory_bytes: Option<i64>,
        /// The Pod was deleted, and the row comes from the log archive.
        deleted: Option<bool>,
    }

    /// All Pods of a Job over time, in at most 120 buckets of `step` milliseconds. The arrays have the same length.
    pub(super) struct Strip {
        start: Time,
        step: i64,
        /// The most Pods that were waiting or starting at one instant in each bucket.
        waiting: Vec<i64>,
        running: Vec<i64>,
        /// The Pods that succeeded in each bucket.
        succeeded: Vec<i64>,
        failed: Vec<i64>,
    }

    #[derive(Clone, Copy, Debug, Default)]
    pub(super) struct Resources {
        cpu_millis: i64,
        memory_bytes: i64,
        gpus: i64,
        pods: i64,
    }
);

#[derive(Clone, Debug, Default)]
pub(super) struct PodSummary {
    pub name: Box<str>,
    /// The name and UID of the Job that controls it.
    pub job: Option<(Box<str>, Box<str>)>,
    pub requests: Resources,
    state: PodState,
    reason: Box<str>,
    index: Option<u32>,
    node: Box<str>,
    exit_code: Option<i32>,
    restarts: i32,
    created: i64,
    scheduled: Option<i64>,
    started: Option<i64>,
    ended: Option<i64>,
    peak_memory_bytes: Option<i64>,
    is_deleted: bool,
}

impl Resources {
    pub fn of(amounts: &BTreeMap<String, Quantity>) -> Resources {
        let gpus = amounts.iter().filter(|(name, _)| name.ends_with("/gpu"));
        Resources {
            cpu_millis: amounts.get("cpu").map_or(0, Quantity::millis),
            memory_bytes: amounts.get("memory").map_or(0, Quantity::value),
            gpus: gpus.fold(0, |sum: i64, (_, amount)| sum.saturating_add(amount.value())),
            pods: amounts.get("pods").map_or(0, Quantity::value),
        }
    }

    pub fn plus(self, other: Resources) -> Resources {
        Resources {
            cpu_millis: self.cpu_millis.saturating_add(other.cpu_millis),
            memory_bytes: self.memory_bytes.saturating_add(other.memory_bytes),
            gpus: self.gpus.saturating_add(other.gpus),
            pods: self.pods.saturating_add(other.pods),
        }
    }
}

impl Summary for PodSummary {
    type Kind = Pod;

    fn of(mut pod: Pod, _: Instant) -> PodSummary {
        let (spec, status) = (pod.spec.take().unwrap_or_default(), pod.status.take().unwrap_or_default());
        let is_continued = checkpoint::is_continued(pod.meta(), &status);
        let state = match status.phase.as_str() {
            "Succeeded" => PodState::Succeeded,
            "Failed" if is_continued => PodState::Succeeded,
            "Failed" => PodState::Failed,
            "Running" => PodState::Running,
            _ if spec.node_name.is_empty() => PodState::Waiting,
            _ => PodState::Starting,
        };
        let containers = || status.container_statuses.iter().chain(&status.init_container_statuses);
        let exits = || containers().filter_map(terminated);
        let is_interrupted = pod.annotation(job_state::INTERRUPTED).is_some();
        let (reason, exit_code) = match state {
            PodState::Succeeded if is_continued => (checkpoint::CONTINUED.to_owned(), None),
            PodState::Succeeded => (String::new(), Some(0)),
            PodState::Failed => {
                let cause =
                    why::pod::failure(&spec, &status, is_interrupted).map(|failure| failure.cause).unwrap_or_default();
                (cause.exit_code.map(|code| exit_reason(&cause.reason, code)).unwrap_or(cause.reason), cause.exit_code)
            }
            _ if pod.is_deleting() => ("Terminating".to_owned(), None),
            _ => (why::pod::wait(&spec, &status).map(|(wait, _)| wait.reason).unwrap_or_default(), None),
        };
        let created = millis(&pod.meta().creation_timestamp).unwrap_or_default();
        let scheduled = condition::find(&status.conditions, "PodScheduled").filter(|bound| bound.status == "True");
        let last_change = || status.conditions.iter().filter_map(|one| millis(&one.last_transition_time)).max();
        let ended = exits().filter_map(|exit| millis(&exit.finished_at)).max().or_else(last_change);
        let owner = pod.controller().filter(|owner| owner.kind == "Job");
        PodSummary {
            name: pod.name().into(),
            job: owner.map(|owner| (owner.name.as_str().into(), owner.uid.as_str().into())),
            requests: match api::files::has_only_files_left(&status) {
                true => Resources::default(),
                false => Resources { pods: 1, ..Resources::of(&api::resources::requests_of_containers(&spec)) },
            },
            state,
            reason: reason.into(),
            index: pod.annotation(indexes::INDEX).and_then(|index| index.parse().ok()),
            node: spec.node_name.as_str().into(),
            exit_code,
            restarts: containers().map(|container| container.restart_count).fold(0, i32::saturating_add),
            created,
            scheduled: scheduled.and_then(|bound| millis(&bound.last_transition_time)),
            started: status.container_statuses.iter().filter_map(started).min(),
            ended: matches!(state, PodState::Succeeded | PodState::Failed).then(|| ended.unwrap_or(created)),
            peak_memory_bytes: exits().filter_map(|exit| exit.peak_memory_bytes).max(),
            is_deleted: false,
        }
    }
}

fn terminated(container: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    container.state.as_ref()?.terminated.as_ref()
}

/// The earliest start that the status still has.
fn started(container: &ContainerStatus) -> Option<i64> {
    let states = container.last_state.iter().chain(&container.state);
    let times = states.flat_map(|state| {
        let running = state.running.iter().map(|running| &running.started_at);
        running.chain(state.terminated.iter().map(|exit| &exit.started_at))
    });
    // A container that could not be started has the epoch as its start time.
    times.filter_map(millis).filter(|at| *at > 0).min()
}

fn exit_reason(reason: &str, code: i32) -> String {
    match (reason, why::signal_name(code)) {
        ("" | "Error", Some(signal)) => format!("exit {code} ({signal})"),
        ("" | "Error", None) => format!("exit {code}"),
        _ => reason.to_owned(),
    }
}

/// The deleted Pods among the runs of the log archive.
pub(super) fn deleted(runs: &[LogRun]) -> Vec<PodSummary> {
    // The last run of each container, by Pod.
    let mut pods: BTreeMap<&str, BTreeMap<(bool, &str), &LogRun>> = BTreeMap::new();
    for run in runs.iter().filter(|run| !run.pod_exists) {
        let last = pods.entry(&run.pod).or_default().entry((run.init, &run.container)).or_insert(run);
        if run.run > last.run {
            *last = run;
        }
    }
    let summary = |containers: BTreeMap<(bool, &str), &LogRun>| {
        let first = *containers.values().next()?;
        // If a main container has run, the init containers have succeeded, and how sidecars ended does not count.
        let deciding = || containers.values().filter(|run| run.init == first.init);
        let failure = deciding().find(|run| run.exit_code != Some(0));
        let has_failed = failure.is_some() || first.init;
        let started = deciding().filter_map(|run| millis(&run.started_at)).filter(|at| *at > 0).min();
        let created = millis(&first.pod_created_at).or(started).unwrap_or_default();
        Some(PodSummary {
            name: first.pod.as_str().into(),
            state: if has_failed { PodState::Failed } else { PodState::Succeeded },
            reason: failure.and_then(|run| Some(exit_reason(&run.reason, run.exit_code?))).unwrap_or_default().into(),
            index: first.index,
            node: first.node.as_str().into(),
            exit_code: if has_failed { failure.and_then(|run| run.exit_code) } else { Some(0) },
            restarts: containers.values().map(|run| run.run as i32).fold(0, i32::saturating_add),
            created,
            started,
            ended: containers.values().filter_map(|run| millis(&run.finished_at)).max().or(started).or(Some(created)),
            is_deleted: true,
            ..PodSummary::default()
        })
    };
    pods.into_values().filter_map(summary).collect()
}

pub(super) fn window(mut pods: Vec<&PodSummary>, params: &Params) -> PodsWindow {
    if !params.words.is_empty() {
        pods.retain(|pod| params.matches(&format!("{} {} {}", pod.name, pod.node, pod.reason).to_lowercase()));
    }
    let key = |pod: &PodSummary| {
        let has_failed = pod.state == PodState::Failed;
        (!has_failed, pod.state == PodState::Succeeded, pod.exit_code.filter(|_| has_failed), pod.index, pod.created)
    };
    let window =
        Window::of(pods, params, |pod| pod.state, |a, b| key(a).cmp(&key(b)).then_with(|| a.name.cmp(&b.name)));
    let row = |pod: &PodSummary| PodRow {
        name: pod.name.to_string(),
        state: pod.state,
        reason: pod.reason.to_string(),
        index: pod.index,
        node: non_empty(&pod.node),
        exit_code: pod.exit_code,
        restarts: pod.restarts,
        created: pod.created,
        scheduled: pod.scheduled,
        started: pod.started,
        ended: pod.ended,
        peak_memory_bytes: pod.peak_memory_bytes,
        deleted: pod.is_deleted.then_some(true),
    };
    PodsWindow { window: window.map(row) }
}

/// Takes one pass over the Pods, however long each of them ran. `None` if there are none.
pub(super) fn strip(pods: &[&PodSummary], now: i64) -> Option<Strip> {
    let start = pods.iter().map(|pod| pod.created).min()?;
    let end = pods.iter().map(|pod| pod.ended.unwrap_or(now)).max()?.max(start);
    // Whole seconds, because the times of Pods have no finer resolution.
    let step = ((end - start) / BUCKETS_MAX / 1000 + 1) * 1000;
    let bucket = |at: i64| ((at.clamp(start, end) - start) / step) as usize;
    let count = bucket(end) + 1;
    let samples = count * SAMPLES;
    // The first sample that is not before `at`. Without a time, the one after the last.
    let sample = |at: Option<i64>| {
        at.map_or(samples, |at| (((at.clamp(start, end) - start) * SAMPLES as i64 + step - 1) / step) as usize)
    };
    // `waiting` and `running` hold the differences between samples.
    let (mut waiting, mut running) = (vec![0_i64; samples + 1], vec![0_i64; samples + 1]);
    let (mut succeeded, mut failed) = (vec![0; count], vec![0; count]);
    let span = |differences: &mut [i64], first: usize, after: usize| {
        differences[first] += 1;
        differences[after.max(first)] -= 1;
    };
    for pod in pods {
        span(&mut waiting, sample(Some(pod.created)), sample(pod.started.or(pod.ended)));
        span(&mut running, sample(pod.started.or(pod.ended)), sample(pod.ended));
        match (pod.state, pod.ended) {
            (PodState::Succeeded, Some(at)) => succeeded[bucket(at)] += 1,
            (_, Some(at)) => failed[bucket(at)] += 1,
            (_, None) => {}
        }
    }
    let peaks = |mut differences: Vec<i64>| -> Vec<i64> {
        (1..samples).for_each(|index| differences[index] += differences[index - 1]);
        differences.chunks_exact(SAMPLES).map(|bucket| bucket.iter().copied().max().unwrap_or(0)).collect()
    };
    Some(Strip { start, step, waiting: peaks(waiting), running: peaks(running), succeeded, failed })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::params;
    use super::*;

    fn pod(state: PodState, created: i64, started: Option<i64>, ended: Option<i64>) -> PodSummary {
        let millis = |seconds: i64| seconds * 1000;
        PodSummary {
            state,
            created: millis(created),
            started: started.map(millis),
            ended: ended.map(millis),
            ..Default::default()
        }
    }

    #[test]
    fn the_strip_counts_each_phase() {
        let pods = [
            pod(PodState::Succeeded, 10, Some(11), Some(12)),
            pod(PodState::Failed, 10, None, Some(11)),
            pod(PodState::Running, 12, Some(13), None),
        ];
        let expected = json!({
            "start": 10_000, "step": 1000,
            "waiting": [2, 0, 1, 0, 0], "running": [0, 1, 0, 1, 1], "succeeded": [0, 0, 1, 0, 0], "failed": [0, 1, 0, 0, 0],
        });
        assert_eq!(json!(strip(&pods.each_ref(), 14_000)), expected);
    }

    #[test]
    fn the_strip_of_100_000_pods_is_small_and_loses_none() {
        // Some nodes' clocks are behind.
        let pods: Vec<_> =
            (0..100_000).map(|n| pod(PodState::Succeeded, n, Some(n + 2), Some(n + n % 50 - 5))).collect();
        let strip = strip(&pods.iter().collect::<Vec<_>>(), 0).unwrap();
        assert!(strip.succeeded.len() <= 120 && strip.running.iter().all(|count| *count >= 0));
        assert_eq!(strip.succeeded.iter().sum::<i64>(), 100_000);
    }

    #[test]
    fn a_deleted_pod_ends_as_the_last_run_of_its_main_container() {
        let run = |pod: &str, container: &str, run, code| LogRun {
            pod: pod.to_owned(),
            container: container.to_owned(),
            init: container != "main",
            run,
            exit_code: Some(code),
            ..LogRun::default()
        };
        let runs =
            [run("a", "main", 1, 0), run("a", "main", 0, 1), run("a", "sidecar", 0, 143), run("b", "init", 0, 3)];
        let pods = deleted(&runs);
        let rows = &json!(window(pods.iter().collect(), &params::of("").unwrap()))["rows"];
        assert_eq!((&rows[0]["name"], &rows[0]["reason"]), (&json!("b"), &json!("exit 3")));
        assert_eq!((&rows[1]["state"], &rows[1]["restarts"]), (&json!("succeeded"), &json!(1)));
    }
}

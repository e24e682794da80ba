//! Makes the attempts of a task from container runs. Existing Pods and the log archive both provide those, so a row does not
//! change when its Pods are deleted.

use std::collections::BTreeMap;

use proto::batch_v1::{Job, JobFailure};
use proto::raftsman_v1::{ContainerUsage, LogRun, Task, TaskAttempt};

use super::states::{self, State, States};
use crate::indexes::{Indexes, is_indexed};
use crate::meta::Object;
use crate::pod_end::EndReason;
use crate::time::{self, Instant};
use crate::why::{self, reason};

/// What is known about one Pod.
#[derive(Clone, Debug, Default)]
pub struct PodRuns {
    /// The last run of each container.
    runs: BTreeMap<String, LogRun>,
    /// The Pod exists and has not ended.
    is_active: bool,
    silent_seconds: BTreeMap<String, i64>,
}

impl PodRuns {
    /// The runs of an existing Pod.
    pub fn new(runs: Vec<LogRun>, is_active: bool) -> PodRuns {
        let mut pod = PodRuns { is_active, ..PodRuns::default() };
        runs.into_iter().for_each(|run| pod.add(run));
        pod
    }

    /// A later description of a run replaces an earlier one, but keeps the figures that it lacks.
    pub fn add(&mut self, mut run: LogRun) {
        if let Some(known) = self.runs.get(&run.container) {
            if known.run > run.run || (known.run == run.run && run.exit_code.is_none()) {
                return;
            }
            if known.run == run.run {
                if run.end_reason.is_empty() {
                    run.end_reason.clone_from(&known.end_reason);
                }
                run.peak_memory_bytes = run.peak_memory_bytes.or(known.peak_memory_bytes);
                run.cpu_milliseconds = run.cpu_milliseconds.or(known.cpu_milliseconds);
                run.cpu_request_millicores = run.cpu_request_millicores.or(known.cpu_request_millicores);
                run.memory_request_bytes = run.memory_request_bytes.or(known.memory_request_bytes);
            }
        }
        self.runs.insert(run.container.clone(), run);
    }

    /// Adds what a node has measured of a running container.
    pub fn add_sample(&mut self, sample: &ContainerUsage) {
        let signed = |amount: u64| i64::try_from(amount).unwrap_or(i64::MAX);
        let Some(run) = self.runs.get_mut(&sample.container).filter(|run| run.exit_code.is_none()) else { return };
        run.peak_memory_bytes = sample.peak_memory_bytes.map(signed);
        run.cpu_milliseconds = sample.cpu_milliseconds.map(signed);
        self.silent_seconds.extend(sample.silent_seconds.map(|seconds| (sample.container.clone(), signed(seconds))));
    }

    /// The runs whose figures count. Once a main container has started, init containers have succeeded, and sidecars decide
    /// nothing.
    fn deciding(&self) -> Vec<&LogRun> {
        let has_main = self.runs.values().any(|run| !run.init);
        self.runs.values().filter(|run| run.init != has_main).collect()
    }

    /// The containers to measure.
    pub fn running(&self) -> Vec<&LogRun> {
        let mut runs = self.deciding();
        runs.retain(|run| self.is_active && run.exit_code.is_none());
        runs
    }

    /// The completion index, or 0 without one. `None` if no container has started.
    pub fn index(&self) -> Option<u32> {
        self.runs.values().next().map(LogRun::index)
    }

    /// When the Pod was created.
    pub fn created_at(&self) -> Option<Instant> {
        time::opt(&self.runs.values().next()?.pod_created_at)
    }

    /// Why the Pod has ended, if not by itself.
    fn end_reason(&self) -> Option<EndReason> {
        let runs = self.deciding();
        // The Pod of a failed node may be gone before the node has heard why.
        let has_lost_node = runs.iter().any(|run| crate::requeue::node_event(&run.reason).is_some());
        let recorded = self.runs.values().find_map(|run| EndReason::parse(&run.end_reason));
        recorded.or(has_lost_node.then_some(EndReason::NodeFailure)).filter(|_| !self.is_active)
    }

    /// `None` if no container has started. Only the Job knows whether a clean exit counts, which [`task`] corrects.
    pub fn attempt(&self, now: Instant) -> Option<TaskAttempt> {
        let runs = self.deciding();
        let first = *runs.first()?;
        // A container that could not be started has the epoch as its start time.
        let started = runs.iter().filter_map(|run| time::opt(&run.started_at)).filter(|at| at.timestamp() > 0).min();
        let ends: Option<Vec<Instant>> = runs.iter().map(|run| time::opt(&run.finished_at)).collect();
        let finished = ends.and_then(|ends| ends.into_iter().max());
        let end = finished.or(self.is_active.then_some(now));
        let duration_seconds = started.zip(end).map(|(start, end)| (end - start).num_seconds().max(0));
        let cpu_milliseconds = total(runs.iter().map(|run| run.cpu_milliseconds));
        let cpu_request_millicores = total(runs.iter().filter_map(|run| run.cpu_request_millicores).map(Some));
        let largest = runs.iter().max_by_key(|run| (run.peak_memory_bytes, run.memory_request_bytes))?;
        let silences = self.running().into_iter().map(|run| self.silent_seconds.get(&run.container).copied());
        let unclean = runs.iter().copied().filter(|run| !is_clean(run));
        let culprit = unclean.min_by_key(|run| {
            (!crate::log_run::has_failed(run), run.reason != reason::OOM_KILLED, time::opt(&run.finished_at))
        });
        let end_reason = self.end_reason().filter(|_| culprit.is_some() || first.init);
        let state = match culprit {
            _ if self.is_active => State::Running,
            _ if end_reason.is_some() => State::Unfinished,
            Some(run) if crate::log_run::has_failed(run) || run.reason == reason::STALLED => State::Failed,
            None if !first.init => State::Succeeded,
            _ => State::Unfinished,
        };
        Some(TaskAttempt {
            job: first.job.clone(),
            job_uid: first.job_uid.clone(),
            pod: first.pod.clone(),
            node: first.node.clone(),
            state: state.word().to_owned(),
            cause: match end_reason {
                Some(reason) => reason.describe().to_owned(),
                None => culprit.filter(|_| !self.is_active).map(cause).unwrap_or_default(),
            },
            exit_code: culprit.unwrap_or(first).exit_code.filter(|_| !self.is_active),
            restarts: runs.iter().map(|run| run.run).fold(0, u32::saturating_add),
            started_at: started.map(time::to_time),
            finished_at: finished.map(time::to_time),
            duration_seconds,
            cpu_milliseconds,
            cpu_request_millicores,
            cpu_percent: cpu_milliseconds
                .zip(duration_seconds)
                .map(|(used, seconds)| cpu_percent(used, seconds, cpu_request_millicores)),
            peak_memory_bytes: largest.peak_memory_bytes,
            memory_request_bytes: largest.memory_request_bytes,
            // `None` is the least, so one unmeasured container makes it unknown.
            silent_seconds: silences.min().flatten(),
        })
    }
}

/// `None` if there is no amount, or one is unknown.
fn total(amounts: impl Iterator<Item = Option<i64>>) -> Option<i64> {
    amounts.reduce(|sum, amount| Some(sum?.saturating_add(amount?))).flatten()
}

/// Times have whole seconds, so a shorter run counts as one second.
fn cpu_percent(milliseconds: i64, seconds: i64, request_millicores: Option<i64>) -> i64 {
    let available = seconds.max(1) as f64 * request_millicores.unwrap_or(1000).max(1) as f64;
    (100.0 * milliseconds as f64 / available).round() as i64
}

/// A node replaces the reason of a container that it has stopped, even if that exits with 0.
fn is_clean(run: &LogRun) -> bool {
    run.exit_code == Some(0) && ["", "Completed"].contains(&run.reason.as_str())
}

fn cause(run: &LogRun) -> String {
    if run.exit_code.is_none() {
        return "its node did not report its end".to_owned();
    }
    // The archive does not tell these apart.
    if [reason::DEADLINE_EXCEEDED, reason::RUN_DEADLINE_EXCEEDED].contains(&run.reason.as_str()) {
        return "stopped at a time limit".to_owned();
    }
    why::describe(&JobFailure {
        reason: if run.reason.is_empty() { reason::ERROR.to_owned() } else { run.reason.clone() },
        container: run.container.clone(),
        init: run.init,
        exit_code: run.exit_code,
        ..JobFailure::default()
    })
}

/// A task without its parameters and outputs. `jobs` are the Job and the attempts that it continues, oldest first. `wait` is
/// why its current Pod does not run, if it has one.
pub fn task(jobs: &[Job], index: u32, state: State, pods: &[&PodRuns], wait: Option<&str>, now: Instant) -> Task {
    let position = |attempt: &TaskAttempt| jobs.iter().position(|job| job.uid() == attempt.job_uid);
    let mut dated: Vec<_> = pods.iter().filter_map(|pod| Some((pod.created_at(), pod.attempt(now)?))).collect();
    dated.sort_by_cached_key(|(created, attempt)| {
        // Times have whole seconds. Memory only grows.
        let tie = (is_positive(&attempt.state), attempt.memory_request_bytes, attempt.pod.clone());
        (position(attempt), *created, time::opt(&attempt.started_at), tie)
    });
    let mut attempts: Vec<TaskAttempt> = dated.into_iter().map(|(_, attempt)| attempt).collect();
    mark_uncounted(jobs, index, state, pods, &mut attempts);
    let recorded = jobs.last().and_then(|job| states::recorded_failure(job, index));
    let cause = match state {
        State::Failed | State::Unfinished | State::Waiting => {
            wait.filter(|_| state == State::Waiting).map(str::to_owned).or_else(|| last_cause(&attempts, recorded))
        }
        _ => None,
    };
    Task { index, state: state.word().to_owned(), cause: cause.unwrap_or_default(), attempts, ..Task::default() }
}

/// Only the Job knows why a Pod has failed that started no container, or whose containers all succeeded.
fn last_cause(attempts: &[TaskAttempt], recorded: Option<&JobFailure>) -> Option<String> {
    let knows_better = |failure: &&JobFailure| match attempts.last() {
        Some(last) if last.pod == failure.last_pod => last.state == State::Unfinished.word(),
        Some(last) => time::opt(&last.finished_at).is_some_and(|end| time::opt(&failure.last_time) > Some(end)),
        None => true,
    };
    recorded.filter(knows_better).map(why::describe).or_else(|| Some(attempts.last()?.cause.clone()))
}

/// A program that exits with 0 on SIGTERM looks like a success. Each Job counts one Pod of an index at most: its last.
fn mark_uncounted(jobs: &[Job], index: u32, state: State, pods: &[&PodRuns], attempts: &mut [TaskAttempt]) {
    let Some((latest, earlier)) = jobs.split_last() else { return };
    // The one task of another Job that is not Indexed has several successes.
    if !latest.spec.as_ref().is_some_and(|spec| is_indexed(spec) || spec.completions == Some(1)) {
        return;
    }
    for of_job in attempts.chunk_by_mut(|one, next| one.job_uid == next.job_uid) {
        let count = of_job.len();
        let successes = of_job.iter_mut().enumerate().filter(|(_, attempt)| attempt.state == State::Succeeded.word());
        for (position, attempt) in successes {
            let job = earlier.iter().find(|job| job.uid() == attempt.job_uid);
            let state = job.map_or(state, |job| States::of(job, &Indexes::default()).get(index));
            if position + 1 < count || ![State::Succeeded, State::Running, State::Unknown].contains(&state) {
                attempt.state = State::Unfinished.word().to_owned();
                let pod = pods.iter().find(|pod| pod.runs.values().any(|run| run.pod == attempt.pod));
                let reason = pod.and_then(|pod| pod.end_reason());
                reason
                    .map_or("exit 0, but not counted as a success", EndReason::describe)
                    .clone_into(&mut attempt.cause);
            }
        }
    }
}

/// The attempt whose figures a task's row shows: the last one, unless the attempt that succeeded or runs is missing.
pub fn current(task: &Task) -> Option<&TaskAttempt> {
    task.attempts.last().filter(|last| !is_positive(&task.state) || is_positive(&last.state))
}

/// Whether a task or an attempt in this state runs or has succeeded.
fn is_positive(state: &str) -> bool {
    [State::Succeeded, State::Running].map(State::word).contains(&state)
}

/// Whether the task has a result, but the attempt that decided it is not known.
pub fn lacks_figures(task: &Task) -> bool {
    [State::Succeeded, State::Failed].map(State::word).contains(&task.state.as_str()) && current(task).is_none()
}

/// Whether more attempts look failed than their Jobs have counted. A log can be archived before its node learns why the Pod ended.
pub fn lack_reasons(tasks: &[Task], jobs: &[Job]) -> bool {
    let failed = tasks.iter().flat_map(|task| &task.attempts).filter(|attempt| attempt.state == State::Failed.word());
    failed.count() > jobs.iter().map(crate::log_run::failed_pods).sum()
}

/// The warning about that many tasks for which [`lacks_figures`] holds.
pub fn missing_figures_warning(tasks: u64) -> Option<String> {
    (tasks > 0).then(|| {
        format!("{tasks} finished task(s) have no figures: their logs have expired or are not archived, or no container started")
    })
}

/// The failures of this task whose Pod is not among its attempts. A Job names only the latest Pod of each cause.
pub fn unlisted_failures<'a>(jobs: &'a [Job], task: &'a Task) -> impl Iterator<Item = &'a JobFailure> {
    let own = jobs.iter().flat_map(move |job| {
        let groups = job.status.iter().flat_map(|status| status.failures.iter().chain(&status.incidents));
        groups.filter(move |failure| states::last_index(job, failure) == Some(task.index))
    });
    // The Pods that a failing Job stops have often not started.
    own.filter(|failure| !failure.last_pod.is_empty() && !why::failure::is_consequence(failure))
        .filter(|failure| !task.attempts.iter().any(|attempt| attempt.pod == failure.last_pod))
}

/// The warning about one of the [`unlisted_failures`] of a task.
pub fn unlisted_warning(index: u32, failure: &JobFailure) -> String {
    let others = match failure.pods {
        ..=1 => String::new(),
        pods => format!("; {} other Pod(s) ended in the same way, and may be missing too", pods - 1),
    };
    format!(
        "Pod {} is not among the attempts of index {index}, because it started no container or its log is not archived ({}){others}",
        failure.last_pod,
        why::describe(failure)
    )
}

/// A row for each attempt instead of one for the task. A task without attempts keeps its row, and only the attempt that has
/// succeeded has the outputs.
pub fn split(mut task: Task) -> Vec<Task> {
    let has_current = current(&task).is_some();
    let attempts = std::mem::take(&mut task.attempts);
    let row = |count: usize| {
        let attempt = &attempts[count - 1];
        let has_outputs = has_current && count == attempts.len();
        Task {
            index: task.index,
            state: attempt.state.clone(),
            cause: attempt.cause.clone(),
            attempts: vec![attempt.clone()],
            parameters: task.parameters.clone(),
            outputs: if has_outputs { task.outputs.clone() } else { Vec::new() },
        }
    };
    let mut rows: Vec<Task> = (1..=attempts.len()).map(row).collect();
    if !has_current {
        rows.push(task);
    }
    rows
}

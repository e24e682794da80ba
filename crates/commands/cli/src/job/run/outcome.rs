//! The exit code and the message for a Job that did not succeed.

use std::path::Path;

use api::cause::{CauseType, Diagnosed, Diagnosis};
use api::indexes::{INDEX, Indexes};
use api::job_state::JobState;
use api::meta::Object;
use api::parameters::Row;
use exit_code::Failure;
use proto::batch_v1::Job;
use proto::core_v1::{ContainerState, Pod, PodSpec};

use crate::connection::Session;
use crate::files::parameters::{Table, task};
use crate::job::command::pod_spec;
use crate::job::progress::Progress;
use crate::workload::delivery::warn;

/// As after SIGKILL.
const OUT_OF_MEMORY: u8 = 137;

/// The exit codes that are not the command's own. 124 to 127 mean the same as for timeout(1) and `docker run`.
#[derive(Clone, Copy, Debug)]
pub enum Code {
    Other = 120,
    LogsLost = 121,
    Deleted = 122,
    DependencyFailed = 123,
    Timeout = 124,
    CannotStart = 125,
    NotExecutable = 126,
    NotFound = 127,
}

impl Code {
    pub fn failure(self, message: String) -> Failure {
        Failure::Exit(self as u8, message)
    }
}

/// `pods`: the Job's failed Pods. The last attempt decides; in an array, that of the lowest failed index, whose parameters
/// are `row`.
pub fn of_failed(job: &Job, pods: &[Pod], row: Option<&Row>) -> Failure {
    let (name, spec, status) =
        (job.name(), job.spec.clone().unwrap_or_default(), job.status.clone().unwrap_or_default());
    let condition = JobState::Failed.condition(&status).cloned().unwrap_or_default();
    match condition.reason.as_str() {
        "Cancelled" => return Code::Deleted.failure(format!("Job {name} was cancelled")),
        "DependencyFailed" => {
            return Code::DependencyFailed.failure(format!("Job {name} failed: {}", condition.message));
        }
        "DeadlineExceeded" if condition.diagnosis().has(CauseType::QueueRunLimit) => {
            return Code::Timeout.failure(format!("Job {name} timed out: {}", condition.message));
        }
        "DeadlineExceeded" => {
            let seconds = spec.active_deadline_seconds.unwrap_or_default();
            let waited = status.waiting.map(|waiting| format!(" ({}: {})", waiting.reason, waiting.message));
            let waited = waited.unwrap_or_default();
            let failure = Code::Timeout.failure(format!("Job {name} timed out after {seconds}s{waited}"));
            let scope = "--timeout covers the whole array, and --task-timeout limits each task";
            return if spec.completions > Some(1) { failure.and(scope) } else { failure };
        }
        _ => {}
    }
    let failed_indexes = status.failed_indexes.unwrap_or_default();
    let (index, attempts) = (deciding_index(job), attempts(job, pods));
    let (code, cause) = match (without_pod(job), attempts.iter().max_by_key(|pod| pod.created_at())) {
        (Some(outcome), _) => outcome,
        (None, Some(pod)) => of_pod(pod, spec.memory_retry.is_some()),
        // With IndexComplete, an index fails without a Pod when it has failed in the dependency.
        (None, None) if !status.dependencies.is_empty() && status.failed == 0 => {
            (Code::DependencyFailed as u8, "it failed in a dependency".to_owned())
        }
        (None, None) => {
            let recorded = status.failures.iter().max_by_key(|failure| api::time::opt(&failure.last_time));
            // With this policy the controller deletes the Pod after its last restart.
            let restarts = pod_spec(job).is_some_and(|pod| pod.restart_policy == "OnFailure");
            let code = recorded.filter(|_| restarts).and_then(|failure| u8::try_from(failure.exit_code?).ok());
            let recorded = recorded.map(|failure| format!(": {}", api::why::describe(failure))).unwrap_or_default();
            match code {
                Some(code @ 1..) => (code, format!("{}{recorded}", condition.reason)),
                _ => (Code::Other as u8, format!("its Pod was deleted or evicted ({}){recorded}", condition.reason)),
            }
        }
    };
    let scope =
        index.map(|index| format!("failed indexes: {failed_indexes}; {}: ", task(index, row))).unwrap_or_default();
    let tries = if attempts.len() > 1 { format!(" ({} attempts)", attempts.len()) } else { String::new() };
    let unexplained = pod_spec(job).filter(|_| api::why::failure::rootless_hints(job).next().is_none());
    let hint = unexplained.and_then(|pod| command_hint(pod, code)).map(|hint| format!("; {hint}")).unwrap_or_default();
    Failure::Exit(code, format!("Job {name} failed: {scope}{cause}{tries}{hint}"))
}

/// The code and cause of a failure that the Job's last Pod does not show.
fn without_pod(job: &Job) -> Option<(u8, String)> {
    let lead = api::why::failure::causes(job).next()?;
    if lead.reason == api::requeue::LIMIT_EXCEEDED {
        return Some((Code::Other as u8, api::why::describe(lead)));
    }
    lead.diagnosis().has(CauseType::MemoryUnavailable).then(|| (OUT_OF_MEMORY, api::why::describe(lead)))
}

/// The lowest failed index.
pub fn deciding_index(job: &Job) -> Option<i32> {
    Indexes::known(job.status.as_ref()?.failed_indexes(), job.spec.as_ref()?.completions.unwrap_or(1)).iter().next()
}

/// The parameters of [`deciding_index`]. If the table is unreadable, that was reported with the logs.
pub async fn deciding_row(session: &Session, job: &Job) -> Option<Row> {
    Table::of(session, job)?.row(deciding_index(job)?).await
}

/// Those of the failed `pods` of which the last decides.
pub fn attempts<'a>(job: &Job, pods: &'a [Pod]) -> Vec<&'a Pod> {
    let index = deciding_index(job).map(|index| index.to_string());
    pods.iter().filter(|pod| index.is_none() || pod.annotation(INDEX) == index.as_deref()).collect()
}

/// The likely mistake in a command that has failed with `code`. Interpreters exit with 1, 2 or 127 if their script is missing.
fn command_hint(pod: &PodSpec, code: u8) -> Option<String> {
    let container = pod.containers.first().filter(|_| matches!(code, 1 | 2 | 127))?;
    let program = container.command.first().filter(|_| code == Code::NotFound as u8);
    let is_local = |word: &str| {
        Path::new(word).is_file() && (Path::new(word).is_relative() || program.is_some_and(|it| it == word))
    };
    let mut sources = pod.volumes.iter().flat_map(|volume| &volume.volume_source);
    let has_files = sources.any(|source| source.files.as_ref().is_some_and(|files| !files.uploads.is_empty()))
        || (!container.working_dir.is_empty() && container.volume_mounts.iter().any(|it| it.name.starts_with("host-")));
    let mut words = container.command.iter().chain(&container.args).flat_map(|argument| argument.split_whitespace());
    match (words.find(|word| is_local(word)), program) {
        (_, Some(program)) if program.contains([' ', '=']) => {
            Some("the command runs without a shell: pass each word separately, or use -- sh -c 'COMMAND'".to_owned())
        }
        (Some(file), _) if !has_files => Some(format!(
            "{file} exists on this machine, but local files are sent only with --upload, such as --upload ."
        )),
        (Some(file), Some(program)) if file == program && !file.contains('/') => Some(format!("write ./{file}")),
        _ => None,
    }
}

pub fn warn_of_missing_outputs(job: &Job) {
    warn(Progress::of(job).warning.as_slice());
}

/// The state of the Pod's first container.
pub fn container_state(pod: &Pod) -> Option<&ContainerState> {
    pod.status.as_ref()?.container_statuses.first()?.state.as_ref()
}

/// Why a Pod failed. The code is never 0. `can_grow`: its Job has `memoryRetry`.
pub fn of_pod(pod: &Pod, can_grow: bool) -> (u8, String) {
    let status = pod.status.clone().unwrap_or_default();
    // The Pods of a CronJob can have several containers.
    let containers = status.container_statuses.iter().chain(status.init_container_statuses.iter().rev());
    let ended = containers.filter_map(|it| it.state.as_ref()?.terminated.as_ref()).find(|ended| ended.exit_code != 0);
    if status.reason == api::why::reason::RUN_DEADLINE_EXCEEDED {
        let seconds = pod.spec.as_ref().and_then(|spec| spec.run_deadline_seconds).unwrap_or_default();
        return (Code::Timeout as u8, format!("the command timed out after {seconds}s (--task-timeout)"));
    }
    if status.reason == api::why::reason::STALLED {
        let is_buffered = status.diagnosis().has(CauseType::NoOutput);
        let hint = if is_buffered { "; if it buffers its output, make it flush" } else { "" };
        return (Code::Timeout as u8, format!("the command {} (--stall-timeout){hint}", status.message));
    }
    // The node has rejected or evicted the Pod, so an exit code is not the command's own result.
    if !status.reason.is_empty() {
        let code = match status.reason.as_str() {
            "StartDeadlineExceeded" => Code::CannotStart,
            api::why::reason::DEADLINE_EXCEEDED | api::deadline_signal::SIGNALED => Code::Timeout,
            _ => Code::Other,
        };
        return (code as u8, format!("{}: {}", status.reason, status.message));
    }
    let Some((ended, code @ 1..)) = ended.and_then(|ended| Some((ended, u8::try_from(ended.exit_code).ok()?))) else {
        return (Code::Other as u8, format!("Pod {} was stopped before the command finished", pod.name()));
    };
    match ended.reason.as_str() {
        "StartError" => (start_error(&ended.diagnosis()) as u8, ended.message.clone()),
        "OOMKilled" => {
            let advice = if can_grow { "raise --max-memory" } else { "raise --memory, or add --max-memory" };
            (OUT_OF_MEMORY, format!("the command ran out of memory (OOMKilled); {advice}"))
        }
        "Error" if (129..=192).contains(&code) => {
            let name = api::why::signal_name(code.into()).map(|name| format!(" ({name})")).unwrap_or_default();
            (code, format!("the command exited with code {code}, which usually means signal {}{name}", code - 128))
        }
        "Error" => (code, format!("the command exited with code {code}")),
        reason => (Code::Other as u8, format!("{reason}: {}", ended.message)),
    }
}

fn start_error(why: &Diagnosis) -> Code {
    match () {
        () if why.has(CauseType::CommandNotFound) => Code::NotFound,
        () if why.has(CauseType::CommandNotExecutable) => Code::NotExecutable,
        () => Code::CannotStart,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_failed_pod_never_yields_zero() {
        for (pod_reason, reason, exit_code, expected) in [
            ("", "Error", 3, 3),
            ("", "OOMKilled", 1, 137),
            ("", "Completed", 0, 120),
            ("", "Error", 256, 120),
            ("", "NodeShutdown", 143, 120),
            ("", "StartError", 128, 125),
            ("Evicted", "Error", 137, 120),
        ] {
            let container = json!({"state": {"terminated": {"reason": reason, "exitCode": exit_code}}});
            let pod = json!({"status": {"reason": pod_reason, "containerStatuses": [container]}});
            let pod = proto::json::decode::<Pod>(pod.to_string().as_bytes()).unwrap().value;
            assert_eq!(of_pod(&pod, false).0, expected, "{pod_reason} {reason} {exit_code}");
        }
    }
}

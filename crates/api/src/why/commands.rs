//! The commands that next steps suggest, in backticks. Each selects one Job by its UID, because a name can be used again and
//! otherwise means the latest retry.

use proto::batch_v1::{Job, JobFailure, JobVerdict};

use super::pod_spec;
use crate::job_state::{CONTROLLER_UID, JobState};
use crate::meta::Object;
use crate::quantity::Quantity;
use crate::time;

/// A `raftsman job` command. `flags` is empty or starts with a space. An empty `uid` selects the Job by its name.
pub fn for_job(verb: &str, namespace: &str, (name, uid): (&str, &str), flags: &str) -> String {
    let uid = if uid.is_empty() { String::new() } else { format!(" --uid {uid}") };
    format!("`raftsman job {verb} {name} -n {namespace}{uid}{flags}`")
}

pub(super) fn retry(job: &Job, flags: &str) -> String {
    for_job("retry", job.namespace(), (job.name(), job.uid()), flags)
}

pub(super) fn logs(job: &Job) -> String {
    for_job("logs", job.namespace(), (job.name(), job.uid()), "")
}

/// The logs of a group's container. In an array, those of the index that failed for good.
pub(super) fn logs_of(job: &Job, group: &JobFailure) -> String {
    let container = container(job, group).map(|name| format!(" -c {name}")).unwrap_or_default();
    let index = group.last_index.filter(|_| group.decisive_pods > 0).map(|index| format!(" --index {index}"));
    for_job("logs", job.namespace(), (&format!("{}{container}", job.name()), job.uid()), &index.unwrap_or_default())
}

/// The group's container, unless it is known to be the only one.
pub(super) fn container<'a>(job: &Job, group: &'a JobFailure) -> Option<&'a str> {
    let is_only = !group.init && pod_spec(job).is_some_and(|spec| spec.containers.len() == 1);
    (!is_only && !group.container.is_empty()).then_some(&group.container)
}

/// For `suspend` and `resume`, which apply only to a Job that has not finished. Its name is unambiguous until then.
pub(super) fn steer(job: &Job, verb: &str) -> String {
    for_job(verb, job.namespace(), (job.name(), ""), "")
}

/// Repeats the scheduled time of a CronJob's run. `None` if the run has none.
pub(super) fn backfill(namespace: &str, run: &JobVerdict) -> Option<String> {
    let at = time::rfc3339(time::opt(&run.scheduled_time).filter(|_| !run.cron_job.is_empty())?);
    Some(format!("`raftsman cron backfill {} -n {namespace} --from {at} --to {at}`", run.cron_job))
}

/// kubectl's arguments that select the Job's Pods. `None` once it has finished, because they may be gone.
pub(super) fn select_pods(job: &Job) -> Option<String> {
    let selector =
        job.spec.as_ref().filter(|spec| spec.manual_selector == Some(true)).and_then(|it| it.selector.as_ref());
    let labels = match selector {
        Some(selector) => selector.match_labels.iter().map(|(key, value)| format!("{key}={value}")).collect(),
        None => vec![format!("{CONTROLLER_UID}={}", job.uid())],
    };
    let is_usable = !labels.is_empty() && !JobState::of(job).is_finished();
    is_usable.then(|| format!("-l {} -n {}", labels.join(","), job.namespace()))
}

/// A sentence, with a leading space, that points to the events of the Job's Pods while they exist.
pub(super) fn see_events(job: &Job) -> String {
    let see = |pods| format!(" See the Pods' events: `kubectl describe pods {pods}`.");
    select_pods(job).map(see).unwrap_or_default()
}

pub(super) fn memory_flag(bytes: i64) -> String {
    format!(" --memory {}", Quantity::bytes(bytes))
}

/// Twice the deadline that has passed.
pub(super) fn longer_timeout_flag(seconds: i64) -> String {
    format!(" --timeout {}", doubled(seconds))
}

/// Twice as long, as the value of a flag.
pub(super) fn doubled(seconds: i64) -> String {
    match seconds.saturating_mul(2).max(1) {
        seconds if seconds % 3600 == 0 => format!("{}h", seconds / 3600),
        seconds if seconds % 60 == 0 => format!("{}m", seconds / 60),
        seconds => format!("{seconds}s"),
    }
}

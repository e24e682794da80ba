//! The `job` commands that next steps suggest. Each selects one Job by its UID, because a name can be used again and
//! otherwise means the latest retry.

use proto::batch_v1::{Job, JobFailure, JobVerdict};

use super::pod_spec;
use crate::advice::Command;
use crate::job_state::{CONTROLLER_UID, JobState};
use crate::meta::Object;
use crate::time;

/// The changes of a retry that raise a limit. Each has a flag of the same name.
const LIMIT_FLAGS: [&str; 7] = ["memory", "max-memory", "cpu", "gpus", "timeout", "task-timeout", "stall-timeout"];

/// A `raftsman job` command. `flags` is empty or starts with a space. An empty `uid` selects the Job by its name.
pub fn for_job(verb: &str, namespace: &str, (name, uid): (&str, &str), flags: &str) -> String {
    command(verb, namespace, (name, uid)).words(flags.trim_start()).to_string()
}

pub(super) fn command(verb: &str, namespace: &str, (name, uid): (&str, &str)) -> Command {
    let command = Command::new("raftsman job").arg(verb).arg(name).flag("-n", namespace);
    command.option("--uid", Some(uid).filter(|uid| !uid.is_empty()))
}

pub(super) fn retry(job: &Job) -> Command {
    command("retry", job.namespace(), (job.name(), job.uid()))
}

/// Whether a retry with `--latest` is possible.
pub(super) fn takes_template(job: &Job) -> bool {
    crate::job_record::cron_job(job).is_some() && !crate::retry::template::has_parameters(job)
}

/// The flags with which a retry takes the user's fix. Empty if the fix can only be in the image or outside the Job.
pub(super) fn fix_flags(job: &Job) -> String {
    if !takes_template(job) {
        return if crate::job_changes::uploads(job).is_empty() { String::new() } else { upload_flags(job) };
    }
    // The run has needed these, and `--latest` would drop them.
    let changes = job.status.iter().flat_map(|status| &status.changes).filter_map(|entry| entry.split_once('='));
    let limits = changes.filter(|(key, value)| LIMIT_FLAGS.contains(key) && *value != "none");
    limits.fold("--latest".to_owned(), |flags, (key, value)| format!("{flags} --{key} {}", crate::advice::quote(value)))
}

/// Anybody who creates a Job can set the annotation, so no path outside the working directory and no hidden one is suggested.
fn upload_flags(job: &Job) -> String {
    let paths = job.annotation(crate::job_changes::UPLOAD_PATHS).unwrap_or(".").lines();
    let is_plain = |path: &&str| {
        !path.starts_with(['/', '-'])
            && !path.contains('`')
            && path.split(['/', ':']).all(|part| part == "." || !part.starts_with('.'))
    };
    let flags =
        Vec::from_iter(paths.filter(is_plain).map(|path| format!("--upload {}", crate::advice::quote(path)))).join(" ");
    if flags.is_empty() || flags.len() > super::TEXT_MAX { "--upload PATH".to_owned() } else { flags }
}

pub(super) fn logs(job: &Job) -> Command {
    command("logs", job.namespace(), (job.name(), job.uid()))
}

/// The logs of a group's container. In an array, those of the index that failed for good.
pub(super) fn logs_of(job: &Job, group: &JobFailure) -> Command {
    let logs = Command::new("raftsman job logs").arg(job.name()).option("-c", container(job, group));
    let logs = logs.flag("-n", job.namespace()).option("--uid", Some(job.uid()).filter(|uid| !uid.is_empty()));
    logs.option("--index", group.last_index.filter(|_| group.decisive_pods > 0))
}

/// The group's container, unless it is known to be the only one.
pub(super) fn container<'a>(job: &Job, group: &'a JobFailure) -> Option<&'a str> {
    let is_only = !group.init && pod_spec(job).is_some_and(|spec| spec.containers.len() == 1);
    (!is_only && !group.container.is_empty()).then_some(&group.container)
}

/// For `suspend` and `resume`, which apply only to a Job that has not finished. Its name is unambiguous until then.
pub(super) fn steer(job: &Job, verb: &str) -> Command {
    command(verb, job.namespace(), (job.name(), ""))
}

/// Repeats the scheduled time of a CronJob's run. `None` if the run has none.
pub(super) fn backfill(namespace: &str, run: &JobVerdict) -> Option<Command> {
    let at = time::rfc3339(time::opt(&run.scheduled_time).filter(|_| !run.cron_job.is_empty())?);
    Some(Command::backfill(&run.cron_job, namespace, &at, &at))
}

/// A kubectl command that selects the Job's Pods. `None` once it has finished, because they may be gone.
pub(super) fn on_pods(words: &'static str, job: &Job) -> Option<Command> {
    let selector =
        job.spec.as_ref().filter(|spec| spec.manual_selector == Some(true)).and_then(|it| it.selector.as_ref());
    let labels = match selector {
        Some(selector) => selector.match_labels.iter().map(|(key, value)| format!("{key}={value}")).collect(),
        None => vec![format!("{CONTROLLER_UID}={}", job.uid())],
    };
    let is_usable = !labels.is_empty() && !JobState::of(job).is_finished();
    is_usable.then(|| Command::new(words).flag("-l", labels.join(",")).flag("-n", job.namespace()))
}

/// A sentence, with a leading space, that points to the events of the Job's Pods while they exist.
pub(super) fn see_events(job: &Job) -> String {
    on_pods("kubectl describe pods", job).map(|pods| format!(" See the Pods' events: {pods}.")).unwrap_or_default()
}

/// Twice as long, as the value of a flag.
pub(super) fn doubled(seconds: i64) -> String {
    match seconds.saturating_mul(2).max(1) {
        seconds if seconds % 3600 == 0 => format!("{}h", seconds / 3600),
        seconds if seconds % 60 == 0 => format!("{}m", seconds / 60),
        seconds => format!("{seconds}s"),
    }
}

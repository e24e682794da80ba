//! The full explanation of a Job: [`super::of`], with each group of failures and its last log lines.
//!
//! A group is split by the log line that names the cause only if the logs of all its Pods were read. Otherwise its summary says how many were.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use chrono::TimeDelta;
use proto::batch_v1::{Job, JobFailure, JobVerdict};
use proto::core_v1::{ContainerStatus, Node, Pod};
use proto::raftsman_v1::{FailureGroup, JobExplanation};

pub use super::explanation_json::to_json;
pub use super::log_tail::LogTail;
use super::{Finding, REASON_MAX, STEP_MAX, TEXT_MAX, failure, pod, queue, reason, verdict, waiting, with_lead};
use crate::cause::{self, Diagnosed, Diagnosis};
use crate::indexes::Indexes;
use crate::job_state::{self, JobState};
use crate::meta::Object;
use crate::time::{self, Instant};
use crate::{devices, node_health, text};

/// The most groups that one entry of `status.failures` is split into.
const SPLITS_MAX: usize = 5;
/// Bytes of a log line in a summary.
const QUOTE_MAX: usize = 200;
/// Notes about the nodes and devices of running Pods.
const NODE_FAULTS_MAX: usize = 5;
/// A controller that runs has started a new Job by this age.
const UNSEEN_AFTER: TimeDelta = TimeDelta::seconds(30);

/// Failed Pods with one cause, and the logs that were read of them.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    pub failure: JobFailure,
    /// At most one for each Pod.
    pub logs: Vec<LogTail>,
}

/// The groups of `status.failures`, without logs.
pub fn evidence(job: &Job) -> Vec<Evidence> {
    let without_logs = |failure: &JobFailure| Evidence { failure: failure.clone(), logs: Vec::new() };
    failure::ranked(job).into_iter().take(failure::GROUPS_MAX + 1).map(without_logs).collect()
}

/// Explains a Job. `deleted`, `retired`, `log_notice` and the state Cancelled are left to the caller.
pub fn of(job: &Job, now: Instant, mut evidence: Vec<Evidence>) -> JobExplanation {
    let failed = evidence.iter().map(|group| group.failure.pods).fold(0, i32::saturating_add);
    let succeeded = job.status.as_ref().map_or(0, |status| status.succeeded);
    let total = failure::total(job).max(failed.saturating_add(succeeded));
    evidence.iter_mut().for_each(|group| group.logs.sort_by_key(|log| Reverse(time::opt(&log.finished_at))));
    mark_decisive(job, &mut evidence);
    let mut groups: Vec<FailureGroup> = evidence.iter().flat_map(|group| split(job, group, total)).collect();
    groups.sort_by_key(|group| group.failure.as_ref().map(|failure| failure::rank(job, failure)));
    let lead = groups.iter().find_map(|group| {
        let cause = group.failure.as_ref().filter(|cause| !failure::is_consequence(cause))?;
        Some(Finding::new(&cause.reason, &group.summary, &group.next_step).because(&cause.diagnosis()))
    });
    let (mut why, causes) = with_lead(job, now, lead);
    let status = job.status.as_ref();
    let is_unseen = why.state == JobState::Running && status.is_none_or(|status| status.start_time.is_none());
    if is_unseen && why.reason.is_empty() && job.created_at().is_some_and(|created| now - created > UNSEEN_AFTER) {
        (why.state, why.reason) = (JobState::Waiting, "NotReconciled".to_owned());
        why.line = "waits for the Job controller, which has not seen it yet".to_owned();
        why.next_step = "Check that the controllers run: `raftsman status`.".to_owned();
    }
    let others = super::memory::notes(job).chain(super::avoidance::notes(job)).chain(queue::notes(job));
    let others = others.map(|note| text::line(&note, TEXT_MAX));
    let condition = failure::failing_condition(job);
    JobExplanation {
        namespace: job.namespace().to_owned(),
        name: job.name().to_owned(),
        uid: job.uid().to_owned(),
        state: why.state.word().to_owned(),
        reason: why.reason,
        message: why.line,
        next_step: why.next_step,
        causes,
        condition_reason: condition.map(|it| text::line(&it.reason, REASON_MAX)).unwrap_or_default(),
        failures: groups,
        usage: status.and_then(|status| status.usage),
        verdict: Some(printable(&verdict::of(job, now))),
        root_cause: verdict::root_cause(job).map(printable),
        changes: status.iter().flat_map(|status| &status.changes).map(|it| text::line(it, TEXT_MAX)).collect(),
        notes: status.iter().flat_map(|status| &status.incidents).map(|it| incident(job, it)).chain(others).collect(),
        run_seconds: job_state::run_time(job, now).map(|time| time.num_seconds()),
        ..JobExplanation::default()
    }
}

/// Whoever may write a Job's status can put any text there.
fn printable(verdict: &JobVerdict) -> JobVerdict {
    let mut copy = verdict.clone();
    copy.causes = cause::bounded(&copy.causes, cause::BYTES_MAX);
    let JobVerdict { verdict, job, uid, cron_job, reason, message, .. } = &mut copy;
    for field in [verdict, job, uid, cron_job, reason, message] {
        *field = text::line(field, TEXT_MAX);
    }
    copy
}

fn incident(job: &Job, incident: &JobFailure) -> String {
    let pod = match (incident.last_pod.as_str(), incident.pods) {
        ("", _) => String::new(),
        (pod, ..=1) => format!(", in Pod {pod}"),
        (pod, _) => format!(", last in Pod {pod}"),
    };
    let is_rescuable = incident.reason == crate::checkpoint::FAILED;
    let step = if is_rescuable { format!(". {}", failure::next_step(job, incident)) } else { String::new() };
    text::line(&(failure::note(job, incident) + &pod + &step), TEXT_MAX)
}

/// Adds what has gone wrong in Pods that still run, and that the Job's status therefore does not have yet.
pub fn add_running_pods(explained: &mut JobExplanation, job: &Job, pods: &[Pod]) {
    let mut groups = Vec::new();
    for pod in pods.iter().filter(|pod| pod.meta().finalizers.iter().any(|it| it == job_state::JOB_TRACKING)) {
        let (Some(spec), Some(status)) = (&pod.spec, &pod.status) else { continue };
        // Whether its exit is a failure depends on what it stores.
        if crate::files::has_only_files_left(status) {
            continue;
        }
        for cause in pod::incidents(spec, status, pod.is_deleting()) {
            // Here `decisive_pods` counts the containers that stay down, and so will fail their Pod.
            let is_down = |it: &ContainerStatus| it.name == cause.container && pod::ended(it).is_some();
            let is_final = spec.restart_policy == "Never" && status.container_statuses.iter().any(is_down);
            let (last_pod, decisive_pods) = (pod.name().to_owned(), is_final.into());
            failure::record(&mut groups, JobFailure { pods: 1, decisive_pods, last_pod, ..cause });
        }
    }
    groups.sort_by_key(|group| Reverse((group.decisive_pods, group.reason == reason::OOM_KILLED, group.pods)));
    let is_explained = explained.reason == reason::CRASH_LOOP && groups.len() == 1;
    for group in &groups {
        let then = match group.decisive_pods {
            0 => "the node restarts the container",
            _ => "the Pod fails when its other containers have exited",
        };
        let note = format!("{}; {then}", incident(job, group));
        if explained.reason.is_empty() {
            set(explained, failure::finding(job, group, note));
        } else if !is_explained {
            explained.notes.push(note);
        }
    }
    explained.notes.extend(freeze_note(pods));
}

/// An outage freezes many Pods at once, so one stands for all.
fn freeze_note(pods: &[Pod]) -> Option<String> {
    let mut frozen = pods.iter().filter_map(|pod| {
        Some((pod.name(), crate::condition::find(&pod.status.as_ref()?.conditions, crate::silence::FROZEN)?))
    });
    let (name, condition) = frozen.next()?;
    let others = match frozen.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    Some(text::line(&format!("Pod {name}{others}: {}", condition.message), TEXT_MAX))
}

/// Adds the failing health checks and missing devices under Pods that still run.
pub fn add_node_faults(explained: &mut JobExplanation, pods: &[Pod], nodes: impl Iterator<Item = Node>) {
    let mut notes = Vec::new();
    for node in nodes {
        let name = node.name();
        let here = Vec::from_iter(pods.iter().filter(|pod| pod.spec.iter().any(|spec| spec.node_name == name)));
        if let Some((problem, pod)) = node_health::problem(&node).zip(here.first()) {
            notes.push(format!("Pod {} is on node {name}, which is unhealthy ({})", pod.name(), problem.message));
        }
        for device in devices::reported(&node).iter().filter(|device| device.state == devices::MISSING) {
            let user = here.iter().find(|pod| pod.status.iter().any(|status| status.devices.contains(&device.name)));
            notes.extend(
                user.map(|pod| format!("device {} of Pod {} is missing from node {name}", device.name, pod.name())),
            );
        }
    }
    explained.notes.extend(notes.iter().take(NODE_FAULTS_MAX).map(|note| text::line(note, TEXT_MAX)));
}

/// Marks the logs of the Pods that `decisivePods` counts: the last of each failed index, and the one that a group names.
fn mark_decisive(job: &Job, evidence: &mut [Evidence]) {
    let failed = Indexes::known(job.status.as_ref().map_or("", |status| status.failed_indexes()), i32::MAX);
    let mut last_attempts = BTreeMap::new();
    for log in evidence.iter().flat_map(|group| &group.logs) {
        let Some(index) = log.index.filter(|index| failed.contains(*index)) else { continue };
        let last = last_attempts.entry(Some(index)).or_insert(None);
        *last = time::opt(&log.finished_at).max(*last);
    }
    for Evidence { failure, logs } in evidence.iter_mut().filter(|group| group.failure.decisive_pods > 0) {
        for log in &mut *logs {
            let is_last_attempt = last_attempts.get(&log.index) == Some(&time::opt(&log.finished_at));
            log.is_decisive = is_last_attempt || log.pod == failure.last_pod;
        }
        logs.sort_by_key(|log| !log.is_decisive);
    }
}

/// Replaces the cause of a Job that waits for quota with a newer one than its condition has.
pub fn set_queue_diagnosis(explained: &mut JobExplanation, job: &Job, reason: &str, why: &Diagnosis) {
    let Some(place) = crate::queue::of_job(job) else { return };
    let found = match reason {
        reason::UNSCHEDULABLE => waiting::unstartable(job, reason, why),
        _ => queue::waiting(job, place, reason, why),
    };
    set(explained, found);
}

fn set(explained: &mut JobExplanation, found: Finding) {
    explained.reason = text::line(&found.reason, REASON_MAX);
    explained.message = text::line(&found.line, TEXT_MAX);
    explained.next_step = text::line(&found.next_step, STEP_MAX);
    explained.causes = cause::bounded(&found.causes, cause::BYTES_MAX);
}

fn split(job: &Job, evidence: &Evidence, total: i32) -> Vec<FailureGroup> {
    let Evidence { failure, logs } = evidence;
    let mut alike = by_last_line(logs);
    // For other reasons the log shows only what the program happened to be doing.
    if count(logs) != failure.pods || alike.len() <= 1 || failure.reason != reason::ERROR {
        return vec![group(job, failure.clone(), &alike, total)];
    }
    let rest = alike.split_off(alike.len().min(SPLITS_MAX - 1));
    let part = |alike: &[Vec<&LogTail>]| {
        let latest = alike.iter().flatten().max_by_key(|log| (log.is_decisive, time::opt(&log.finished_at)))?;
        let part = JobFailure {
            pods: alike.iter().map(|logs| count(logs)).sum(),
            decisive_pods: alike.iter().map(|logs| decisive(logs)).sum(),
            last_pod: latest.pod.clone(),
            last_index: latest.index,
            last_node: latest.node.clone(),
            last_time: latest.finished_at,
            // The latest message may be that of a Pod in another part.
            message: if failure.messages_differ { String::new() } else { failure.message.clone() },
            messages_differ: false,
            ..failure.clone()
        };
        Some(group(job, part, alike, total))
    };
    alike.chunks(1).chain([rest.as_slice()]).filter_map(part).collect()
}

/// The logs that end alike, the most decisive and then the most common ending first.
fn by_last_line(logs: &[LogTail]) -> Vec<Vec<&LogTail>> {
    let mut patterns: BTreeMap<Vec<&str>, Vec<&LogTail>> = BTreeMap::new();
    logs.iter().for_each(|log| patterns.entry(log.pattern()).or_default().push(log));
    let mut alike: Vec<Vec<&LogTail>> = Vec::new();
    for logs in patterns.into_values() {
        // A number that takes few values, such as an HTTP status, tells causes apart.
        let lines: BTreeSet<Vec<&str>> = logs.iter().map(|log| log.words()).collect();
        if lines.len() < SPLITS_MAX && lines.len() * 2 <= logs.len() {
            alike.extend(lines.iter().map(|line| logs.iter().copied().filter(|log| log.words() == *line).collect()));
        } else {
            alike.push(logs);
        }
    }
    alike.sort_by_key(|logs| Reverse((decisive(logs), logs.len())));
    alike
}

fn decisive(logs: &[&LogTail]) -> i32 {
    logs.iter().map(|log| i32::from(log.is_decisive)).sum()
}

/// The last line of logs that end alike, with `*` for the words that differ. Those at its start, usually times, are left out.
fn common_line(logs: &[&LogTail]) -> String {
    let lines: Vec<Vec<&str>> = logs.iter().map(|log| log.words()).collect();
    let words = lines.first().into_iter().flatten().enumerate();
    let words = words.map(|(at, word)| lines.iter().all(|line| line.get(at) == Some(word)).then_some(*word));
    let words: Vec<&str> = words.skip_while(|word| word.is_none_or(is_time)).map(|word| word.unwrap_or("*")).collect();
    text::line(&words.join(" "), QUOTE_MAX)
}

/// Such as `15:27:35`, `2026-03-02` or `[2026-03-02T15:27:35.120Z]`.
fn is_time(word: &str) -> bool {
    let separators = word.matches([':', '-', '/']).count();
    let has_digit = word.contains(|c: char| c.is_ascii_digit());
    separators >= 2 && has_digit && word.chars().all(|c| c.is_ascii_digit() || ":-/.,+TZ[]".contains(c))
}

fn group(job: &Job, mut failure: JobFailure, alike: &[Vec<&LogTail>], total: i32) -> FailureGroup {
    failure.causes = Finding::default().because(&failure.diagnosis()).causes;
    let JobFailure { reason, container, message, last_pod, last_node, .. } = &mut failure;
    for field in [reason, container, message, last_pod, last_node] {
        *field = text::line(field, TEXT_MAX);
    }
    let common = alike.first().map_or(&[][..], Vec::as_slice);
    let (logs_read, logs_matching) = (alike.iter().map(|logs| count(logs)).sum(), count(common));
    let mut summary = failure::summary(job, &failure, total);
    let line = common_line(common);
    let is_telling = failure.reason == reason::ERROR && !line.is_empty() && !failure.message.contains(&line);
    if is_telling && logs_matching == failure.pods {
        summary += &format!(", {line}");
    } else if is_telling {
        let sampled = if logs_read < failure.pods { " sampled" } else { "" };
        summary += &format!(" (last line in {logs_matching} of {logs_read}{sampled} logs: {line})");
    }
    FailureGroup {
        summary: text::line(&summary, TEXT_MAX),
        next_step: text::line(&failure::next_step(job, &failure), STEP_MAX),
        log_pod: common.first().map(|log| log.pod.clone()).unwrap_or_default(),
        log_lines: common.first().map(|log| log.lines.clone()).unwrap_or_default(),
        logs_read,
        logs_matching,
        failure: Some(failure),
    }
}

fn count<T>(items: &[T]) -> i32 {
    i32::try_from(items.len()).unwrap_or(i32::MAX)
}

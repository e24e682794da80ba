//! The full explanation of a Job: [`super::of`], with each group of failures and its last log lines.
//!
//! A group is split by its last log line only if the logs of all its Pods were read. Otherwise its summary says how many were.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use chrono::TimeDelta;
use proto::batch_v1::{Job, JobFailure};
use proto::meta_v1::Time;
use proto::raftsman_v1::{FailureGroup, JobExplanation, LogRun};
use serde_json::{Value, json};

use super::{Cause, REASON_MAX, TEXT_MAX, failure, queue, queue_text, reason, with_lead};
use crate::job_state::JobState;
use crate::meta::Object;
use crate::text;
use crate::time::{self, Instant};

/// The most groups that one entry of `status.failures` is split into.
const SPLITS_MAX: usize = 5;
/// Bytes of a log line.
const LOG_LINE_MAX: usize = 500;
/// Bytes of a log line in a summary.
const QUOTE_MAX: usize = 200;
/// A controller that runs has started a new Job by this age.
const UNSEEN_AFTER: TimeDelta = TimeDelta::seconds(30);

/// Failed Pods with one cause, and the logs that were read of them.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    pub failure: JobFailure,
    /// At most one for each Pod.
    pub logs: Vec<LogTail>,
}

/// The end of a Pod's log.
#[derive(Clone, Debug, Default)]
pub struct LogTail {
    pub pod: String,
    pub node: String,
    pub finished_at: Option<Time>,
    lines: Vec<String>,
}

impl LogTail {
    pub fn new(run: &LogRun, lines: &[String]) -> LogTail {
        let mut lines: Vec<String> = lines.iter().map(|line| text::log_line(line, LOG_LINE_MAX)).collect();
        while lines.pop_if(|line| line.is_empty()).is_some() {}
        let (pod, node) = (text::line(&run.pod, TEXT_MAX), text::line(&run.node, TEXT_MAX));
        LogTail { pod, node, finished_at: run.finished_at, lines }
    }

    fn words(&self) -> Vec<&str> {
        self.lines.last().map(|line| line.split_whitespace().collect()).unwrap_or_default()
    }

    /// The last line without the words that contain a digit, such as times, addresses and indexes.
    fn pattern(&self) -> Vec<&str> {
        let mask = |word| if str::contains(word, |c: char| c.is_ascii_digit()) { "*" } else { word };
        self.words().into_iter().map(mask).collect()
    }
}

/// The groups of `status.failures`, without logs.
pub fn evidence(job: &Job) -> Vec<Evidence> {
    let without_logs = |failure: &JobFailure| Evidence { failure: failure.clone(), logs: Vec::new() };
    failure::ranked(job).into_iter().take(failure::GROUPS_MAX + 1).map(without_logs).collect()
}

/// Explains a Job. `deleted`, `log_notice` and the state Cancelled are left to the caller.
pub fn of(job: &Job, now: Instant, mut evidence: Vec<Evidence>) -> JobExplanation {
    let failed = evidence.iter().map(|group| group.failure.pods).fold(0, i32::saturating_add);
    let succeeded = job.status.as_ref().map_or(0, |status| status.succeeded);
    let total = failure::total(job).max(failed.saturating_add(succeeded));
    evidence.iter_mut().for_each(|group| group.logs.sort_by_key(|log| Reverse(time::opt(&log.finished_at))));
    let mut groups: Vec<FailureGroup> = evidence.iter().flat_map(|group| split(job, group, total)).collect();
    groups.sort_by_key(|group| group.failure.as_ref().map(|failure| failure::rank(job, failure)));
    let lead = groups.iter().find_map(|group| {
        let cause = group.failure.as_ref().filter(|cause| !failure::is_consequence(cause))?;
        Some(Cause::new(&cause.reason, &group.summary, &group.next_step))
    });
    let mut why = with_lead(job, now, lead);
    let status = job.status.as_ref();
    let is_unseen = why.state == JobState::Running && status.is_none_or(|status| status.start_time.is_none());
    if is_unseen && why.line.is_empty() && job.created_at().is_some_and(|created| now - created > UNSEEN_AFTER) {
        (why.state, why.reason) = (JobState::Waiting, "NotReconciled".to_owned());
        why.line = "waits for the Job controller, which has not seen it yet".to_owned();
        why.next_step = "Check that the controllers run: `raftsman status`.".to_owned();
    }
    let condition = failure::failing_condition(job);
    JobExplanation {
        namespace: job.namespace().to_owned(),
        name: job.name().to_owned(),
        uid: job.uid().to_owned(),
        state: why.state.word().to_owned(),
        reason: why.reason,
        message: why.line,
        next_step: why.next_step,
        condition_reason: condition.map(|it| text::line(&it.reason, REASON_MAX)).unwrap_or_default(),
        failures: groups,
        usage: status.and_then(|status| status.usage),
        ..JobExplanation::default()
    }
}

/// Replaces the cause of a Job that waits for quota with a newer one than its condition has.
pub fn set_queue_cause(explained: &mut JobExplanation, job: &Job, reason: &str, message: &str) {
    let Some(place) = crate::queue::of_job(job) else { return };
    let cause = queue::waiting(job, place, reason, message);
    explained.reason = text::line(&cause.reason, REASON_MAX);
    explained.message = text::line(&cause.line, TEXT_MAX);
    explained.next_step = text::line(&cause.next_step, TEXT_MAX);
}

fn split(job: &Job, evidence: &Evidence, total: i32) -> Vec<FailureGroup> {
    let Evidence { failure, logs } = evidence;
    let mut alike = by_last_line(logs);
    if count(logs) != failure.pods || alike.len() <= 1 {
        return vec![group(job, failure.clone(), &alike, total)];
    }
    let rest = alike.split_off(alike.len().min(SPLITS_MAX - 1));
    let part = |alike: &[Vec<&LogTail>]| {
        let latest = alike.iter().flatten().max_by_key(|log| time::opt(&log.finished_at))?;
        let part = JobFailure {
            pods: alike.iter().map(|logs| count(logs)).sum(),
            last_pod: latest.pod.clone(),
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

/// The logs that end alike, the most common ending first.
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
    alike.sort_by_key(|logs| Reverse(logs.len()));
    alike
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
    let JobFailure { reason, container, message, last_pod, last_node, .. } = &mut failure;
    for field in [reason, container, message, last_pod, last_node] {
        *field = text::line(field, TEXT_MAX);
    }
    let common = alike.first().map_or(&[][..], Vec::as_slice);
    let (logs_read, logs_matching) = (alike.iter().map(|logs| count(logs)).sum(), count(common));
    let mut summary = failure::summary(job, &failure, total);
    let line = common_line(common);
    // Elsewhere the last line is only what the program happened to be doing.
    let is_telling = failure.reason == reason::ERROR && !line.is_empty() && !failure.message.contains(&line);
    if is_telling && logs_matching == failure.pods {
        summary += &format!(", {line}");
    } else if is_telling {
        let sampled = if logs_read < failure.pods { " sampled" } else { "" };
        summary += &format!(" (last line in {logs_matching} of {logs_read}{sampled} logs: {line})");
    }
    FailureGroup {
        summary: text::line(&summary, TEXT_MAX),
        next_step: text::line(&failure::next_step(job, &failure), TEXT_MAX),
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

/// What `job why -o json` prints. Every key is always present.
pub fn to_json(explanation: &JobExplanation) -> Value {
    let usage = explanation
        .usage
        .map(|usage| json!({"peakMemoryBytes": usage.peak_memory_bytes, "cpuMilliseconds": usage.cpu_milliseconds}));
    json!({
        "namespace": explanation.namespace,
        "name": explanation.name,
        "uid": explanation.uid,
        "deleted": explanation.deleted,
        "state": explanation.state,
        "reason": explanation.reason,
        "message": explanation.message,
        "nextStep": explanation.next_step,
        "conditionReason": explanation.condition_reason,
        "failures": explanation.failures.iter().map(group_to_json).collect::<Vec<_>>(),
        "usage": usage,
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
        "pods": failure.pods,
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

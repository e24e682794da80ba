//! Compares the running tasks of a Job with those that have succeeded: which are stragglers, and how much time is left.

use chrono::TimeDelta;
use proto::batch_v1::Job;
use proto::raftsman_v1::{Straggler, TaskPace};
use serde_json::{Value, json};

use super::states::{State, States};
use crate::indexes::{Indexes, is_indexed};
use crate::job_state::JobState;
use crate::parameters::{self, Row};

/// The successes that an estimate needs.
pub const SUCCESSES_MIN: usize = 5;
const NAMED_MAX: usize = 5;
const SLOW_SECONDS_MIN: i64 = 60;
const SLOW_FACTOR: i64 = 5;
const SILENT_SECONDS: i64 = 3600;
/// A shorter silence is not worth mentioning.
const NOTABLE_SILENCE_SECONDS: i64 = 60;

/// `successes` are the durations of some successful tasks, in seconds. `running` are the oldest running tasks, each described
/// as if it were a straggler, and `running_count` is the number of all.
pub fn of(job: &Job, mut successes: Vec<i64>, running: &[Straggler], running_count: usize) -> TaskPace {
    // The ranks of a gang end together, and often only one of them prints.
    let is_gang = job.spec.as_ref().is_some_and(|spec| crate::job_gang::min_count(spec).is_some());
    successes.sort_unstable();
    let median = median(&successes).filter(|_| !is_gang);
    let is_quiet = |task: &Straggler| task.silent_seconds.is_some_and(|seconds| seconds >= SILENT_SECONDS);
    let counts_silence = !is_gang || (running.len() == running_count && running.iter().all(is_quiet));
    let is_slow = |task: &Straggler| {
        median.is_some_and(|median| task.run_seconds > SLOW_SECONDS_MIN.max(median.saturating_mul(SLOW_FACTOR)))
    };
    let (mut stragglers, ordinary): (Vec<&Straggler>, Vec<&Straggler>) =
        running.iter().partition(|task| is_slow(task) || (counts_silence && is_quiet(task)));
    stragglers.sort_by_key(|task| (std::cmp::Reverse(task.run_seconds), task.index));
    let can_estimate = successes.len() >= SUCCESSES_MIN && JobState::of(job) == JobState::Running;
    let slots = running_count.saturating_sub(stragglers.len());
    let waiting = (tasks_left(job) - running_count as i64).max(0);
    TaskPace {
        median_seconds: median,
        seconds_left: median
            .filter(|_| can_estimate)
            .and_then(|median| seconds_left(median, &ordinary, slots, waiting)),
        straggler_count: stragglers.len().try_into().unwrap_or(u32::MAX),
        stragglers: stragglers.into_iter().take(NAMED_MAX).cloned().collect(),
    }
}

fn median(sorted: &[i64]) -> Option<i64> {
    Some(sorted.get(sorted.len().checked_sub(1)? / 2)?.midpoint(sorted[sorted.len() / 2]))
}

/// The tasks that wait or run.
fn tasks_left(job: &Job) -> i64 {
    let Some(spec) = &job.spec else { return 0 };
    if is_indexed(spec) {
        return States::of(job, &Indexes::default()).select(&[State::Waiting]).len();
    }
    i64::from(spec.completions.unwrap_or(0)) - i64::from(job.status.as_ref().map_or(0, |status| status.succeeded))
}

/// Assumes that each task takes the median, and that as many run at once as now. `None` if only stragglers run.
fn seconds_left(median: i64, running: &[&Straggler], slots: usize, waiting: i64) -> Option<i64> {
    // Durations have whole seconds, and no task takes no time.
    let median = median.max(1);
    let mut rests: Vec<i64> = running.iter().map(|task| (median - task.run_seconds).max(0)).collect();
    rests.sort_unstable();
    let longest = *rests.last()?;
    if waiting == 0 {
        return Some(longest);
    }
    // Slots become free in the same order in each round. The last task starts in this round and slot.
    let slots = slots.max(rests.len()) as i64;
    let rounds = (waiting - 1) / slots + 1;
    let slot = (waiting - 1) % slots * rests.len() as i64 / slots;
    Some(rests[slot as usize].saturating_add(rounds.saturating_mul(median)))
}

fn human(seconds: i64) -> String {
    crate::duration::human(TimeDelta::try_seconds(seconds).unwrap_or(TimeDelta::MAX))
}

/// Such as `about 4m10s`.
pub fn time_left(pace: &TaskPace) -> Option<String> {
    pace.seconds_left.map(|seconds| format!("about {}", human(seconds.max(1))))
}

/// A line for each straggler. `rows` are their parameters, in the same order, as far as they are known.
pub fn notes(pace: &TaskPace, rows: &[Option<Row>]) -> Vec<String> {
    let median = pace.median_seconds.map(|seconds| format!(" The median task took {}.", human(seconds)));
    let note = |(position, task): (usize, &Straggler)| {
        let name = match (task.index, rows.get(position).and_then(Option::as_ref)) {
            (Some(index), Some(row)) => format!("index {index} ({})", parameters::describe(row)),
            (Some(index), None) => format!("index {index}"),
            (None, _) => format!("Pod {}", task.pod),
        };
        let silence = task.silent_seconds.filter(|seconds| *seconds >= NOTABLE_SILENCE_SECONDS);
        let silence = silence.map(|seconds| format!(", and printed nothing for {}", human(seconds)));
        let median = median.as_deref().filter(|_| position == 0).unwrap_or_default();
        format!("{name} has run for {}{}.{median}", human(task.run_seconds), silence.unwrap_or_default())
    };
    let mut notes: Vec<String> = pace.stragglers.iter().enumerate().map(note).collect();
    let more = (pace.straggler_count as usize).saturating_sub(notes.len());
    notes.extend((more > 0).then(|| format!("{more} more task(s) are as slow or silent.")));
    notes
}

/// The `pace` of `job why -o json`.
pub fn to_json(pace: &TaskPace) -> Value {
    let straggler = |task: &Straggler| json!({"index": task.index, "pod": task.pod, "runSeconds": task.run_seconds, "silentSeconds": task.silent_seconds});
    json!({
        "medianSeconds": pace.median_seconds,
        "secondsLeft": pace.seconds_left,
        "stragglers": pace.stragglers.iter().map(straggler).collect::<Value>(),
        "stragglerCount": pace.straggler_count,
    })
}

//! The state of each task, which needs only the Job and the indexes that have a running Pod.

use proto::batch_v1::{Job, JobFailure};

use crate::indexes::{Indexes, is_indexed};
use crate::job_state::JobState;

/// The state of a task or of one of its attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// It will not be tried again.
    Failed,
    /// The Job has ended without a result for it.
    Unfinished,
    /// One of its containers has started, and the Job has not counted its Pod yet.
    Running,
    /// It has yet to start, or to be tried again.
    Waiting,
    /// The Job has counted it as a success.
    Succeeded,
    /// The Job completes without it.
    Skipped,
    /// The Job's record does not list all successes.
    Unknown,
}

/// A word that is not a [`State`].
#[derive(Debug, thiserror::Error)]
#[error("invalid state {}: expected one of {}", crate::field::quote(crate::meta::cut(.0, 64)), State::ALL.map(State::word).join(", "))]
pub struct InvalidState(String);

impl State {
    /// In the order in which they sort.
    pub const ALL: [State; 7] = [
        State::Failed,
        State::Unfinished,
        State::Running,
        State::Waiting,
        State::Succeeded,
        State::Skipped,
        State::Unknown,
    ];

    /// Its name in tables and requests.
    pub fn word(self) -> &'static str {
        match self {
            State::Failed => "failed",
            State::Unfinished => "unfinished",
            State::Running => "running",
            State::Waiting => "waiting",
            State::Succeeded => "succeeded",
            State::Skipped => "skipped",
            State::Unknown => "unknown",
        }
    }
}

impl std::str::FromStr for State {
    type Err = InvalidState;

    fn from_str(word: &str) -> Result<State, InvalidState> {
        let known = State::ALL.into_iter().find(|state| state.word().eq_ignore_ascii_case(word));
        known.ok_or_else(|| InvalidState(word.to_owned()))
    }
}

/// The number of tasks. The Pods of a Job that is not Indexed are interchangeable, so they are attempts of one task.
pub fn count(job: &Job) -> i32 {
    job.spec.as_ref().filter(|spec| is_indexed(spec)).and_then(|spec| spec.completions).unwrap_or(1)
}

/// The indexes that have failed for good. Without a limit for each index, that is the one that has failed the Job.
pub fn failed_indexes(job: &Job) -> Indexes {
    let Some(status) = &job.status else { return Indexes::default() };
    let decisive = status.failures.iter().filter(|failure| failure.decisive_pods > 0);
    Indexes::known(status.failed_indexes(), i32::MAX).union(&decisive.filter_map(|last| last.last_index).collect())
}

/// The task of the latest Pod with this failure, if that is known.
pub fn last_index(job: &Job, failure: &JobFailure) -> Option<u32> {
    if job.spec.as_ref().is_some_and(is_indexed) { failure.last_index.map(i32::cast_unsigned) } else { Some(0) }
}

/// The failure that the Job's status has for this task. It has one only for the latest Pod of each cause.
pub fn recorded_failure(job: &Job, index: u32) -> Option<&JobFailure> {
    let failures = job.status.iter().flat_map(|status| &status.failures);
    let own = failures.filter(|failure| last_index(job, failure) == Some(index));
    own.max_by_key(|failure| crate::time::opt(&failure.last_time))
}

/// The warning that the states or outputs of a deleted Job are incomplete. `cut` is that of its record.
pub fn cut_record_warning(cut: &[String]) -> Option<String> {
    let lists = crate::job_record::cut_results(cut);
    (!lists.is_empty()).then(|| {
        format!("some states or outputs are missing: the history has kept only a part of {}", lists.join(" and "))
    })
}

/// Assigns each index of a Job to one state. Its size does not depend on the number of tasks.
#[derive(Clone, Debug)]
pub struct States(Vec<(State, Indexes)>);

impl States {
    /// `running`: the indexes with a Pod that runs, or that has succeeded and is still to be counted.
    pub fn of(job: &Job, running: &Indexes) -> States {
        let count = count(job);
        let all = Indexes::between(0, count);
        let job_state = JobState::of(job);
        let mut rest = if job_state.is_finished() { State::Unfinished } else { State::Waiting };
        let mut claims = Vec::new();
        match job.status.as_ref().filter(|_| job.spec.as_ref().is_some_and(is_indexed)) {
            Some(status) => {
                let succeeded = Indexes::known(&status.completed_indexes, i32::MAX);
                // A record can lose the end of its lists.
                if succeeded.len() < status.succeeded.into() {
                    rest = State::Unknown;
                }
                claims.push((State::Succeeded, succeeded));
                claims.push((State::Failed, failed_indexes(job)));
                claims.push((State::Skipped, Indexes::known(&status.skipped_indexes, count)));
            }
            None if job_state == JobState::Complete => claims.push((State::Succeeded, all.clone())),
            None if job_state == JobState::Failed && !failed_pods_are_consequences(job) => {
                claims.push((State::Failed, all.clone()));
            }
            None => {}
        }
        if !job_state.is_finished() {
            claims.push((State::Running, running.clone()));
        }
        claims.push((rest, all.clone()));
        let mut unclaimed = all;
        for (_, indexes) in &mut claims {
            *indexes = indexes.common(&unclaimed);
            unclaimed = unclaimed.common(&indexes.missing(count));
        }
        States(claims)
    }

    /// `Unknown` if the Job has no such index.
    pub fn get(&self, index: u32) -> State {
        let claim = self.0.iter().find(|(_, indexes)| indexes.contains(index.cast_signed()));
        claim.map_or(State::Unknown, |(state, _)| *state)
    }

    /// The indexes in any of these states. No state means all.
    pub fn select(&self, states: &[State]) -> Indexes {
        let selected = self.0.iter().filter(|(state, _)| states.is_empty() || states.contains(state));
        selected.fold(Indexes::default(), |all, (_, indexes)| all.union(indexes))
    }
}

/// Whether the Job has ended for another reason than a failure of its Pods, such as a cancellation or a dependency.
fn failed_pods_are_consequences(job: &Job) -> bool {
    let has_failed_pods = job.status.as_ref().is_some_and(|status| status.failed > 0);
    !has_failed_pods || crate::job_record::result(job) == Some(crate::job_record::CANCELLED)
}

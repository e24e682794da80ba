//! `status.rootCause`: which upstream run has decided that a Job fails.

use api::dependency::{self, FAILED, INDEX_COMPLETE, STATE_FAILED, STATE_MET};
use api::job_state::JobState;
use api::proto::batch_v1::{Job, JobDependency, JobDependencyStatus, JobVerdict};
use api::verdict::{self, Verdict};
use api::why::reason;

use super::gate::Gate;
use super::ledger::Ledger;
use super::turn::Turn;

/// For a Job that now fails for `reason`. `None` if it fails by itself, which includes missing outputs.
pub(super) fn find(turn: &Turn<'_>, reason: &str, gate: &Gate, all: &Ledger) -> Option<JobVerdict> {
    let is_inherited = match reason {
        reason::DEPENDENCY_FAILED => true,
        "FailedIndexes" | "MaxFailedIndexesExceeded" => all.lost().is_some_and(|lost| lost.common(&gate.lost) == *lost),
        _ => false,
    };
    if !is_inherited || turn.snapshot.cluster_version < verdict::SINCE {
        return None;
    }
    let dependencies = dependency::of(&turn.snapshot.job);
    let unmet = dependencies.iter().zip(&turn.status.dependencies).filter_map(|(on, known)| {
        let parent = turn.parent(&on.name);
        is_unmet(on, known, parent).then(|| passed_on(turn, on, known, parent))
    });
    // A Job that is not needed would not have run in any case. A pause must not hide a failure from handlers.
    unmet.min_by_key(|root| (!Verdict::stored(root).is_success(), verdict::is_paused_or_unknown(root)))
}

fn passed_on(turn: &Turn<'_>, on: &JobDependency, known: &JobDependencyStatus, parent: Option<&Job>) -> JobVerdict {
    let mut root = verdict::passed_on(on, parent, turn.snapshot.now);
    if verdict::is_paused_or_unknown(&root) {
        if parent.is_none() && known.result == JobState::Failed.word() {
            Verdict::Failed.word().clone_into(&mut root.verdict);
        } else if on.condition == FAILED && turn.snapshot.cluster_version >= api::cron_gaps::PAUSES_SINCE {
            // This makes the handler Skipped. Older servers would call it Blocked.
            Verdict::Skipped.word().clone_into(&mut root.verdict);
        }
    }
    root
}

fn is_unmet(on: &JobDependency, known: &JobDependencyStatus, parent: Option<&Job>) -> bool {
    let is_complete = parent.is_some_and(|parent| JobState::of(parent) == JobState::Complete);
    match on.condition.as_str() {
        FAILED => known.state == STATE_FAILED && dependency::judge(FAILED, parent) == dependency::Verdict::Failed,
        INDEX_COMPLETE if on.when_failed != "Wait" && !is_complete => match parent {
            Some(parent) => {
                let failed_indexes = parent.status.as_ref().and_then(|status| status.failed_indexes.as_deref());
                JobState::of(parent) == JobState::Failed || failed_indexes.is_some_and(|indexes| !indexes.is_empty())
            }
            None => known.state == STATE_MET && known.result != JobState::Complete.word(),
        },
        dependency::COMPLETE => known.state == STATE_FAILED && !is_complete,
        _ => false,
    }
}

//! `status.rootCause`: which upstream run has decided that a Job fails.

use api::dependency::{self, FAILED, INDEX_COMPLETE, STATE_FAILED, STATE_MET};
use api::indexes::Indexes;
use api::job_state::JobState;
use api::meta::Object;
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
    if !is_inherited {
        return None;
    }
    let dependencies = dependency::of(&turn.snapshot.job);
    let unmet = dependencies.iter().zip(&turn.status.dependencies);
    let unmet = unmet.filter_map(|(on, known)| Some((passed_on(turn, on, known)?, known.root_cause.is_none())));
    unmet.min_by_key(|(root, is_unrecorded)| (precedence(root), *is_unrecorded)).map(|(root, _)| root)
}

/// A Job that has lost only some indexes runs on, and may outlive the Job that it depends on. Only a cause that takes precedence
/// over the recorded ones is added, which bounds their number.
pub(super) fn record(turn: &mut Turn<'_>, dependencies: &[JobDependency]) {
    let mut best = turn.status.dependencies.iter().filter_map(|known| known.root_cause.as_ref()).map(precedence).min();
    for (at, on) in dependencies.iter().enumerate() {
        let known = &turn.status.dependencies[at];
        if known.result == JobState::Failed.word()
            && let Some(root) = passed_on(turn, on, known)
            && best.is_none_or(|best| precedence(&root) < best)
        {
            best = Some(precedence(&root));
            turn.status.dependencies[at].root_cause = Some(root);
        }
    }
}

/// The lowest wins. A Job that is not needed would not have run in any case. A pause must not hide a failure from handlers.
fn precedence(root: &JobVerdict) -> (bool, bool) {
    (!Verdict::stored(root).is_success(), verdict::is_paused_or_unknown(root))
}

/// `None` if this dependency has cost the Job nothing.
fn passed_on(turn: &Turn<'_>, on: &JobDependency, known: &JobDependencyStatus) -> Option<JobVerdict> {
    let parent = turn.parent(&on.name).filter(|parent| !only_shares_name(on, known, parent));
    if has_opened_all(turn, known) || !is_unmet(on, known, parent) {
        return None;
    }
    let mut root = verdict::passed_on(on, parent, turn.snapshot.now);
    if parent.is_none() && known.result == JobState::Failed.word() {
        let (verdict, uid) = (Verdict::Failed.word().to_owned(), known.uid.clone());
        let deleted = JobVerdict { verdict, uid, message: "it no longer exists".to_owned(), ..root };
        return Some(known.root_cause.clone().unwrap_or(deleted));
    }
    if on.condition == FAILED && verdict::is_paused_or_unknown(&root) {
        // This makes the handler Skipped.
        Verdict::Skipped.word().clone_into(&mut root.verdict);
    }
    Some(root)
}

/// Whether `job` is neither the Job whose result is recorded, nor another attempt of it.
fn only_shares_name(on: &JobDependency, known: &JobDependencyStatus, job: &Job) -> bool {
    let is_attempt = !on.cron_job.is_empty() || api::retry::known_as(job) != job.name();
    !known.result.is_empty() && job.uid() != known.uid && !is_attempt
}

fn has_opened_all(turn: &Turn<'_>, known: &JobDependencyStatus) -> bool {
    let is_all = |count| Indexes::known(&known.indexes, count).missing(count).is_empty();
    known.state == STATE_MET && turn.spec.completions.is_some_and(is_all)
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::world::World;
    use crate::cache::pod_view::Phase;

    #[test]
    fn one_cause_is_recorded_and_outlives_its_job() {
        let on = ["a", "b"].map(|name| json!({"name": name, "condition": "IndexComplete"}));
        let mut world = World::of(&json!({
            "completionMode": "Indexed", "completions": 2, "parallelism": 2, "backoffLimitPerIndex": 0, "dependsOn": on,
        }));
        for name in ["b", "a"] {
            world.parent(name, "Failed", Some(("1", "0", 2)));
            world.settle();
        }
        world.parents.clear();
        world.report(&world.created[0].clone(), Phase::Succeeded);
        world.settle();
        let status = world.status();
        assert_eq!(status.dependencies.iter().filter(|known| known.root_cause.is_some()).count(), 1);
        let root = status.root_cause.unwrap();
        assert_eq!((&*root.verdict, &*root.uid), ("Failed", "uid-b"));
    }
}

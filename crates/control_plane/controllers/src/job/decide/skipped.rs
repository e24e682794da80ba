//! `status.skippedIndexes`: the tasks that a person has given up, in this Job or in one that it follows index by index.

use api::indexes::Indexes;
use api::job_state::has_started;
use api::repair::tasks;

use super::gate::Gate;
use super::turn::Turn;

/// What the Job has skipped so far. Until it starts, a dependency may be repeated with other indexes.
pub(super) fn so_far(turn: &Turn<'_>) -> Indexes {
    let listed = if has_started(&turn.status) { turn.status.skipped_indexes.as_str() } else { "" };
    Indexes::known(listed, turn.spec.completions.unwrap_or_default())
}

/// Adds the Job's own skipped indexes to those of its dependencies, and keeps all from starting.
pub(super) fn apply(turn: &mut Turn<'_>, gate: &mut Gate) {
    let skipped = gate.skipped.union(&tasks::given_up(&turn.snapshot.job)).union(&so_far(turn));
    if skipped.is_empty() && turn.status.skipped_indexes.is_empty() {
        return;
    }
    gate.skipped = skipped.common(&turn.counted.settled().missing(turn.spec.completions.unwrap_or_default()));
    gate.shut = gate.shut.union(&gate.skipped);
    turn.status.skipped_indexes = gate.skipped.to_string();
}

//! The condition IndexComplete: each index waits for the same index of the other Job.
//!
//! An index that has opened stays open, and indexes that the other Job lacks wait for its completion. The dependency is judged
//! again in every reconcile, also when it is Met, because this Job can be scaled up.

use api::cause::{CauseType, Diagnosis};
use api::dependency::{self, STATE_FAILED, STATE_MET, STATE_PARTIAL, STATE_WAITING, Verdict};
use api::indexes::{Indexes, is_indexed};
use api::job_state::{JobState, has_started};
use api::meta::{self, Object};
use api::proto::batch_v1::{Job, JobDependency, JobDependencyStatus};
use api::repair::rows;
use api::{job_summary, rerun, retry};

use super::gate::Gate;
use super::turn::Turn;
use crate::job::inputs;
use crate::job::outputs::{self, Missing};

/// Bytes of a list of indexes in a message.
const LIST_MAX: usize = 200;

/// Returns the dependency's new status, and whether the outputs for the newly opened indexes are all there.
pub(super) fn judge(
    turn: &Turn<'_>,
    on: &JobDependency,
    before: Option<&JobDependencyStatus>,
    gate: &mut Gate,
    room: &mut usize,
) -> (JobDependencyStatus, Result<(), Missing>) {
    let completions = turn.spec.completions.unwrap_or_default();
    let mut status = JobDependencyStatus { name: on.name.clone(), ..before.cloned().unwrap_or_default() };
    let live = turn.parent(&on.name).filter(|live| is_same(&status, live));
    if let Some(live) = live.filter(|live| rows::are_in_conflict(&turn.snapshot.job, live)) {
        let why = format!("The Job {} that this one follows index by index has different rows", live.name());
        gate.failed.get_or_insert(Diagnosis::new(why, CauseType::DifferentRows.named(&on.name)));
        return (JobDependencyStatus { uid: live.uid().to_owned(), state: STATE_FAILED.to_owned(), ..status }, Ok(()));
    }
    if live.is_some_and(|live| inputs::are_replaced(&status, on, live)) {
        if has_started(&turn.status) {
            let name = &on.name;
            gate.failed.get_or_insert(
                format!("The Job {name} has started over after this one read some of its files; rerun this one").into(),
            );
            return (JobDependencyStatus { state: STATE_FAILED.to_owned(), ..status }, Ok(()));
        }
        status = JobDependencyStatus { name: on.name.clone(), ..Default::default() };
    }
    let recorded = status.summary.clone().filter(|_| live.is_none());
    let recorded = recorded.map(|summary| job_summary::stand_in(&on.name, &status.result, "Deleted", summary));
    let parent = live.or(recorded.as_ref());

    let verdict = dependency::judge(&on.condition, parent);
    let is_gone = parent.is_none() && status.state == STATE_MET;
    let is_over = is_gone || verdict == Verdict::Met || (verdict == Verdict::Failed && on.when_failed != "Wait");
    let was_open = Indexes::known(&status.indexes, completions);
    let open = was_open.union(&completed(parent, verdict, completions));
    // An attempt of a rerun must not count as started while only the indexes that it keeps are open.
    let is_idle = rerun::can_withdraw(&turn.snapshot.job) && open.common(&turn.counted.settled()) == open;
    let state = match () {
        () if is_over || open.len() >= i64::from(completions) => STATE_MET,
        () if open.is_empty() || is_idle => STATE_WAITING,
        () => STATE_PARTIAL,
    };
    (status.state, status.indexes) = (state.to_owned(), open.to_string());
    if let Some(live) = live.filter(|_| state != STATE_WAITING) {
        live.uid().clone_into(&mut status.uid);
        inputs::record(&mut status, on, live);
        if is_over {
            JobState::of(live).word().clone_into(&mut status.result);
            job_summary::drop_outputs(status.summary.insert(job_summary::of(live)));
        }
    }

    let shut = open.missing(completions);
    let mut skipped = skipped_by(turn, parent).common(&shut);
    if api::job_gang::spans_all_completions(turn.spec)
        && let Some(index) = std::mem::take(&mut skipped).iter().next()
    {
        let why = format!("The Job {} skips index {index}, and this gang cannot run without that rank", on.name);
        gate.failed.get_or_insert(why.into());
        status.uid = parent.map_or("", Object::uid).to_owned();
    }
    let needed = skipped.missing(completions).common(&shut);
    let lost = if is_over { needed } else { failed(on, parent).common(&needed) };
    gate.skipped = gate.skipped.union(&skipped);
    if let Some(live) = live.filter(|_| !lost.is_empty()) {
        // No index may have opened yet. A retry finds the Jobs that failed because of it by this.
        live.uid().clone_into(&mut status.uid);
    }
    gate.shut = gate.shut.union(&shut);
    lose(turn, on, parent, &lost, gate);
    let opened = was_open.missing(completions).common(&open);
    let taken = parent.map_or(Ok(()), |parent| outputs::take_indexes(&mut status, parent, &opened, room));
    (status, taken)
}

/// Once a dependency is Met, a new Job of the same name does not count. A retry does, until a result is recorded.
fn is_same(status: &JobDependencyStatus, live: &Job) -> bool {
    let continues = live.uid().is_empty() || retry::known_as(live) != live.name();
    status.state != STATE_MET || live.uid() == status.uid || (continues && status.result.is_empty())
}

/// The indexes that the parent allows to start.
fn completed(parent: Option<&Job>, verdict: Verdict, completions: i32) -> Indexes {
    let common = common(parent, completions);
    let completed = parent.and_then(|parent| parent.status.as_ref()).map(|status| &*status.completed_indexes);
    let beyond = if verdict == Verdict::Met { Indexes::between(common, completions) } else { Indexes::default() };
    Indexes::known(completed.unwrap_or_default(), common).union(&beyond)
}

/// The indexes that this Job or the parent skips.
fn skipped_by(turn: &Turn<'_>, parent: Option<&Job>) -> Indexes {
    let listed = parent.and_then(|parent| parent.status.as_ref()).map_or("", |status| &status.skipped_indexes);
    let own = api::repair::tasks::given_up(&turn.snapshot.job);
    Indexes::known(listed, i32::MAX).union(&own).union(&super::skipped::so_far(turn))
}

/// How many indexes the parent shares with a Job of so many completions.
fn common(parent: Option<&Job>, completions: i32) -> i32 {
    let spec = parent.and_then(|parent| parent.spec.as_ref()).filter(|spec| is_indexed(spec));
    spec.and_then(|spec| spec.completions).unwrap_or_default().min(completions)
}

/// The indexes that can't succeed any more in a parent that still runs.
fn failed(on: &JobDependency, parent: Option<&Job>) -> Indexes {
    let status = parent.and_then(|parent| parent.status.as_ref()).filter(|_| on.when_failed != "Wait");
    let failed = status.and_then(|status| status.failed_indexes.as_deref()).unwrap_or_default();
    Indexes::known(failed, common(parent, i32::MAX))
}

/// Decides what follows from indexes that will never open.
fn lose(turn: &Turn<'_>, on: &JobDependency, parent: Option<&Job>, lost: &Indexes, gate: &mut Gate) {
    // A retry may have completed them in an earlier try.
    let lost = turn.counted.done().map_or_else(|| lost.clone(), |done| done.missing(i32::MAX).common(lost));
    if lost.is_empty() {
        return;
    }
    let is_complete = parent.is_some_and(|parent| JobState::of(parent) == JobState::Complete);
    let how = match parent {
        Some(_) if is_complete => "met its successPolicy without",
        Some(_) => "failed at",
        None => "no longer exists, and no result is recorded for",
    };
    let listed = lost.to_string();
    let more = if listed.len() > LIST_MAX { "..." } else { "" };
    let why = format!(
        "The Job {} that this one depends on {how} the indexes {}{more}",
        on.name,
        meta::cut(&listed, LIST_MAX)
    );
    let is_per_index = turn.spec.backoff_limit_per_index.is_some();
    if is_complete || (!is_per_index && turn.spec.success_policy.is_some()) {
        let (stranded, _) = gate.stranded.get_or_insert((Indexes::default(), why));
        *stranded = stranded.union(&lost);
    } else if is_per_index {
        gate.lost = gate.lost.union(&lost);
    } else {
        gate.failed.get_or_insert(why.into());
    }
}

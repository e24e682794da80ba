//! Waiting for other Jobs.
//!
//! A dependency names a Job, which may be created later. When that Job ends, the dependency has held or failed, and this is
//! recorded with the Job's uid. It stays so when that Job is deleted, and when another one of that name is created. Only a retry
//! or a backfill of that Job reopens it, and only while this one has not started.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use api::advice::Command;
use api::cause::{CauseType, Diagnosis};
use api::dependency::{self, INDEX_COMPLETE, NOTE, STATE_FAILED, STATE_MET, STATE_WAITING, Verdict, WAITING_FOR};
use api::job_state::{JobState, ended_at, has_started, other_manager};
use api::meta::Object;
use api::proto::batch_v1::{Job, JobDependency, JobDependencyStatus, JobSpec};
use api::why::reason::WAITING_FOR_DEPENDENCIES;
use api::{condition, cron_records, cron_run, lineage, rerun, retry, time};

use super::gate::Gate;
use super::turn::Turn;
use super::{by_index, root_cause};
use crate::job::inputs;
use crate::job::outputs::{self, Missing};

const MET_REASON: &str = "DependenciesMet";

/// So many dependencies are named in a message; of the others their number is told.
const NAMED_MAX: usize = 5;

/// How often a handler checks the ancestors that it waits for. Only direct dependencies trigger a reconcile.
const ANCESTOR_POLL_MIN: Duration = Duration::from_secs(1);
const ANCESTOR_POLL_MAX: Duration = Duration::from_secs(30);

/// What matters to a Job beyond the Jobs that it depends on.
#[derive(Clone, Debug, Default)]
pub struct Upstream {
    /// A suspended CronJob whose run it waits for.
    pub suspended: Option<String>,
    /// By the name of a dependency that has ended without running: a Job upstream of it that has not finished.
    pub running_ancestors: BTreeMap<String, String>,
}

/// Judges each dependency, and records what is known in the status, a condition and an event.
pub(super) fn judge(turn: &mut Turn<'_>) -> Gate {
    let dependencies = dependency::of(&turn.snapshot.job);
    if let Some(gate) = withdraw(turn, &dependencies) {
        return gate;
    }
    let mut known = std::mem::take(&mut turn.status.dependencies);
    known.retain(|known| !is_reopened(turn, known));
    let mut room = outputs::room(known.iter());
    let known: HashMap<&str, &JobDependencyStatus> = known.iter().map(|known| (known.name.as_str(), known)).collect();
    let mut gate = Gate::default();
    for on in &dependencies {
        let (before, parent) = (known.get(on.name.as_str()).copied(), turn.parent(&on.name));
        let (mut status, taken) = match before {
            Some(before) if before.state == STATE_FAILED => (before.clone(), Ok(())),
            _ if is_deferred(turn, on, before) => judge_one(on, None, &mut room),
            _ if on.condition == INDEX_COMPLETE => by_index::judge(turn, on, before, &mut gate, &mut room),
            Some(before) if before.state == STATE_MET => (before.clone(), Ok(())),
            _ if turn.snapshot.upstream.running_ancestors.contains_key(&on.name) => judge_one(on, None, &mut room),
            _ => judge_one(on, parent, &mut room),
        };
        if let Err(missing) = taken {
            lacks_outputs(turn, on, missing, &mut status, &mut gate);
        }
        if status.state == STATE_FAILED {
            gate.failed.get_or_insert_with(|| failure(parent, on, turn.snapshot.job.namespace()));
        }
        lineage::record(&mut status, before, on, parent);
        gate.waits |= status.state == STATE_WAITING;
        turn.status.dependencies.push(status);
    }
    root_cause::record(turn, &dependencies);
    if turn.snapshot.earlier_attempt.is_some() {
        turn.look_again(Duration::from_secs(1));
    }
    if gate.failed.is_none() {
        tell(turn, &dependencies);
    }
    gate
}

/// Ends an attempt of a rerun that waits for a withdrawn attempt of the same rerun.
fn withdraw(turn: &Turn<'_>, dependencies: &[JobDependency]) -> Option<Gate> {
    let mut parents = dependencies.iter().filter_map(|on| turn.parent(&on.name));
    let parent = parents.find(|parent| rerun::withdraws(parent, &turn.snapshot.job))?;
    let why =
        rerun::diagnosis(format!("The Job {} that this one depends on was cancelled before it started", parent.name()));
    Some(Gate { withdrawn: Some(why), ..Gate::default() })
}

/// The Job that met this dependency is being retried or backfilled again, and this one has not started on the old result.
fn is_reopened(turn: &Turn<'_>, known: &JobDependencyStatus) -> bool {
    let replaces = |parent: &Job| {
        let is_attempt = retry::known_as(parent) != parent.name() || api::cron_slot::backfill(parent).is_some();
        let is_new = ended_at(parent).is_none_or(|ended| Some(ended) >= turn.snapshot.job.created_at());
        is_attempt && is_new && parent.uid() != known.uid && !rerun::is_withdrawn(parent)
    };
    known.state == STATE_MET && !has_started(&turn.status) && turn.parent(&known.name).is_some_and(replaces)
}

/// The attempt that ends last decides a run's verdict, so no dependency fails this one while an earlier one runs.
fn is_deferred(turn: &Turn<'_>, on: &JobDependency, before: Option<&JobDependencyStatus>) -> bool {
    turn.snapshot.earlier_attempt.is_some()
        && !before.is_some_and(dependency::is_settled)
        && dependency::judge(&on.condition, turn.parent(&on.name)) != Verdict::Met
}

/// A Job that visibly uses missing outputs fails. Any other may use them from its image, so it gets a warning.
fn lacks_outputs(
    turn: &mut Turn<'_>,
    on: &JobDependency,
    missing: Missing,
    status: &mut JobDependencyStatus,
    gate: &mut Gate,
) {
    let (name, variable) = (&on.name, dependency::output_variable(on));
    if dependency::uses_outputs(turn.spec, on) {
        STATE_FAILED.clone_into(&mut status.state);
        let why = format!("This Job uses {variable}, but outputs of the Job {name} are missing: {missing}");
        gate.failed.get_or_insert(why.into());
        return;
    }
    let message = format!("Pods run without {variable}, because outputs of the Job {name} are missing: {missing}");
    if turn.set_condition(dependency::OUTPUTS_CONDITION, false, "OutputLeftOut", &message) {
        turn.warning("OutputLeftOut", &message);
    }
}

/// Says in a condition and an event what the Job waits for. One without dependencies has no such condition, unless they were
/// taken away.
fn tell(turn: &mut Turn<'_>, dependencies: &[JobDependency]) {
    let open = dependencies.iter().zip(&turn.status.dependencies).filter(|(_, known)| !dependency::is_settled(known));
    let open: Vec<&JobDependency> = open.map(|(on, _)| on).collect();
    if open.is_empty() {
        let known = condition::find(&turn.status.conditions, dependency::CONDITION).is_some();
        let concerns = known || !dependencies.is_empty();
        if concerns && turn.set_condition(dependency::CONDITION, true, MET_REASON, "All dependencies are met") {
            turn.normal(MET_REASON, "All dependencies are met");
        }
        return;
    }
    let mut why = Diagnosis::from(
        WAITING_FOR.to_owned() + &list(open.iter().map(|on| format!("{} ({})", on.name, on.condition))),
    );
    let Upstream { suspended, running_ancestors } = &turn.snapshot.upstream;
    for (state, note, cause) in [
        (None, "not found", Some(CauseType::DependencyMissing)),
        (Some(JobState::Failed), "failed", Some(CauseType::DependencyFailed)),
        (Some(JobState::Complete), "completed", None),
    ] {
        let mut names = open
            .iter()
            .filter(|on| turn.parent(&on.name).map(JobState::of) == state)
            .filter(|on| !running_ancestors.contains_key(&on.name))
            .map(|on| on.name.clone())
            .peekable();
        if let Some(first) = names.peek() {
            why.causes.extend(cause.map(|cause| cause.named(first)));
            why.message += &format!("{NOTE}{note}: {}", list(names));
        }
    }
    if let Some(cron_job) = suspended {
        why.causes.push(CauseType::DependencySuspended.named(cron_job));
        why.message += &format!("{NOTE}suspended: CronJob {cron_job}");
    }
    if let Some((name, ancestor)) = running_ancestors.first_key_value() {
        why.causes.push(CauseType::AncestorRunning.named(ancestor));
        why.message += &format!("{NOTE}not finished upstream: {ancestor}");
        let waited = turn.parent(name).and_then(ended_at).and_then(|ended| (turn.snapshot.now - ended).to_std().ok());
        turn.look_again((waited.unwrap_or_default() / 20).clamp(ANCESTOR_POLL_MIN, ANCESTOR_POLL_MAX));
    }
    if turn.diagnose(dependency::CONDITION, false, WAITING_FOR_DEPENDENCIES, &why) {
        turn.normal(WAITING_FOR_DEPENDENCIES, &why.message);
    }
    turn.why(why.message);
}

fn list(mut items: impl Iterator<Item = String>) -> String {
    let named = items.by_ref().take(NAMED_MAX).collect::<Vec<_>>().join(", ");
    match items.count() {
        0 => named,
        others => format!("{named} and {others} others"),
    }
}

fn judge_one(on: &JobDependency, parent: Option<&Job>, room: &mut usize) -> (JobDependencyStatus, Result<(), Missing>) {
    let state = match dependency::judge(&on.condition, parent) {
        Verdict::Met => STATE_MET,
        Verdict::Failed if on.when_failed != "Wait" => STATE_FAILED,
        Verdict::Failed | Verdict::Waiting => STATE_WAITING,
    };
    let uid = parent.filter(|_| state != STATE_WAITING).map(|parent| parent.uid().to_owned()).unwrap_or_default();
    let mut status = JobDependencyStatus { name: on.name.clone(), uid, state: state.to_owned(), ..Default::default() };
    let Some(parent) = parent.filter(|_| state == STATE_MET) else { return (status, Ok(())) };
    inputs::record(&mut status, on, parent);
    let taken = outputs::take_all(&mut status, parent, room);
    (status, taken)
}

/// Says how the parent ended, as far as that is still known.
fn failure(parent: Option<&Job>, on: &JobDependency, namespace: &str) -> Diagnosis {
    let failed = parent.and_then(|parent| JobState::Failed.condition(parent.status.as_ref()?));
    let (cause, how) = match (failed, parent.map(JobState::of)) {
        (Some(_), _) if on.condition == dependency::FAILED => {
            (CauseType::DependencySucceeded, "has no result, but the dependency requires it to fail".to_owned())
        }
        (Some(failed), _) if failed.reason == cron_records::NOT_FOUND => {
            (CauseType::DependencyFailed, not_found(on, namespace))
        }
        (Some(failed), _) => (CauseType::DependencyFailed, format!("failed: {}", failed.reason)),
        (None, Some(JobState::Complete)) => (CauseType::DependencySucceeded, api::verdict::NOT_NEEDED.to_owned()),
        _ => (CauseType::Other, "finished without meeting the required condition".to_owned()),
    };
    Diagnosis::new(format!("The Job {} that this one depends on {how}", on.name), cause.named(&on.name))
}

fn not_found(on: &JobDependency, namespace: &str) -> String {
    let why = "failed: NotFound (it was missed or skipped, was replaced or deleted, or is no longer recorded)";
    let Some(at) = cron_run::time_in(&on.name).map(time::rfc3339) else { return why.to_owned() };
    // Releases up to 0.3.0 wrote the same command without the namespace.
    let backfill = Command::new("raftsman cron backfill")
        .arg(&on.cron_job)
        .flag("--from", &at)
        .flag("--to", &at)
        .flag("-n", namespace);
    format!("{why}; run {backfill}, then retry this Job")
}

/// Whether `job` still has to record how the Job `name` ended.
pub fn awaits(job: &Job, name: &str, parent: &Job) -> bool {
    // IndexComplete can be Met before the other Job has finished. Its result is still needed if this Job is scaled up.
    let lacks_result = |known: &JobDependencyStatus| {
        let is_early = known.state == STATE_MET && !known.indexes.is_empty() && known.result.is_empty();
        is_early && known.uid == parent.uid()
    };
    let recorded =
        |known: &JobDependencyStatus| known.name == name && dependency::is_settled(known) && !lacks_result(known);
    let ours = |spec: &JobSpec| other_manager(spec).is_none() && super::knows_mode(spec);
    // We don't run it, so it will never record anything.
    if JobState::of(job).is_finished() || job.is_deleting() || !job.spec.as_ref().is_some_and(ours) {
        return false;
    }
    if job.status.as_ref().is_some_and(|status| status.dependencies.iter().any(recorded)) {
        return false;
    }
    // It goes on waiting after the other Job has failed, so it doesn't record that end.
    let awaits = |dependency: &JobDependency| {
        let waits_on = dependency.when_failed == "Wait"
            && dependency::judge(&dependency.condition, Some(parent)) == Verdict::Failed;
        dependency.name == name && !waits_on
    };
    dependency::of(job).iter().any(awaits)
}

//! Chooses the Pods to stop and to create, from the Job's state, its admission and its slots.

use api::job_demand::{self, Work};
use api::job_gang;
use api::job_state::JobState;
use api::proto::batch_v1::JobWaiting;

use super::fate::Pods;
use super::gate::Gate;
use super::ledger::Ledger;
use super::slots::{self, Slots};
use super::turn::{self, Turn};
use super::{array, avoid, gang, memory, storing};

/// Which Pods to stop and to create, and why the missing Pods of a gang are not created.
pub(super) fn choose<'a>(
    turn: &mut Turn<'_>,
    state: JobState,
    pods: &mut Pods<'a>,
    all: &Ledger,
    gate: &Gate,
    work: Work,
) -> (Slots<'a>, Option<JobWaiting>) {
    let (spec, is_queued) = (turn.spec, turn.status.queue.is_some());
    let lacks_quota = is_queued && turn.admission().is_none();
    let stop_all = || Slots { surplus: slots::in_order(&pods.active), ..Slots::default() };
    let outgrown = memory::to_stop(spec, pods);
    let mut slots = match state {
        JobState::Running if !outgrown.is_empty() => Slots { surplus: outgrown, ..Slots::default() },
        JobState::Running if !pods.overdue.is_empty() => Slots { surplus: pods.overdue.clone(), ..Slots::default() },
        JobState::Running if turn.array.is_some() => slots::judge(spec, pods, all, &gate.shut, array::PENDING_MAX),
        JobState::Running => slots::judge(spec, pods, all, &gate.shut, turn.room()),
        JobState::Suspended if turn.is_paused_by_restore() && !lacks_quota => {
            return (slots::judge(spec, pods, all, &gate.shut, 0), None);
        }
        JobState::Succeeding => return (stop_all(), None),
        JobState::Suspended => {
            let mut slots = stop_all();
            storing::spare(turn, &mut slots.surplus, storing::is_finishing);
            return (slots, None);
        }
        JobState::Waiting if is_queued => {
            let mut slots = stop_all();
            storing::spare(turn, &mut slots.surplus, |pod| pod.is_storing);
            return (slots, None);
        }
        _ => return (Slots::default(), None),
    };
    if let Some(admission) = turn.admission() {
        // Terminating Pods still use quota.
        let charged = pods.alive().saturating_sub(storing::uncharged(turn));
        let free = |count: i32| usize::try_from(count).unwrap_or_default().saturating_sub(charged);
        let has_lost_workers = turn.is_newly_admitted || job_demand::has_lost_workers(&turn.status);
        if has_lost_workers && spec.completions.is_none() {
            // Also after a success.
            slots.missing = vec![None; free(work.runnable).min(turn.room())];
        }
        let most = if turn.array.is_some() { array::PENDING_MAX } else { free(admission.count) };
        slots.limit(pods, admission.count, if work.runnable > 0 { most } else { 0 });
    } else if job_demand::has_lost_workers(&turn.status) && slots.missing.is_empty() && pods.lingering() == 0 {
        slots.missing.extend((turn::count(pods.alive()) < spec.parallelism.unwrap_or(1)).then_some(None));
    }
    storing::hold_back(turn, &mut slots);
    avoid::adapt(turn, pods, &mut slots);
    let unmade = job_gang::min_count(spec).and_then(|_| gang::adapt(turn, pods, work, &mut slots));
    (slots, unmade)
}

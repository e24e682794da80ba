//! The Pods of a gang are created, replaced and restarted so that the scheduler can always place them together.
//!
//! ```text
//!  a member was displaced            stop all others; create none until all have ended
//!  not all members can be created    remove those that exist, so that they hold no ResourceQuota
//!  fewer remain than a pending Pod's minCount    replace that Pod: its spec cannot change
//! ```
//!
//! None of these counts as a failure.

use std::sync::Arc;

use api::job_demand::Work;
use api::job_state::JobState;
use api::pod_end::EndReason;
use api::proto::batch_v1::JobWaiting;
use api::{checkpoint, job_gang};

use super::fate::Pods;
use super::room::{self, Obstacle};
use super::slots::Slots;
use super::turn::Turn;
use super::{end_reason, interruptions, waiting};
use crate::cache::pod_view::PodView;

/// Whether a member that has not been told to stop has a node.
pub(super) fn is_placed(pods: &Pods<'_>) -> bool {
    pods.active.iter().any(|pod| !pod.node.is_empty())
}

fn is_displaced(turn: &Turn<'_>, pod: &PodView) -> bool {
    let is_continued = turn.continues_gang && pod.checkpoint.is_some_and(checkpoint::Outcome::asks_to_continue);
    is_continued || (end_reason::displacement(pod, turn.terms).is_some() && !is_unstarted_replacement(turn, pod))
}

/// Its peers have gone on without its predecessor, so it is replaced alone too when its node gives it up.
fn is_unstarted_replacement(turn: &Turn<'_>, pod: &PodView) -> bool {
    // The creation of a large gang takes seconds, so the peer must also have started earlier, by its node's clock.
    let is_earlier = |peer: &PodView| peer.started.is_some() && peer.started.max(peer.created) < pod.created;
    let has_gone_on = |peer: &Arc<PodView>| peer.is_tracked() && is_earlier(peer);
    end_reason::is_turned_away(pod) && turn.snapshot.pods.iter().any(has_gone_on)
}

/// An uncounted Pod whose preemption or disruption stops the whole gang.
pub(super) fn displaced<'a>(turn: &Turn<'a>) -> Option<&'a PodView> {
    let pods = job_gang::is_preempted_whole(turn.spec).then_some(&turn.snapshot.pods)?;
    pods.iter().map(|pod| &**pod).find(|pod| pod.is_tracked() && is_displaced(turn, pod))
}

/// Members that end while their gang is being stopped have probably lost their peers, whatever their exit code. The first
/// members of a large gang stop before the last are released.
pub(super) fn excuse_peers(turn: &mut Turn<'_>, pods: &mut Pods<'_>) {
    let displaced = displaced(turn);
    turn.occasion = displaced.and_then(interruptions::of_pod);
    let eviction = job_gang::min_count(turn.spec).and(turn.status.queue.as_ref()).and_then(|it| it.eviction.as_ref());
    if (displaced.is_none() && eviction.is_none()) || JobState::Succeeding.condition(&turn.status).is_some() {
        return;
    }
    let evicted_at = eviction.and_then(|eviction| api::time::opt(&eviction.time));
    pods.excuse(end_reason::of_stop(turn).unwrap_or(EndReason::PeerStopped), |ended| {
        let was_done = ended.pod.is_storing && ended.at() < evicted_at;
        ended.failure().map_or(!was_done, |failure| failure.fails_job.is_none())
    });
}

/// Adapts the slots of a running gang. Returns why its missing Pods are not created.
pub(super) fn adapt<'a>(
    turn: &mut Turn<'_>,
    pods: &mut Pods<'a>,
    work: Work,
    slots: &mut Slots<'a>,
) -> Option<JobWaiting> {
    if pods.is_broken || displaced(turn).is_some() {
        restart(turn, pods, slots);
        return None;
    }
    if !slots.surplus.is_empty() {
        return None;
    }
    let is_placed = is_placed(pods);
    slots.surplus = pods.active.iter().copied().filter(|pod| is_outdated(turn, pod, pods, work, is_placed)).collect();
    // The members of a new start must not meet those of the previous one.
    if !slots.surplus.is_empty() || !work.can_start() || (!is_placed && pods.lingering() > 0) {
        slots.missing.clear();
    }
    let lacking = usize::try_from(work.together).unwrap_or_default().saturating_sub(pods.active.len());
    if is_placed || lacking == 0 || slots.missing.is_empty() {
        return None;
    }
    match room::obstacle(turn, lacking)? {
        // It has begun, so it is its turn; or the retry is left to `scale::create`.
        Obstacle::OtherGang if !pods.active.is_empty() => None,
        Obstacle::Rejected(None) => None,
        obstacle => {
            *slots = Slots { surplus: pods.active.clone(), missing: Vec::new() };
            obstacle.why().map(waiting::failed_create)
        }
    }
}

/// The displaced Pods are counted last. Until then they tell any leader that the restart is not finished.
fn restart<'a>(turn: &mut Turn<'_>, pods: &mut Pods<'a>, slots: &mut Slots<'a>) {
    *slots = Slots { surplus: pods.active.clone(), missing: Vec::new() };
    if turn.snapshot.pods.iter().any(|pod| pod.is_tracked() && !is_displaced(turn, pod)) {
        pods.ended.retain(|ended| !is_displaced(turn, ended.pod));
    } else if turn.continues_gang {
        pods.ended.sort_by_key(|ended| ended.pod.checkpoint.is_some_and(checkpoint::Outcome::has_saved));
    } else if pods.ended.iter().any(|ended| ended.pod.preempted) {
        super::failures::add_preemption(turn, "by the scheduler, which restarted the gang");
        turn.normal("Preempted", "The scheduler preempted the gang. It restarts when all its Pods have ended");
    }
}

/// Whether a pending Pod waits for the wrong number of members.
fn is_outdated(turn: &Turn<'_>, pod: &PodView, pods: &Pods<'_>, work: Work, is_placed: bool) -> bool {
    // A large gang is bound in several Commits, and its first members may have finished. The scheduler binds the rest.
    if !pod.node.is_empty() || pod.is_nominated || pod.gang_min_count == 0 {
        return false;
    }
    if turn.spec.completions.is_none() && work.runnable == 0 {
        // A work queue that has had a success gets no more Pods.
        return usize::try_from(pod.gang_min_count).is_ok_and(|count| count > pods.active.len());
    }
    !work.can_start() || pod.gang_min_count > work.together || (!is_placed && pod.gang_min_count < work.together)
}

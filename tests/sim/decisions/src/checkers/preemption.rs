//! Checks each recorded preemption against the states that the engine may have seen.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Finding;
use super::room::{Room, is_room_kept, is_stuck};
use crate::events::{Ground, Preemption, Victim};
use crate::history::{History, LAG};
use crate::plan::{Action, GRACE_SECONDS, Plan};
use crate::state::{Job, Pod, State};

/// A preemptor has Pods on nodes this long after its decision.
const STARTS_WITHIN: Duration = Duration::from_secs(GRACE_SECONDS + 8);

fn job_of<'a>(state: &'a State, victim: &Victim) -> Option<&'a Job> {
    state.jobs.get(victim.workload.as_deref()?).map(|job| &**job)
}

fn name_of<'a>(history: &'a History, preemption: &Preemption) -> &'a str {
    &history.last().jobs[&*preemption.preemptor.workload].name
}

/// Every Job that its queue has preempted is a victim of a recorded decision.
pub fn recorded(history: &History) -> Finding {
    history.changes().find_map(|(before, state)| {
        let is_new = |job: &&Job| before.jobs.get(&*job.uid).is_some_and(|earlier| earlier.evictions < job.evictions);
        let mut preempted = state.all_jobs().filter(is_new).filter(|job| job.eviction.as_deref() == Some("Preempted"));
        let decisions = |job: &Job| {
            let earlier = history.preemptions.iter().filter(|preemption| preemption.at <= state.at);
            let victims = earlier.flat_map(|preemption| &preemption.victims);
            victims.filter(|victim| victim.workload.as_ref() == Some(&job.uid)).count()
        };
        let job = preempted.find(|job| decisions(job) == 0)?;
        Some((state.at, format!("{} was preempted without a decision", job.name)))
    })
}

/// The CPUs of stored admissions that a victim loses.
fn loss(state: &State, victim: &Victim) -> i64 {
    job_of(state, victim).map_or(0, |job| {
        let admitted = job.admitted.unwrap_or(0);
        job.cpus * if victim.is_whole { admitted } else { admitted.min(victim.pods.len() as i64) }
    })
}

/// Whether the queue still borrows when its last victim is taken. Only stored admissions count, and
/// none that will be returned anyway.
fn borrows_until_the_last(plan: &Plan, state: &State, preemption: &Preemption, queue: &str) -> bool {
    let is_of_queue = |job: &Job| job.queue.as_deref() == Some(queue);
    let victims = preemption.victims.iter().filter(|victim| job_of(state, victim).is_some_and(is_of_queue));
    let step = |victim: &Victim| match job_of(state, victim) {
        // An array loses its Pods one at a time.
        Some(job) if !victim.is_whole => loss(state, victim).min(job.cpus),
        _ => loss(state, victim),
    };
    let lost: i64 = victims.clone().map(|victim| loss(state, victim)).sum();
    let last = victims.map(step).max().unwrap_or(0);
    let has_stuck_pod = |job: &Job| state.live_pods_of(job).any(|pod| is_stuck(state, pod, preemption.at));
    let staying = state.all_jobs().filter(|job| is_of_queue(job) && (!job.is_stopping || has_stuck_pod(job)));
    // The Pods of a deleted Job run on if they are orphaned.
    let orphans = |job: &Job| state.live_pods_of(job).filter(|pod| job.is_deleted && pod.deadline.is_none()).count();
    let used: i64 = staying.map(|job| job.admitted.unwrap_or(orphans(job) as i64) * job.cpus).sum();
    lost == 0 || used - lost + last > plan.queue(queue).nominal
}

fn is_permitted(plan: &Plan, state: &State, preemption: &Preemption, victim: &Victim) -> Option<bool> {
    let preemptor = state.jobs.get(&*preemption.preemptor.workload)?;
    let own = plan.queue(preemptor.queue.as_ref()?);
    let Some(job) = job_of(state, victim) else { return Some(victim.ground == Ground::PodPriority) };
    let other = plan.queue(job.queue.as_ref()?);
    let is_peer = own.name != other.name && own.is_in_cohort && other.is_in_cohort;
    let borrows = is_peer && borrows_until_the_last(plan, state, preemption, &other.name);
    Some(match victim.ground {
        Ground::InQueue => own.name == other.name && own.preempts_lower_priority && job.priority < preemptor.priority,
        Ground::Reclaim => own.reclaims && borrows && preemption.preemptor.count * preemptor.cpus <= own.nominal,
        Ground::FairShare => own.preempts_for_fair_share && borrows,
        Ground::PodPriority => !is_peer && state.live_pods_of(job).all(|pod| pod.priority < preemptor.pod_priority),
    })
}

/// The policy of the preemptor's queue allows each victim.
pub fn permitted(history: &History) -> Finding {
    history.preemptions.iter().find_map(|preemption| {
        let states = history.seen_by(preemption);
        let is_forbidden = |victim: &&Victim| {
            !states.iter().any(|state| is_permitted(&history.plan, state, preemption, victim) == Some(true))
        };
        let victim = preemption.victims.iter().find(is_forbidden)?;
        let name = job_of(history.last(), victim).map_or("unqueued Pods", |job| &job.name);
        let preemptor = name_of(history, preemption);
        Some((preemption.at, format!("{preemptor} may not preempt {name} on the ground {:?}", victim.ground)))
    })
}

/// Whether the preemptor would fit its nominal quota although `spared` stays. `None` if the state cannot tell.
fn fits_sparing(plan: &Plan, state: &State, preemption: &Preemption, spared: usize) -> Option<bool> {
    let preemptor = state.jobs.get(&*preemption.preemptor.workload)?;
    let is_promised = |job: &Job| preemption.promises.iter().any(|promise| promise.workload == job.uid);
    let mut known = state.clone();
    known.jobs.retain(|_, job| !is_promised(job) || job.admitted.is_some());
    known.pods.retain(|_, pod| known.jobs.contains_key(&*pod.job));
    if is_room_kept(&known, preemptor) || preemptor.avoids_nodes {
        return None;
    }
    let mut room = Room::of(plan, state);
    for promise in &preemption.promises {
        let job = state.jobs.get(&*promise.workload)?;
        room.charge(job, promise.count);
        promise.nodes.iter().for_each(|node| room.occupy(node, job.cpus));
    }
    let others = preemption.victims.iter().enumerate().filter(|(index, _)| *index != spared).map(|(_, victim)| victim);
    let evicted =
        BTreeSet::from_iter(others.clone().filter(|victim| victim.is_whole).flat_map(|victim| &victim.workload));
    let deleted = BTreeSet::from_iter(others.flat_map(|victim| &victim.pods));
    for job in state.all_jobs() {
        let can_end = |pod: &&Pod| !is_stuck(state, pod, preemption.at);
        if job.is_stopping || evicted.contains(&job.uid) {
            room.charge(job, state.live_pods_of(job).count() as i64 - state.charged(job));
            state.live_pods_of(job).filter(can_end).for_each(|pod| room.remove_pod(pod));
            continue;
        }
        let is_not_replaced = job.queue.is_none() || job.min_count == 1;
        let leaving = state
            .live_pods_of(job)
            .filter(|pod| deleted.contains(&pod.uid) || (pod.deadline.is_some() && is_not_replaced));
        leaving.filter(|pod| pod.node.is_some()).filter(can_end).for_each(|pod| room.remove_pod(pod));
    }
    let pods = preemption.preemptor.count;
    Some(room.fits(preemptor, pods) && room.fits_nominal_quota(preemptor, pods))
}

/// No victim could be spared.
pub fn minimal(history: &History) -> Finding {
    history.preemptions.iter().filter(|preemption| preemption.grants.is_empty()).find_map(|preemption| {
        let states = history.seen_by(preemption);
        let is_needless = |spared: &usize| {
            states.iter().all(|state| fits_sparing(&history.plan, state, preemption, *spared) == Some(true))
        };
        let victim = &preemption.victims[(0..preemption.victims.len()).find(is_needless)?];
        let name = job_of(history.last(), victim).map_or("unqueued Pods", |job| &job.name);
        Some((preemption.at, format!("{} would also fit without preempting {name}", name_of(history, preemption))))
    })
}

/// Whether something that concerns this preemptor has happened since its decision.
fn is_overtaken(history: &History, preemption: &Preemption, states: &[State]) -> bool {
    let uid = preemption.preemptor.workload.as_str();
    let preemptor = &history.last().jobs[uid];
    let period = preemption.at - LAG..preemption.at + STARTS_WITHIN;
    let is_disturbed = history.steps_in(period.clone(), Duration::ZERO).any(|step| match &step.action {
        Action::User { job, .. } => *job == preemptor.name,
        Action::SetResourceQuota { namespace, .. } => *namespace == preemptor.namespace,
        _ => false,
    });
    let later = history.preemptions.iter().filter(|other| other.at >= preemption.at && other.at < period.end);
    let is_preempted = later.flat_map(|other| &other.victims).any(|victim| victim.workload.as_deref() == Some(uid));
    let takes_its_room = |other: &Job| match &other.queue {
        Some(_) => other.queue == preemptor.queue && other.priority > preemptor.priority && other.wants.is_some(),
        None => {
            other.outcome.is_none()
                && (other.namespace == preemptor.namespace || other.pod_priority > preemptor.pod_priority)
        }
    };
    let has_changed = |state: &State| {
        let wants_no_more = state.jobs.get(uid).is_some_and(|job| {
            // A retry of its dependency makes it wait again.
            job.outcome.is_some() || job.is_stopping || job.is_satisfied() || job.depends_on.is_some()
        });
        // It has counted on the room of a suspended Job, which was resumed before it had returned that.
        let is_resumed = |job: &Job| {
            let was_leaving = states[0].jobs.get(&*job.uid).is_some_and(|job| job.is_suspended && job.is_stopping);
            was_leaving && !job.is_suspended && job.admitted.is_some()
        };
        wants_no_more || state.all_jobs().any(|job| takes_its_room(job) || is_resumed(job))
    };
    is_disturbed || is_preempted || states.iter().any(has_changed)
}

/// A Job that has preempted starts.
pub fn useful(history: &History) -> Finding {
    history.preemptions.iter().filter(|preemption| !preemption.victims.is_empty()).find_map(|preemption| {
        let period = preemption.at..preemption.at + STARTS_WITHIN;
        let states = history.during(period.clone());
        let bound = |state: &'_ State| {
            let own = state.pods.values().filter(|pod| pod.job == preemption.preemptor.workload && pod.node.is_some());
            BTreeSet::from_iter(own.map(|pod| pod.uid.clone()))
        };
        let before = bound(&states[0]);
        let has_started = states.iter().any(|state| !bound(state).is_subset(&before));
        (!has_started && history.is_steady(period) && !is_overtaken(history, preemption, states))
            .then(|| (preemption.at, format!("{} has preempted, but did not start", name_of(history, preemption))))
    })
}

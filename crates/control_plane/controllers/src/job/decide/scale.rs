//! Pods that come and go: counting the ended, creating the missing, releasing and deleting the superfluous.

use std::collections::{BTreeMap, HashSet};

use api::job_state::{INTERRUPTED, JOB_TRACKING};
use api::kind::Kind;
use api::proto::batch_v1::JobWaiting;
use api::proto::core_v1::Pod;
use api::proto::meta_v1::DeleteOptions;
use api::{dependency, meta};

use super::fate::{Ended, Pods};
use super::ledger::Ledger;
use super::turn::{Turn, release_for};
use super::{
    avoid, backoff, end_reason, failures, gang_restart, interruptions, memory, placement, rendezvous, room, waiting,
};
use crate::cache::pod_view::{Failures, PodView};
use crate::job::{inputs, outputs, template};
use crate::runtime::plan::Write;

/// Bytes of new Pods in one group: with the rest of it they stay below a Commit's limit.
const CREATED_BYTES_MAX: usize = 800 << 10;
/// So many names are drawn before longer ones are.
const DRAWS_MAX: usize = 8;

/// The last failed Pod of each index that is to be tried again.
pub(super) type Predecessors<'a> = BTreeMap<i32, Ended<'a>>;

/// Deletes the Pods that were released while they ran.
pub(super) fn delete_strays(turn: &mut Turn<'_>, pods: &Pods<'_>) {
    for stray in writable(turn, pods.strays.iter().copied()) {
        if turn.room() == 0 {
            return turn.more();
        }
        delete(turn, stray);
    }
}

/// Counts ended Pods: each is released in the same group in which it enters the ledger. `reserved` writes are left for others.
pub(super) fn count(turn: &mut Turn<'_>, pods: &mut Pods<'_>, reserved: usize) {
    let (mut due, rejected): (Vec<_>, Vec<_>) = pods.ended.drain(..).partition(|ended| turn.may_write(ended.pod));
    let room = turn.room().saturating_sub(reserved).min(due.len());
    for ended in due.drain(..room) {
        turn.count(&ended);
    }
    if !due.is_empty() {
        turn.more();
    }
    pods.ended.extend(rejected.into_iter().chain(due));
}

/// With a limit by index the last failed Pod of an index is held until the next one is made, which goes on with its numbers.
pub(super) fn hold_predecessors<'a>(pods: &mut Pods<'a>, all: &Ledger) -> Predecessors<'a> {
    let mut latest = Predecessors::new();
    if all.lost().is_none() {
        return latest;
    }
    let settled = all.settled();
    let active: HashSet<i32> = pods.active.iter().filter_map(|pod| pod.index).collect();
    let mut others = Vec::new();
    for ended in pods.ended.drain(..) {
        let open = |index: &i32| !settled.contains(*index) && !active.contains(index);
        let index = ended.pod.index.filter(open).filter(|_| ended.failure().is_some());
        let Some(index) = index else {
            others.push(ended);
            continue;
        };
        // They come in the order in which they ended.
        let is_later = |before: &Ended<'_>| before.pod.index_failures.all() <= ended.pod.index_failures.all();
        if latest.get(&index).is_none_or(is_later) {
            others.extend(latest.insert(index, ended));
        } else {
            others.push(ended);
        }
    }
    pods.ended = others;
    latest
}

/// Creates what is missing, as far as the back-off, the ResourceQuotas and the group's room allow. Returns what holds up the
/// others. `together`: how many Pods must start together.
pub(super) fn create(
    turn: &mut Turn<'_>,
    missing: &[Option<i32>],
    together: i32,
    predecessors: Predecessors<'_>,
    is_taken: &dyn Fn(&str) -> bool,
) -> Option<JobWaiting> {
    let now = turn.snapshot.now;
    let waits = |index: &Option<i32>| {
        let before = predecessors.get(index.as_ref()?)?;
        backoff::of_index(before.pod.index_failures.all().saturating_add(1), before.at(), now)
    };
    let (due, delayed): (Vec<_>, Vec<_>) =
        missing.iter().map(|index| (*index, waits(index))).partition(|(_, left)| left.is_none());
    let mut unmade = None;
    if let Some((left, index)) = delayed.into_iter().filter_map(|(index, left)| left.zip(index)).min() {
        turn.back_off(left);
        unmade = predecessors.get(&index).map(|before| waiting::index_back_off(turn, before.pod, now + left));
    }
    if due.is_empty() {
        return unmade;
    }
    if !turn.snapshot.rejected.allows_create(Pod::INFO) {
        turn.why("waiting to retry the rejected Pods");
        // Only a retry shows whether the rejection lasts, so an array keeps the quota for one and asks for no more.
        turn.array.iter_mut().for_each(|budget| budget.due = budget.allowed.min(1));
        return waiting::rejected(turn);
    }
    let mut due: Vec<Option<i32>> = due.into_iter().map(|(index, _)| index).collect();
    due.retain(|index| index.and_then(|it| predecessors.get(&it)).is_none_or(|before| turn.may_write(before.pod)));
    memory::keep_one_size(turn, &mut due);
    let allowed = turn.array.map_or(usize::MAX, |budget| budget.allowed);
    if let Some(shortage) = room::shortage(turn, due.len()) {
        due.truncate(shortage.fit);
        if shortage.fit <= allowed {
            unmade = Some(waiting::failed_create(&room::diagnose(turn, &shortage)));
            turn.needs.quota = Some((shortage, 1));
        }
    }
    turn.array.iter_mut().for_each(|budget| budget.due = due.len());
    due.truncate(allowed);
    create_due(turn, &due, together, predecessors, is_taken);
    unmade
}

fn create_due(
    turn: &mut Turn<'_>,
    due: &[Option<i32>],
    together: i32,
    mut predecessors: Predecessors<'_>,
    is_taken: &dyn Fn(&str) -> bool,
) {
    if due.is_empty() {
        return;
    }
    gang_restart::begin_attempt(turn);
    let meeting = rendezvous::arrange(turn);
    let dependencies = dependency::of(&turn.snapshot.job);
    let (mut random, mut bytes, mut names) = (turn.snapshot.seed, 0, HashSet::new());
    for (created, index) in due.iter().enumerate() {
        let before = index.and_then(|index| predecessors.remove(&index));
        if turn.room() < 1 + usize::from(before.is_some()) || bytes > CREATED_BYTES_MAX {
            turn.why(format!("created {created} of {}", due.len()));
            return turn.more();
        }
        let saved = turn.counted.lost().and(*index).map(|index| turn.index_failures.get(index));
        let failures = saved.map(|saved| saved.max(before.as_ref().map(failures_after).unwrap_or_default()));
        let job = &turn.snapshot.job;
        let base = template::name_base(job, *index);
        let name = free_name(base, &mut random, |name| names.contains(name) || is_taken(name));
        let mut pod = template::pod(job, name.clone(), *index, failures);
        memory::stamp(turn, pod.spec.get_or_insert_default());
        outputs::give(&mut pod, &dependencies, &turn.status.dependencies, *index);
        inputs::mount(pod.spec.get_or_insert_default(), &dependencies, &turn.status.dependencies, *index);
        api::checkpoint::stamp(pod.spec.get_or_insert_default(), turn.status.checkpoints.as_ref());
        api::checkpoint::stamp_ranks(pod.spec.get_or_insert_default(), turn.spec.completions.unwrap_or(1));
        placement::stamp(turn, &mut pod, together);
        rendezvous::stamp(meeting, &mut pod, turn.spec);
        avoid::stamp(turn, pod.spec.get_or_insert_default(), failures.is_some_and(|it| it.all() > 0));
        let write = Write::create(pod);
        bytes += write.encoded_len();
        turn.write(write);
        turn.normal("SuccessfulCreate", &format!("Created pod: {name}"));
        turn.active_change += 1;
        names.insert(name);
        if let Some(before) = before {
            turn.count(&before);
        }
    }
}

/// How often an index has failed once this Pod is counted.
pub(super) fn failures_after(ended: &Ended<'_>) -> Failures {
    let Failures { counted, ignored } = ended.pod.index_failures;
    match ended.failure().is_some_and(|failure| failure.ignored) {
        true => Failures { counted, ignored: ignored.saturating_add(1) },
        false => Failures { counted: counted.saturating_add(1), ignored },
    }
}

/// A name that no Pod has. Where most of the short ones are taken it is longer.
fn free_name(mut base: String, random: &mut u64, is_taken: impl Fn(&str) -> bool) -> String {
    let mut draw = |base: &str| {
        *random = next_random(*random);
        meta::generate_name(base, *random)
    };
    loop {
        for _ in 0..DRAWS_MAX {
            let name = draw(&base);
            if !is_taken(&name) {
                return name;
            }
        }
        base = draw(meta::cut(&base, meta::MAX_GENERATED_BASE - 5));
    }
}

/// A step of splitmix64: one seed gives as many names as are needed.
fn next_random(state: u64) -> u64 {
    let mut z = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// Releases Pods without counting them. Then they are strays, to be deleted by the next look.
pub(super) fn end_uncounted(turn: &mut Turn<'_>, surplus: &[&PodView], is_gang_stopped: bool) {
    let surplus = writable(turn, surplus.iter().copied());
    for (released, pod) in surplus.iter().enumerate() {
        if turn.room() == 0 {
            turn.why(format!("released {released} of {}", surplus.len()));
            break;
        }
        if pod.node.is_empty() && turn.status.avoidance.is_some() {
            // A broken node always has room. The annotation keeps the Pod from being bound before it is deleted.
            turn.write(Write::release(Pod::INFO, &pod.seen(), JOB_TRACKING).annotated(INTERRUPTED, "true"));
        } else {
            turn.write(release_for(pod, Some(end_reason::of_release(turn, pod, is_gang_stopped))));
        }
        failures::release_uncounted(turn, pod);
        turn.index_failures.save(pod);
        interruptions::add(turn, pod);
        turn.active_change -= 1;
    }
    if !surplus.is_empty() {
        turn.more();
    }
}

/// Takes the finalizer from whatever still has it.
pub(super) fn release_all(turn: &mut Turn<'_>, pods: &Pods<'_>) {
    for pod in writable(turn, pods.ended.iter().map(|ended| ended.pod).chain(pods.active.iter().copied())) {
        if turn.room() == 0 {
            return turn.more();
        }
        turn.release(pod);
    }
    release_leaving(turn, pods);
}

/// Releases the Pods that are being deleted and have not ended. So they never count, however they end.
pub(super) fn release_leaving(turn: &mut Turn<'_>, pods: &Pods<'_>) {
    for pod in writable(turn, pods.leaving.iter().copied().filter(|pod| pod.is_tracked())) {
        if turn.room() == 0 {
            return turn.more();
        }
        turn.release(pod);
        failures::release_uncounted(turn, pod);
    }
}

/// Of the failed Pods that are counted, deletes the oldest beyond `keepFailedPods`.
pub(super) fn prune(turn: &mut Turn<'_>) {
    let Some(keep) = turn.spec.keep_failed_pods else { return };
    let mut failed: Vec<&PodView> = turn.snapshot.failed.iter().map(|pod| &**pod).collect();
    // A continuation must not push out a failure.
    failed.sort_by_key(|pod| (!pod.is_continued, pod.finished, pod.created));
    let beyond = failed.len().saturating_sub(usize::try_from(keep).unwrap_or_default());
    for pod in writable(turn, failed.into_iter().take(beyond)) {
        if turn.room() == 0 {
            return turn.more();
        }
        delete(turn, pod);
    }
}

/// Leaves out the Pods whose write was rejected.
fn writable<'a>(turn: &Turn<'_>, pods: impl Iterator<Item = &'a PodView>) -> Vec<&'a PodView> {
    pods.filter(|pod| turn.may_write(pod)).collect()
}

fn delete(turn: &mut Turn<'_>, pod: &PodView) {
    turn.write(pod.delete(DeleteOptions::default()));
    turn.normal("SuccessfulDelete", &format!("Deleted pod: {}", pod.name));
}

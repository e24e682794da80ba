//! Which Pods are too many, and which are missing. A slot is a place for one Pod that runs: there are `parallelism` of them, and
//! never more than there is work left. In an Indexed Job the first free indexes fill them.

use std::cmp::Reverse;
use std::collections::HashSet;

use api::indexes::{Indexes, is_indexed};
use api::proto::batch_v1::JobSpec;

use super::fate::Pods;
use super::ledger::Ledger;
use crate::cache::pod_view::{Phase, PodView};

#[derive(Default)]
pub(super) struct Slots<'a> {
    /// To be ended, in this order.
    pub surplus: Vec<&'a PodView>,
    /// To be created, each with its index; `None`: it has none. Nothing is created while there is a surplus.
    pub missing: Vec<Option<i32>>,
}

impl<'a> Slots<'a> {
    /// Keeps a queued Job within the `count` of its admission. `most`: how many Pods may be missing.
    pub(super) fn limit(&mut self, pods: &Pods<'a>, count: i32, most: usize) {
        let count = usize::try_from(count).unwrap_or_default();
        let charged = Vec::from_iter(pods.active.iter().copied().filter(|pod| pod.holds_resources()));
        if self.surplus.is_empty() && charged.len() > count {
            self.surplus = in_order(&charged);
            self.surplus.truncate(charged.len() - count);
        }
        self.missing.truncate(most);
    }
}

/// `shut`: the indexes that must not start yet. No more than `most` are named as missing.
pub(super) fn judge<'a>(spec: &JobSpec, pods: &Pods<'a>, all: &Ledger, shut: &Indexes, most: usize) -> Slots<'a> {
    let wanted = wanted(spec, pods, all);
    let surplus = surplus(spec, pods, all, wanted);
    if !surplus.is_empty() {
        return Slots { surplus, missing: Vec::new() };
    }
    let kept = pods.keeping_slots(spec);
    let count = wanted.saturating_sub(pods.active.len() + kept.len()).min(most);
    if !is_indexed(spec) {
        return Slots { surplus, missing: vec![None; count] };
    }
    let taken: Indexes = pods.active.iter().chain(&kept).filter_map(|pod| pod.index).collect();
    let free = all.settled().union(&taken).union(shut).missing(spec.completions.unwrap_or_default());
    let missing = free.iter().take(count).map(Some).collect();
    Slots { surplus, missing }
}

/// How many Pods are to run.
pub(super) fn wanted(spec: &JobSpec, pods: &Pods<'_>, all: &Ledger) -> usize {
    let parallelism = spec.parallelism.unwrap_or(1);
    let wanted = match spec.completions {
        Some(completions) => completions.saturating_sub(all.succeeded()).min(parallelism),
        // A work queue: once one has succeeded, the others finish what there is, whatever parallelism says now.
        None if all.succeeded() > 0 => return pods.active.len(),
        None => parallelism,
    };
    usize::try_from(wanted).unwrap_or_default()
}

/// Of an Indexed Job first those without a place in it: their index is settled, has another Pod, or doesn't exist.
fn surplus<'a>(spec: &JobSpec, pods: &Pods<'a>, all: &Ledger, wanted: usize) -> Vec<&'a PodView> {
    let free = all.settled().missing(spec.completions.unwrap_or_default());
    let taken = || pods.active.iter().filter_map(|pod| pod.index).collect::<Indexes>();
    let all_in_place = !is_indexed(spec) || taken().common(&free).len() == pods.active.len() as i64;
    if all_in_place && pods.active.len() <= wanted {
        return Vec::new();
    }
    let order = in_order(&pods.active);
    // Of two Pods with the same index the one stays that would go later.
    let (mut seen, mut in_place) = (HashSet::new(), HashSet::new());
    for pod in order.iter().rev() {
        if !is_indexed(spec) || pod.index.is_some_and(|index| free.contains(index) && seen.insert(index)) {
            in_place.insert(pod.name.as_str());
        }
    }
    let (mut surplus, rest): (Vec<_>, Vec<_>) =
        order.into_iter().partition(|pod| !in_place.contains(pod.name.as_str()));
    let more = rest.len().saturating_sub(wanted);
    surplus.extend(rest.into_iter().take(more));
    surplus
}

/// The order in which Pods go where there are too many: without a node before with one, pending before running, not ready before
/// ready, then those that have been ready for a shorter time, that were restarted more often, that are younger.
pub(super) fn in_order<'a>(pods: &[&'a PodView]) -> Vec<&'a PodView> {
    let progress = |phase: Phase| [Phase::Pending, Phase::Unknown, Phase::Running].iter().position(|p| *p == phase);
    let mut order = pods.to_vec();
    order.sort_by_key(|pod| {
        let ready_since = pod.ready_since.filter(|_| pod.ready);
        let place = (!pod.node.is_empty(), progress(pod.phase), pod.ready, Reverse(ready_since));
        (place, Reverse(pod.restarts), Reverse(pod.created))
    });
    order
}

//! The atomic groups that bind or delete a gang. They are committed one after the other, and none follows one that failed.
//!
//! A gang that exceeds one group is written so that a new leader can tell from any prefix of the groups what is left to do:
//!
//! ```text
//!  bind     [nominate] .. [nominate]   [bind, mark the last Pods STARTING]   [bind] .. [bind]
//!           nothing runs: the reservation may be discarded | the gang has started: it must be completed or stopped
//!
//!  delete   [mark PREEMPTED] .. [mark PREEMPTED]   [delete] .. [delete]
//! ```
//!
//! The marks are on Pods that are written last, because those that are written first may end and disappear at once.

use std::ops::Range;

use api::kind::Kind;
use api::proto::core_v1::Pod;
use api::proto::meta_v1::{DeleteOptions, Preconditions};
use api::volumes::Binding;
use client::Write;
use client::commit::{COMMIT_BYTES_MAX, GROUP_OPS_ETCD};

use crate::model::gang_marks::{PREEMPTED, STARTING};
use crate::model::pod::SeenPod;
use crate::pass::Placement;
use crate::pass::preempt_plan::Victim;

/// How many Pods get the mark [`STARTING`]. There are several in case some are deleted.
const WITNESSES: usize = 4;
/// The store receives each written Pod in full. This allows for what a write adds to it, and for its key.
const WRITE_OVERHEAD: usize = 512;

/// One atomic group.
#[derive(Debug)]
pub struct Step {
    pub writes: Vec<Write>,
    /// For each write, the index of the Pod that it is for.
    pub subjects: Vec<usize>,
    /// How many of the Pods are bound or deleted once this group is stored.
    pub done: usize,
}

impl Step {
    fn of(pods: Range<usize>, done: usize, writes: impl Fn(usize) -> Vec<Write>) -> Self {
        let (subjects, writes) = pods.flat_map(|pod| writes(pod).into_iter().map(move |write| (pod, write))).unzip();
        Self { writes, subjects, done }
    }
}

/// The groups that bind a gang: one if it has at most `max_ops` writes and fits a Commit.
pub fn bind_gang(gang: &[Placement], max_ops: usize) -> Vec<Step> {
    let weights = || gang.iter().map(|member| (1 + 2 * member.bindings.len(), stored_bytes(member)));
    let binds = |pods: Range<usize>| Step::of(pods.clone(), pods.end, |pod| bind_with_claims(&gang[pod]));
    if split(weights(), max_ops, COMMIT_BYTES_MAX).len() <= 1 {
        return vec![binds(0..gang.len())];
    }
    // Leaves room for the marks.
    let groups = split(weights(), GROUP_OPS_ETCD - WITNESSES, COMMIT_BYTES_MAX / 2);
    let nominations = groups.iter().map(|pods| Step::of(pods.clone(), 0, |pod| nominate(&gang[pod])));
    let mut steps: Vec<Step> = nominations.filter(|step| !step.writes.is_empty()).collect();
    let first = steps.len();
    let last = groups.last().cloned().unwrap_or_default();
    steps.extend(groups.into_iter().map(binds));
    for witness in last.rev().take(WITNESSES) {
        steps[first].writes.push(mark(&gang[witness].pod, STARTING));
        steps[first].subjects.push(witness);
    }
    steps
}

/// The groups that delete these victims together.
pub fn delete_together(victims: &[Victim], max_ops: usize) -> Vec<Step> {
    let weights = || victims.iter().map(|victim| (1, victim.pod.size as usize + WRITE_OVERHEAD));
    let deletions = |pods: Range<usize>| Step::of(pods.clone(), pods.end, |pod| vec![delete(&victims[pod])]);
    if split(weights(), max_ops, COMMIT_BYTES_MAX).len() <= 1 {
        return vec![deletions(0..victims.len())];
    }
    let groups = split(weights(), GROUP_OPS_ETCD, COMMIT_BYTES_MAX);
    let marks =
        |pod: usize| Vec::from_iter((!victims[pod].pod.is_preempted).then(|| mark(&victims[pod].pod, PREEMPTED)));
    let marks = groups.iter().skip(1).map(|pods| Step::of(pods.clone(), 0, marks));
    marks.filter(|step| !step.writes.is_empty()).chain(groups.iter().cloned().map(deletions)).collect()
}

/// Binds by UID alone: a Pod whose labels have changed in the meantime is still the Pod to bind.
pub fn bind(placement: &Placement) -> Write {
    Write::bind(&placement.pod.metadata(), &placement.node)
}

/// Creates or takes the Pod's volumes, binds its claims and binds the Pod.
pub fn bind_with_claims(placement: &Placement) -> Vec<Write> {
    let mut writes = vec![bind(placement)];
    for Binding { claim, volume, is_new } in placement.bindings.iter().cloned() {
        writes.extend([if is_new { Write::create(volume) } else { Write::update(volume) }, Write::update(claim)]);
    }
    writes
}

/// Sets `DisruptionTarget` and deletes the Pod with its own grace period, in one write.
pub fn delete(victim: &Victim) -> Write {
    let preconditions = Preconditions { uid: Some(victim.pod.uid.to_string()), ..Default::default() };
    let options = DeleteOptions { preconditions: Some(preconditions), ..Default::default() };
    Write::delete(Pod::INFO, victim.pod.namespace(), &victim.pod.name, options)
        .diagnosed(api::job_gang::PREEMPTED, &victim.cause.diagnosis())
}

/// Empty if the Pod already has this nomination.
fn nominate(placement: &Placement) -> Vec<Write> {
    if placement.pod.stored_nomination() == Some(placement.node.as_str()) {
        return Vec::new();
    }
    let mut pod = placement.pod.decode();
    pod.status.get_or_insert_default().nominated_node_name.clone_from(&placement.node);
    vec![Write::update_status(pod)]
}

fn mark(pod: &SeenPod, annotation: &str) -> Write {
    Write::annotate(Pod::INFO, &pod.metadata(), annotation, &pod.uid)
}

fn stored_bytes(placement: &Placement) -> usize {
    use prost::Message;
    let bindings =
        placement.bindings.iter().map(|it| it.claim.encoded_len() + it.volume.encoded_len() + 2 * WRITE_OVERHEAD);
    placement.pod.size as usize + WRITE_OVERHEAD + bindings.sum::<usize>()
}

/// Cuts items with these operations and bytes into runs within the limits. An item that exceeds them has a run of its own.
fn split(weights: impl Iterator<Item = (usize, usize)>, max_ops: usize, max_bytes: usize) -> Vec<Range<usize>> {
    let mut runs: Vec<Range<usize>> = Vec::new();
    let (mut ops, mut bytes) = (0, 0);
    for (index, weight) in weights.enumerate() {
        (ops, bytes) = (ops + weight.0, bytes + weight.1);
        match runs.last_mut() {
            Some(run) if ops <= max_ops && bytes <= max_bytes => run.end += 1,
            _ => {
                runs.push(index..index + 1);
                (ops, bytes) = weight;
            }
        }
    }
    runs
}

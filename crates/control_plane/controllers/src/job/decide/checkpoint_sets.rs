//! Asks the ranks of a running gang to store their copies as one set. [`api::checkpoint_set`] describes the protocol.

use api::checkpoint_set::{self, ANNOTATION, Ready};
use api::kind::Kind;
use api::proto::core_v1::Pod;

use super::fate::Pods;
use super::turn::Turn;
use crate::cache::pod_view::{Phase, PodView};
use crate::runtime::plan::Write;

/// IDs are exact as JSON numbers.
const SET_MAX: u64 = 1 << 53;

/// All ranks are asked in one transaction. If this writes Pods, the reconcile must end.
pub(super) fn request(turn: &mut Turn<'_>, pods: &mut Pods<'_>) {
    let ranks = &pods.active;
    let is_whole = turn.status.checkpoints.as_ref().is_some_and(|series| series.attempt != 0)
        && usize::try_from(turn.spec.completions.unwrap_or(1)) == Ok(ranks.len())
        && ranks.len() <= turn.room();
    if !is_whole {
        return;
    }
    let offer = |pod: &&PodView| pod.checkpoint_offer.filter(|_| pod.phase == Phase::Running && turn.may_write(pod));
    let Some(offers) = ranks.iter().map(offer).collect::<Option<Vec<Ready>>>() else { return };
    let set = (turn.snapshot.seed % SET_MAX + 1).cast_signed();
    for (pod, request) in ranks.iter().zip(checkpoint_set::requests(&offers, set).unwrap_or_default()) {
        turn.write(Write::disown(Pod::INFO, &pod.seen(), Vec::new()).annotated(ANNOTATION, &request.to_string()));
    }
}

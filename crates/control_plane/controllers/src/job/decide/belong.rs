//! Which Pods belong to a Job: those that it owns and selects.
//!
//! A Pod that nobody owns is adopted when the Job selects it. So a Pod that lost its owner is not replaced while it runs on. A Pod
//! that the Job owns and no longer selects is let go: somebody has changed its labels to look at it, or to keep it.

use api::kind::Kind;
use api::meta;
use api::proto::core_v1::Pod;
use api::selector::LabelSelector;

use super::turn::Turn;
use crate::cache::pod_view::{JOB_TRACKING, PodView};
use crate::runtime::plan::Write;

/// Adopts and lets go. `true`: somebody came or went, so nothing else is decided until that is known.
pub(super) fn settle(turn: &mut Turn<'_>) -> bool {
    // A selector that can't be read selects nobody, and loses nobody.
    let Ok(selector) = LabelSelector::from_meta(turn.spec.selector.as_ref()) else { return false };
    if turn.spec.selector.is_none() {
        return false;
    }
    let snapshot = turn.snapshot;
    let owner = meta::controller_reference(&*snapshot.job);
    // One that has ended and is held by nobody was counted before.
    let counts = |pod: &PodView| pod.is_tracked() || !pod.is_terminal();
    let comes = |pod: &&PodView| pod.deletion.is_none() && counts(pod) && selector.matches(&pod.labels);
    let come = snapshot.unowned.iter().map(|pod| &**pod).filter(comes).filter(|pod| snapshot.rejected.allows(pod));
    let adopt = come.map(|pod| Write::adopt(Pod::INFO, &pod.seen(), owner.clone(), JOB_TRACKING));
    let go = snapshot.pods.iter().filter(|pod| !selector.matches(&pod.labels) && snapshot.rejected.allows(pod));
    let let_go = go.map(|pod| Write::let_go(Pod::INFO, &pod.seen(), &owner.uid, JOB_TRACKING));
    for write in adopt.chain(let_go) {
        if turn.room() == 0 {
            break;
        }
        turn.write(write);
    }
    turn.has_writes()
}

//! What becomes of the Pods on a node that is cut off from the control plane.
//!
//! The danger is a Pod that lives twice: the control plane replaces it while it still runs on the node that nobody can reach. So
//! the node freezes the Pod's containers first, and the control plane replaces the Pod later. Neither can ask the other; each counts
//! from the last renewal of the node's Lease, by its own clock:
//!
//! ```text
//!  agent          sends the renewal ──── ends_after ────▶ the containers are frozen
//!  control plane     sees the renewal ─────────────── lost_after ───────────────▶ the Pod is Failed and may be replaced
//! ```
//!
//! How long both wait is up to the Pod: its toleration of the taint [`UNREACHABLE`]. The control plane always waits longer, by more
//! than two clocks run apart; a test below proves it.
//!
//! The agent thaws them only if a list that follows a later renewal shows the Pod as unfinished. A node that does not freeze sends
//! SIGTERM [`fence_grace`] before that deadline and SIGKILL at it. From the SIGTERM on, the Pod has failed.
//!
//! One gap remains. A machine that is paused as a whole, such as a virtual machine that is moved, ends nothing in the meantime.
//! When it wakes after the Pod was replaced, the old containers run on until their shims get their turn, a moment later.

use std::time::Duration;

use proto::core_v1::Toleration;

use crate::taint::{NO_EXECUTE, tolerates};

/// The taint of a node that nobody has heard of.
pub const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

/// The reason of a Pod that the control plane has given up with its node, as Failed: nothing that its node says later counts.
pub const NODE_LOST: &str = crate::why::reason::NODE_LOST;
/// The reason of a container, and of its Pod, that its node has ended because the node's Lease was not renewed.
pub const NODE_UNREACHABLE: &str = crate::why::reason::NODE_UNREACHABLE;
/// The condition of a Pod that is or was frozen.
pub const FROZEN: &str = "raftsman.io/Frozen";

/// No container is ended sooner after a renewal, whatever its Pod tolerates: renewals come every ten seconds, five where a Pod
/// tolerates little, and one that takes long must not end the Pods of a healthy node.
pub const ENDS_AFTER_MIN: Duration = Duration::from_secs(20);

/// After a pause between renewals as long as this an agent asks for its Pods anew before it starts a container: the control plane
/// may have given a Pod up meanwhile. Shorter than any [`lost_after`], so after a shorter pause no Pod was given up.
pub const LAPSE: Duration = Duration::from_secs(40);

/// What the control plane waits beyond the end of the toleration.
const MARGIN: Duration = Duration::from_secs(60);
/// Two clocks may run apart by twice the 500 ppm that NTP slews by: a part of this many, and as much again to be safe.
const DRIFT_PART: u32 = 500;

/// How long a Pod stays on a node with this taint of effect NoExecute.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stay {
    /// Zero: it does not tolerate the taint.
    For(Duration),
    ForEver,
}

/// The shortest of the tolerations that permit the taint; those without tolerationSeconds set no limit.
pub fn stay(tolerations: &[Toleration], key: &str, value: &str) -> Stay {
    let mut permits = tolerations.iter().filter(|toleration| tolerates(toleration, key, value, NO_EXECUTE)).peekable();
    if permits.peek().is_none() {
        return Stay::For(Duration::ZERO);
    }
    match permits.filter_map(|toleration| toleration.toleration_seconds).min() {
        Some(seconds) => Stay::For(Duration::from_secs(u64::try_from(seconds).unwrap_or(0))),
        None => Stay::ForEver,
    }
}

/// Whether the new tolerations would have a Pod given up sooner than the old ones. That is refused for a Pod that may run already: its
/// node holds it to the tolerations that it began with, and would end it too late.
pub fn is_shortened(new: &[Toleration], old: &[Toleration]) -> bool {
    stay(new, UNREACHABLE, "") < stay(old, UNREACHABLE, "")
}

/// How long after the agent sent the last renewal the node freezes or ends the Pod's containers; `None`: it lets them run.
pub fn ends_after(tolerations: &[Toleration]) -> Option<Duration> {
    match stay(tolerations, UNREACHABLE, "") {
        Stay::For(stay) => Some(stay.max(ENDS_AFTER_MIN)),
        Stay::ForEver => None,
    }
}

/// How long before the end of [`ends_after`] the node sends the stop signal: the Pod's termination grace period, but at most a
/// quarter of its toleration, so that a long grace period does not turn a short outage into a failure.
pub fn fence_grace(tolerations: &[Toleration], termination_grace: Duration) -> Duration {
    match stay(tolerations, UNREACHABLE, "") {
        Stay::For(stay) => termination_grace.min(stay / 4),
        Stay::ForEver => Duration::ZERO,
    }
}

/// How long after it saw the last renewal the control plane gives the Pod up; `None`: never. `grace` is how long a node may be
/// silent before it counts as unreachable.
pub fn lost_after(tolerations: &[Toleration], grace: Duration) -> Option<Duration> {
    match stay(tolerations, UNREACHABLE, "") {
        Stay::For(stay) => {
            let margin = MARGIN.saturating_add(stay / DRIFT_PART);
            Some(grace.saturating_add(stay).saturating_add(margin))
        }
        Stay::ForEver => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn toleration(key: &str, operator: &str, effect: &str, seconds: Option<i64>) -> Toleration {
        Toleration {
            key: key.into(),
            operator: operator.into(),
            effect: effect.into(),
            toleration_seconds: seconds,
            ..Toleration::default()
        }
    }

    fn seconds(count: u64) -> Stay {
        Stay::For(Duration::from_secs(count))
    }

    #[test]
    fn the_shortest_toleration_that_permits_decides() {
        let of = |tolerations: &[Toleration]| stay(tolerations, UNREACHABLE, "");
        let own = |seconds| toleration(UNREACHABLE, "Exists", "NoExecute", seconds);
        assert_eq!(of(&[]), seconds(0));
        assert_eq!(of(&[own(Some(9)), own(Some(7)), own(None)]), seconds(7));
        assert_eq!(of(&[own(None)]), Stay::ForEver);
        assert_eq!(of(&[own(Some(-3))]), seconds(0));
        assert_eq!(of(&[toleration("", "Exists", "", None)]), Stay::ForEver, "tolerates everything");
        assert_eq!(of(&[toleration("other", "Exists", "NoExecute", None)]), seconds(0));
        assert_eq!(of(&[toleration(UNREACHABLE, "Exists", "NoSchedule", None)]), seconds(0));
        // It names a value that the taint does not have.
        let other_value = Toleration { value: "x".into(), ..toleration(UNREACHABLE, "Equal", "NoExecute", None) };
        assert_eq!(of(&[other_value]), seconds(0));
    }

    #[test]
    fn a_stay_for_ever_is_the_longest() {
        let own = |seconds| [toleration(UNREACHABLE, "Exists", "NoExecute", seconds)];
        assert!(is_shortened(&own(Some(i64::MAX)), &own(None)) && !is_shortened(&own(None), &own(Some(1))));
        assert!(is_shortened(&own(Some(1)), &own(Some(2))) && !is_shortened(&own(Some(2)), &own(Some(2))));
        assert!(is_shortened(&[], &own(Some(2))) && !is_shortened(&own(Some(2)), &[]));
    }

    #[test]
    fn a_healthy_node_keeps_what_tolerates_nothing() {
        assert_eq!(ends_after(&[]), Some(ENDS_AFTER_MIN));
        assert_eq!(lost_after(&[], Duration::from_secs(50)), Some(Duration::from_secs(110)));
    }

    #[test]
    fn the_stop_signal_comes_one_grace_period_early_but_at_most_a_quarter_of_the_toleration() {
        for (tolerated, grace, early) in [(Some(300), 30, 30), (Some(300), 600, 75), (Some(8), 30, 2), (Some(0), 30, 0)]
        {
            let tolerations = [toleration(UNREACHABLE, "Exists", "NoExecute", tolerated)];
            assert_eq!(fence_grace(&tolerations, Duration::from_secs(grace)), Duration::from_secs(early));
        }
    }

    proptest! {
        /// With clocks that run apart by 1000 ppm, and a renewal that is seen the moment it was sent, a Pod has ended on its
        /// node half a minute before it is given up. And an agent asks for its Pods anew before any can have been given up.
        #[test]
        fn a_pod_has_ended_before_it_is_given_up(
            stays in proptest::collection::vec((0..3usize, proptest::option::of(-10i64..2_000_000_000)), 0..4),
            grace in 0u64..4000,
        ) {
            let tolerations: Vec<Toleration> = stays
                .into_iter()
                .map(|(kind, seconds)| match kind {
                    0 => toleration(UNREACHABLE, "Exists", "NoExecute", seconds),
                    1 => toleration("", "Exists", "", seconds),
                    _ => Toleration { value: "x".into(), ..toleration(UNREACHABLE, "Equal", "", seconds) },
                })
                .collect();
            let lost = lost_after(&tolerations, Duration::from_secs(grace));
            match (ends_after(&tolerations), lost) {
                (Some(ends), Some(lost)) => {
                    let by_a_slow_clock = ends.mul_f64(1.001);
                    prop_assert!(lost >= by_a_slow_clock + Duration::from_secs(30), "{ends:?} {lost:?}");
                    prop_assert!(lost >= LAPSE.mul_f64(1.001) + Duration::from_secs(15));
                }
                (None, None) => {}
                (ends, lost) => prop_assert!(false, "{ends:?} {lost:?}"),
            }
        }
    }
}

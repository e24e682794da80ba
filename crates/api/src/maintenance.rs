//! Nodes that leave service: cordons, temporary nodes, and the pause of evictions after a mass loss.
//!
//! ```text
//!  schedulable --> planned (`cordon.startTime`) --the node controller, at that time--> cordoned (`unschedulable`)
//! ```

use std::time::Duration;

use proto::core_v1::{Node, NodeCordon, NodeSpec};

use crate::field::{Error, Errors, Path};
use crate::time::{self, Instant};
use crate::{condition, text};

/// The condition of an unreachable node that keeps its Pods, and does not expire, because most nodes were lost with it.
pub const EVICTION_PAUSED: &str = "EvictionPaused";
/// Bytes of a cordon's reason.
pub const REASON_MAX: usize = 256;

pub fn is_cordoned(node: &Node) -> bool {
    node.spec.as_ref().is_some_and(|spec| spec.unschedulable)
}

/// When a planned cordon starts.
pub fn cordon_start(node: &Node) -> Option<Instant> {
    time::opt(&node.spec.as_ref()?.cordon.as_ref()?.start_time)
}

/// The reason of a current or planned cordon.
pub fn cordon_reason(node: &Node) -> Option<&str> {
    Some(node.spec.as_ref()?.cordon.as_ref()?.reason.as_str()).filter(|reason| !reason.is_empty())
}

/// `cordoned`, or at its longest `cordoned from 2027-01-04T08:00:00Z: new disks`. `None` without a current or planned cordon.
pub fn describe_cordon(node: &Node) -> Option<String> {
    let from = cordon_start(node).map(|start| format!(" from {}", time::rfc3339(start)));
    let reason = cordon_reason(node).map(|reason| format!(": {reason}")).unwrap_or_default();
    (is_cordoned(node) || from.is_some()).then(|| format!("cordoned{}{reason}", from.unwrap_or_default()))
}

/// Cordons the node now, or plans that. A plan never reopens a cordoned node, nor replaces its reason. Returns whether the node
/// changed.
pub fn cordon(node: &mut Node, reason: Option<&str>, start: Option<Instant>) -> bool {
    if is_cordoned(node) && start.is_some() {
        return false;
    }
    let reason = reason.or(cordon_reason(node)).unwrap_or_default().to_owned();
    let spec = node.spec.get_or_insert_default();
    let before = spec.clone();
    spec.unschedulable = start.is_none();
    spec.cordon = Some(NodeCordon { reason, start_time: start.map(time::to_time) });
    normalize(spec);
    *spec != before
}

/// Makes `cordon` follow `unschedulable`, which is all that kubectl changes.
pub(crate) fn normalize(spec: &mut NodeSpec) {
    if let Some(cordon) = spec.cordon.as_mut().filter(|_| spec.unschedulable) {
        cordon.start_time = None;
    }
    spec.cordon.take_if(|cordon| cordon.start_time.is_none() && (!spec.unschedulable || cordon.reason.is_empty()));
}

pub fn is_valid_reason(reason: &str) -> bool {
    reason.len() <= REASON_MAX && !reason.contains(char::is_control) && text::printable(reason) == reason
}

pub(crate) fn validate(node: &Node, errors: &mut Errors) {
    if let Some(reason) = cordon_reason(node).filter(|reason| !is_valid_reason(reason)) {
        let detail = format!("must be one line of at most {REASON_MAX} bytes");
        errors.push(Error::invalid(&Path::new("spec.cordon.reason"), text::line(reason, 64).as_str(), &detail));
    }
}

/// Whether a Pod whose time limit is at `limit` has certainly stopped when a cordon starts.
pub fn ends_in_time(limit: Option<Instant>, grace_seconds: i64, cordon: Instant) -> bool {
    limit.is_some_and(|limit| time::later(limit, grace_seconds) <= cordon)
}

/// For a temporary node: how long after its last Lease renewal it is deleted.
pub fn expires_after(node: &Node) -> Option<Duration> {
    let seconds = u64::try_from(node.status.as_ref()?.expire_after_seconds).ok()?;
    (seconds > 0).then(|| Duration::from_secs(seconds))
}

/// The message of the condition [`EVICTION_PAUSED`]: why, and what to do. It is the same for all nodes.
pub fn eviction_pause(node: &Node) -> Option<&str> {
    let paused = condition::find(&node.status.as_ref()?.conditions, EVICTION_PAUSED)?;
    (paused.status == "True").then_some(paused.message.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drain::set_cordoned;
    use crate::kind::Kind;

    #[test]
    fn a_reason_lasts_as_long_as_its_cordon() {
        let (mut node, start) = (Node::default(), time::parse_rfc3339("2027-01-04T08:00:00Z"));
        let kubectl = |node: &mut Node, unschedulable| {
            node.spec.get_or_insert_default().unschedulable = unschedulable;
            node.set_defaults();
            describe_cordon(node)
        };
        assert!(cordon(&mut node, Some("disks"), start) && !cordon(&mut node, None, start));
        assert_eq!(kubectl(&mut node, false).unwrap(), "cordoned from 2027-01-04T08:00:00Z: disks");
        assert_eq!(kubectl(&mut node, true).unwrap(), "cordoned: disks");
        assert!(!cordon(&mut node, Some("kernel"), start), "a plan does not reopen the node");
        assert_eq!(kubectl(&mut node, false), None);
        assert_eq!(kubectl(&mut node, true).unwrap(), "cordoned");

        assert!(set_cordoned(&mut node, false) && cordon(&mut node, None, start) && set_cordoned(&mut node, false));
        assert_eq!(node.spec, Some(NodeSpec::default()));
        assert!(set_cordoned(&mut node, true));
        assert_eq!(node.spec.unwrap().cordon, None);
    }

    #[test]
    fn a_reason_is_one_short_line() {
        for (reason, expected) in [(&*"é".repeat(128), 0), (&"x".repeat(257), 1), ("a\nb", 1), ("\x1b[2J", 1)] {
            let (mut node, mut errors) = (Node::default(), Errors::default());
            cordon(&mut node, Some(reason), None);
            node.validate(None, &mut errors);
            assert_eq!(errors.len(), expected, "{reason:?}");
        }
    }
}

//! Limits the writes of `status.waiting`, whose message changes with every count of nodes.

use api::cause::{CauseType, Diagnosed};
use api::proto::batch_v1::JobWaiting;
use api::time;
use api::why::reason;

/// Whether a change of `status.waiting` is worth a write of its own. The scheduler's counts of nodes are not.
pub(super) fn is_news(old: Option<&JobWaiting>, new: Option<&JobWaiting>) -> bool {
    let (Some(old), Some(new)) = (old, new) else { return old != new };
    let (before, after) = (old.diagnosis(), new.diagnosis());
    // The causes do not have all that these messages say, such as the size of the largest node.
    let has_details = after.has(CauseType::NeverFits) || after.has(CauseType::NodeUnhealthy);
    let says_more = after.has(CauseType::Other) || (has_details && before.causes == after.causes);
    let only_counts_differ = || !says_more && !after.causes.is_empty() && before.outline() == after.outline();
    let has_other_causes = !old.causes.is_empty() && before.outline() != after.outline();
    let is_same = (old.message == new.message && !has_other_causes)
        || (new.reason == reason::UNSCHEDULABLE && only_counts_differ());
    (&old.reason, old.pods, time::opt(&old.until)) != (&new.reason, new.pods, time::opt(&new.until)) || !is_same
}

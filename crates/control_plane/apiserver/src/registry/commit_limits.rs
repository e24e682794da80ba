//! What a Commit must satisfy as a whole.

use std::time::Duration;

use api::status;
use apiserver_core::auth::{Attributes, Authorizer, Deed, OWN_GROUP};
use apiserver_core::model::context::{Identity, RequestContext};
use apiserver_core::storage::commit::{MAX_GROUP_OPERATIONS, MAX_GROUPS};

use super::StatusError;
use super::ask::{Effect, GroupAsk};
use super::prepare::Prepared;

/// Bytes of a claim's name.
const MAX_CLAIM: usize = 253;

/// Fences, held Commits and groups without writes need the permission to hold leader locks, which normally only the control plane
/// has. A held Commit takes memory until its time, and an empty group still goes through the log.
pub(super) fn require_writer(
    authorizer: &Authorizer,
    identity: &Identity,
    groups: &[GroupAsk<'_>],
    hold: Duration,
) -> Result<(), StatusError> {
    if hold.is_zero() && groups.iter().all(|group| group.fence.is_none() && !group.writes.is_empty()) {
        return Ok(());
    }
    authorizer.authorize(identity, &Attributes::Resource(Deed::cluster_wide("update", OWN_GROUP, "claims")))
}

/// Applies the caller's rate limit for events, however it sends them.
pub(super) fn charge_events(ctx: &RequestContext, writes: &[Prepared]) -> Result<(), StatusError> {
    let Some(budget) = &ctx.event_budget else { return Ok(()) };
    let is_event = |write: &&Prepared| write.effect == Effect::Stored && write.object.kind().kind == "Event";
    writes.iter().filter(is_event).try_for_each(|write| budget.charge(write.object.encode().len()))
}

/// `operations` has the number of writes and preconditions of each group.
///
/// # Errors
/// 413.
pub(crate) fn require_commit_size(mut operations: impl ExactSizeIterator<Item = usize>) -> Result<(), StatusError> {
    let groups = operations.len();
    let problem = match operations.find(|operations| *operations > MAX_GROUP_OPERATIONS) {
        _ if groups > MAX_GROUPS => format!("a Commit may have at most {MAX_GROUPS} groups, got {groups}"),
        Some(operations) => {
            format!("a group may have at most {MAX_GROUP_OPERATIONS} writes and preconditions, got {operations}")
        }
        None => return Ok(()),
    };
    Err(status::request_entity_too_large(problem))
}

pub(super) fn require_limits(groups: &[GroupAsk<'_>]) -> Result<(), StatusError> {
    require_commit_size(groups.iter().map(|group| group.writes.len() + group.checks.len()))?;
    for group in groups {
        if group.fence.as_ref().is_some_and(|fence| fence.claim.is_empty() || fence.epoch <= 0) {
            // Epoch 0 would compare with "nobody holds it", which is the opposite of a fence.
            return Err(status::bad_request(
                "a fence must specify `claim` and the `epoch` in which the leader lock was acquired",
            ));
        }
        if group.fence.as_ref().is_some_and(|fence| fence.claim.len() > MAX_CLAIM) {
            return Err(status::bad_request(format!("`claim` may not be longer than {MAX_CLAIM} bytes")));
        }
    }
    Ok(())
}

//! Bounds the number of Events by revoking their oldest leases.
//!
//! The choice depends only on the stored Events. So it covers the leases of other servers and of earlier runs, and servers
//! that act at the same time revoke the same leases.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use apiserver_core::model::resource::resource_of;
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::cache::CachedObject;
use apiserver_core::storage::handles::Handles;
use proto::core_v1::Event;
use tonic::Status;

const EVENTS_MAX: usize = 100_000;
const INTERVAL: Duration = Duration::from_secs(1);

/// Leases are revoked in the order of these fields.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Lease {
    goes_last: bool,
    last_revision: i64,
    id: i64,
    events: usize,
}

pub(crate) async fn run(handles: Arc<Handles>, limit: Option<usize>) {
    let mut reconciler = Reconciler::periodic("delete the oldest Events", INTERVAL);
    loop {
        reconciler.pass(enforce(&handles, limit.unwrap_or(EVENTS_MAX))).await;
    }
}

async fn enforce(handles: &Handles, limit: usize) -> Result<(), Status> {
    let (resource, storage) = (resource_of::<Event>(), handles.committer.storage());
    let cache = handles.caches.kind(resource);
    if cache.len() <= limit {
        return Ok(());
    }
    let leases = threads::in_place(|| in_order(leases_of(&cache.view("", 0).objects), limit));
    let mut remaining: usize = leases.iter().map(|lease| lease.events).sum();
    let prefix = api::storage::range_prefix(api::storage::DEFAULT_PREFIX, resource.info, "");
    for lease in leases {
        // The margin saves a scan for each further lease.
        if remaining <= limit - limit / 20 {
            break;
        }
        // Another client of the store may have attached other keys.
        if storage.leased_keys(lease.id).await?.iter().all(|key| key.starts_with(prefix.as_bytes())) {
            storage.revoke(lease.id).await?;
            remaining -= lease.events;
        }
    }
    Ok(())
}

fn leases_of(events: &[Arc<CachedObject>]) -> Vec<Lease> {
    let mut by_id = BTreeMap::new();
    for event in events.iter().filter(|event| event.lease != 0) {
        let lease = by_id.entry(event.lease).or_insert(Lease { id: event.lease, ..Lease::default() });
        lease.goes_last |= event.field("type") == "Warning";
        lease.last_revision = lease.last_revision.max(event.revision());
        lease.events += 1;
    }
    by_id.into_values().collect()
}

/// Warnings go last only up to half the limit, or one failing array would displace even the newest Events of all other Jobs.
fn in_order(mut leases: Vec<Lease>, limit: usize) -> Vec<Lease> {
    leases.sort_unstable();
    let mut spared = 0;
    for lease in leases.iter_mut().rev() {
        spared += lease.events;
        lease.goes_last &= spared <= limit / 2;
    }
    leases.sort_unstable();
    leases
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_warnings_beyond_half_the_limit_go_before_newer_events() {
        let leases = (0..5).map(|id| Lease { goes_last: id < 4, last_revision: id, id, events: 10 });
        assert_eq!(Vec::from_iter(in_order(leases.collect(), 40).iter().map(|lease| lease.id)), [0, 1, 4, 2, 3]);
    }
}

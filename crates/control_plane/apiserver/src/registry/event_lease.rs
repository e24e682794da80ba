//! The store leases that make Events expire an hour after their last write.
//!
//! The store deletes all keys of a lease in one transaction, so leases are kept small. Warnings have leases of their own, which
//! `services::event_limit` revokes last.

use std::time::{Duration, Instant};

use api::meta::Object;
use apiserver_core::model::keys;
use apiserver_core::model::resource::resource_of;
use apiserver_core::storage::client;
use apiserver_core::storage::commit::{Change, PreparedGroup};
use proto::core_v1::Event;
use tokio::sync::Mutex;

use super::ask::Effect;
use super::prepare::Prepared;
use super::{Registry, StatusError};

/// How long an event stays, in seconds.
const EVENT_TTL: i64 = 3600;
/// One lease is shared by the events of this long; they all stay at least [`EVENT_TTL`].
const SHARED_FOR: Duration = Duration::from_secs(180);
const EVENTS_PER_LEASE: usize = 1000;

/// This server's current leases: for Normal Events, and for Warnings.
#[derive(Default)]
pub(crate) struct EventLease(Mutex<[Option<Lease>; 2]>);

#[derive(Clone, Copy)]
struct Lease {
    id: i64,
    granted: Instant,
    events: usize,
}

impl EventLease {
    /// Stops using the leases of these groups, because one of them has been revoked.
    pub(super) async fn forget(&self, groups: &[PreparedGroup]) {
        for current in self.0.lock().await.iter_mut() {
            let mut changes = groups.iter().flat_map(|group| &group.changes);
            current.take_if(|it| changes.any(|change| matches!(change, Change::Put { lease, .. } if *lease == it.id)));
        }
    }
}

fn stored_event(write: &Prepared) -> Option<&Event> {
    write.object.downcast_ref().filter(|_| write.effect == Effect::Stored)
}

pub(super) fn has_events(writes: &[Prepared]) -> bool {
    writes.iter().any(|write| stored_event(write).is_some())
}

impl Registry {
    /// Attaches the Events among a group's writes to leases.
    ///
    /// # Errors
    /// The store's.
    pub(super) async fn lease_events(&self, writes: &[Prepared], group: &mut PreparedGroup) -> Result<(), StatusError> {
        // Held over the grant: others wait for the same lease instead of asking for one each.
        let mut leases = self.event_lease.0.lock().await;
        for event in writes.iter().filter_map(stored_event) {
            let current = &mut leases[usize::from(event.r#type == "Warning")];
            let usable = match current.filter(|it| it.events < EVENTS_PER_LEASE && it.granted.elapsed() < SHARED_FOR) {
                Some(lease) => lease,
                None => self.grant_event_lease().await?,
            };
            *current = Some(Lease { events: usable.events + 1, ..usable });
            let key = keys::object(resource_of::<Event>(), event.namespace(), event.name());
            if let Some(Change::Put { lease, .. }) = group.changes.iter_mut().find(|change| change.key() == key) {
                *lease = usable.id;
            }
        }
        Ok(())
    }

    async fn grant_event_lease(&self) -> Result<Lease, StatusError> {
        let ttl = EVENT_TTL + i64::try_from(SHARED_FOR.as_secs()).unwrap_or(0);
        let id = self.committer.storage().grant(ttl, false).await.map_err(|failure| client::unavailable(&failure))?;
        Ok(Lease { id, granted: Instant::now(), events: 0 })
    }
}

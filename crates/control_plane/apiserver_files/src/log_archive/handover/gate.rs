//! Orders the writes to this server's archive with its handover, so that none is missed.

use api::status::{self, StatusError};
use apiserver_core::model::keys::{LOG_ARCHIVES, LOG_HANDOVERS};
use apiserver_core::storage::records::{self, Update};
use futures::TryStreamExt;
use tokio::sync::{Mutex, RwLock, RwLockReadGuard};

use super::record::{Handover, State};
use crate::blobs::holders::{self, Holder};
use crate::blobs::store::cluster_prefix;
use crate::log_archive::sources::LogArchive;
use crate::log_archive::store::Store;

#[derive(Default)]
pub struct Gate {
    /// Each write holds a read guard.
    pub(super) writes: RwLock<()>,
    /// One batch is received at a time, so that two do not count on the same free space.
    pub(super) receiving: Mutex<()>,
}

impl LogArchive {
    /// Logs may be stored while the guard is held.
    pub(in crate::log_archive) async fn begin_write(
        &self,
        store: &Store,
    ) -> Result<RwLockReadGuard<'_, ()>, StatusError> {
        let name = &self.config.name;
        let unadvertised = || status::service_unavailable("this server has not advertised its log archive yet");
        let key = self.handover_key(store).await?.ok_or_else(unadvertised)?;
        let guard = self.gate.writes.read().await;
        let mut record = self.cached_handover(&key)?;
        if !record.has_logs && record.state.accepts_logs() {
            record = self.update_handover(&key, |record| record.has_logs |= record.state.accepts_logs()).await?;
        }
        if !record.state.accepts_logs() {
            return Err(status::service_unavailable(format!("server {name} is being removed, and accepts no logs")));
        }
        Ok(guard)
    }

    /// `None` until this server's archive is advertised.
    pub(super) async fn handover_key(&self, store: &Store) -> Result<Option<String>, StatusError> {
        let location = store.id().await.map_err(|error| self.failed(store, &error))?;
        let is_advertised = holders::is_advertised(&self.handles.caches, LOG_ARCHIVES, &self.config.name, location);
        Ok(is_advertised.then(|| holders::key(LOG_HANDOVERS, &self.config.name, location)))
    }

    /// Whether other servers have all logs of this one. It stays advertised for some time after its removal.
    pub(in crate::log_archive) fn has_handed_over(&self, holder: &Holder) -> bool {
        let record = self.cached_handover(&holders::key(LOG_HANDOVERS, &holder.name, &holder.location));
        let Ok(Handover { state: State::Done(receipt), .. }) = record else { return false };
        let advertised = records::list::<Holder>(&self.handles.caches, LOG_ARCHIVES);
        receipt.receivers.iter().all(|location| advertised.iter().any(|record| record.value.location == *location))
    }

    fn cached_handover(&self, key: &str) -> Result<Handover, StatusError> {
        Ok(records::get(&self.handles.caches, key)?.map(|record| record.value).unwrap_or_default())
    }

    /// Returns the new record.
    pub(super) async fn update_handover(
        &self,
        key: &str,
        change: impl Fn(&mut Handover),
    ) -> Result<Handover, StatusError> {
        let update = move |old: Option<Handover>| {
            let old = old.unwrap_or_default();
            let mut new = old.clone();
            change(&mut new);
            let is_due = new != old || matches!(new.state, State::Copying { .. });
            Ok((if is_due { Update::Put(new.clone()) } else { Update::Keep }, new))
        };
        self.handles.records().update(key, update).await
    }

    /// Corrects `has_logs` after the last log has expired, or if an older release or an operator has stored logs.
    pub(super) async fn refresh_has_logs(&self, store: &Store, key: &str) -> Result<(), StatusError> {
        if self.has_logs(store).await? == self.cached_handover(key)?.has_logs {
            return Ok(());
        }
        let _no_writes = self.gate.writes.write().await;
        let has_logs = self.has_logs(store).await?;
        let correct = |record: &mut Handover| {
            if has_logs && !record.has_logs && matches!(record.state, State::Done(_)) {
                record.state = State::Idle;
            }
            record.has_logs = has_logs;
        };
        self.update_handover(key, correct).await.map(drop)
    }

    async fn has_logs(&self, store: &Store) -> Result<bool, StatusError> {
        // Other servers write to a bucket too, and each listing has a price.
        if store.directory().is_none() {
            return Ok(true);
        }
        let cluster = cluster_prefix(&self.handles)?;
        let first = async { store.request(store.logs(&cluster).await?.try_next()).await };
        Ok(first.await.map_err(|error| self.failed(store, &error))?.flatten().is_some())
    }
}

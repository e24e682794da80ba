//! What this server knows about the copies of its logs, and how that gets into its ledger.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use api::status::StatusError;
use apiserver_core::model::keys::{LOG_ARCHIVES, LOG_COPIES};
use apiserver_core::storage::records::{self, Transaction};
use object_store::path::Path as Key;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::ledger::Ledger;
use crate::blobs::holders;
use crate::log_archive::sources::LogArchive;
use crate::log_archive::store::Store;

/// With more, the next pass finds them.
const QUEUE_MAX: usize = 50_000;
/// Uploads skip a server for this long after it has failed to respond.
const PAUSE: Duration = Duration::from_secs(30);
/// The uploads that are on their way to other servers. There they share memory with the requests of the control plane.
pub(super) const SENDING_BYTES_MAX: usize = 16 << 20;

pub struct Copier {
    pub(super) state: Mutex<State>,
    /// So that an older ledger never replaces a newer one.
    publishing: tokio::sync::Mutex<()>,
    pub(super) sending: Semaphore,
    /// By location, when a call has failed.
    failures: Mutex<HashMap<String, Instant>>,
}

impl Default for Copier {
    fn default() -> Copier {
        Copier {
            state: Mutex::default(),
            publishing: tokio::sync::Mutex::default(),
            sending: Semaphore::new(SENDING_BYTES_MAX),
            failures: Mutex::default(),
        }
    }
}

impl Copier {
    pub(super) fn is_paused(&self, location: &str) -> bool {
        let mut failures = self.failures.lock();
        failures.retain(|_, at| at.elapsed() < PAUSE);
        failures.contains_key(location)
    }

    pub(super) fn note_call(&self, location: &str, has_responded: bool) {
        let mut failures = self.failures.lock();
        if has_responded {
            failures.remove(location);
        } else {
            failures.insert(location.to_owned(), Instant::now());
        }
    }
}

/// The fields are those of the [`Ledger`].
#[derive(Default)]
pub(super) struct State {
    /// Empty until the ledger from before this start has been read.
    generation: String,
    pub partners: BTreeSet<String>,
    pub single: u64,
    /// Uploads whose copy has failed once.
    pub queue: BTreeSet<Key>,
    /// Some objects may lack a copy that are not in the queue.
    pub needs_pass: bool,
}

impl State {
    pub fn begin_generation(&mut self) {
        self.generation = uuid::Uuid::new_v4().to_string();
    }

    pub fn enqueue(&mut self, key: Key) {
        if self.queue.len() < QUEUE_MAX {
            self.queue.insert(key);
        } else {
            self.partners.clear();
            self.needs_pass = true;
        }
    }

    /// Whether each log had a copy in one of these locations, as far as it is known.
    pub fn is_covered_by(&self, locations: &BTreeSet<String>) -> bool {
        self.single == 0 && !self.partners.is_empty() && self.partners.is_subset(locations)
    }

    /// A new location may get copies from now on, and takes none away.
    fn add_partners(&mut self, locations: &BTreeSet<String>) {
        if !self.partners.is_empty() && self.partners.is_subset(locations) {
            self.partners.clone_from(locations);
        }
    }
}

impl LogArchive {
    /// Brings this server's ledger up to date. Returns false if it cannot have one yet.
    pub(super) async fn publish_ledger(&self, store: &Store) -> Result<bool, StatusError> {
        let caches = &self.handles.caches;
        let location = store.id().await.map_err(|error| self.failed(store, &error))?;
        if !self.has_upgraded_peers() || !holders::is_advertised(caches, LOG_ARCHIVES, &self.config.name, location) {
            return Ok(false);
        }
        let _publishing = self.copier.publishing.lock().await;
        let key = holders::key(LOG_COPIES, &self.config.name, location);
        let others = self.other_locations().await;
        let locations: BTreeSet<String> = others.iter().map(|holders| holders[0].location.clone()).collect();
        let stored = records::get::<Ledger>(caches, &key).ok().flatten().map(|record| record.value);
        let ledger = self.ledger(store, stored.as_ref(), &locations);
        let is_due = stored.map_or(!locations.is_empty(), |stored| stored != ledger);
        if is_due {
            self.handles.records().commit(Transaction::default().put(&key, &ledger)).await?;
        }
        Ok(true)
    }

    fn ledger(&self, store: &Store, stored: Option<&Ledger>, locations: &BTreeSet<String>) -> Ledger {
        let mut state = self.copier.state.lock();
        let mut evicted = store.evicted.lock();
        if state.generation.is_empty() {
            state.begin_generation();
            let earlier = stored.cloned().unwrap_or_default();
            state.single = earlier.single;
            // Its queue was lost.
            if earlier.waiting == 0 {
                state.partners = earlier.partners;
            }
            for (namespace_uid, newest) in earlier.evicted {
                evicted.entry(namespace_uid).or_insert(newest);
            }
        }
        state.add_partners(locations);
        let waiting = state.queue.len() as u64;
        self.metrics.uncopied.set((state.single + waiting).try_into().unwrap_or(i64::MAX));
        Ledger {
            generation: state.generation.clone(),
            partners: state.partners.clone(),
            single: state.single,
            waiting,
            evicted: evicted.clone(),
            max_age_seconds: self.config.max_age.map(|age| age.as_secs()),
        }
    }

    /// Deletes the ledgers of archives that are no longer advertised.
    pub(super) async fn forget_removed_ledgers(&self) -> Result<(), StatusError> {
        for (key, side) in self.handles.caches.side.entries(LOG_COPIES) {
            let holder = key.replacen(LOG_COPIES, LOG_ARCHIVES, 1);
            if self.handles.caches.side.get(&holder).is_none() {
                let deletion = Transaction::default().require(&key, side.revision).require(&holder, 0).delete(&key);
                self.handles.records().commit(deletion).await?;
            }
        }
        Ok(())
    }
}

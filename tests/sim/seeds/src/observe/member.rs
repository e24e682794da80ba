//! A connection to one member of the store, and the state that all such connections share.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use proto::etcdserverpb::{RangeRequest, ResponseHeader};
use tests::dice::Dice;
use tests::store_client::StoreClient;
use tokio::sync::Notify;

use crate::endpoints::Server;
use crate::record::Branch;

pub struct Shared {
    state: Mutex<Progress>,
    rng: Mutex<Dice>,
    /// A client's longest pause.
    pace_ms: u64,
    /// Notified when a write is acknowledged.
    pub written: Notify,
}

#[derive(Default)]
pub struct Progress {
    pub branch: Branch,
    /// The highest revision that a watch has passed over.
    pub skipped: i64,
    /// Clients send no further requests.
    pub is_ending: bool,
}

impl Shared {
    pub fn new(seed: u64, is_store_only: bool) -> Shared {
        let pace_ms = if is_store_only { 600 } else { 5000 };
        Shared { state: Mutex::default(), rng: Mutex::new(Dice::seeded(seed)), pace_ms, written: Notify::new() }
    }

    pub fn lock(&self) -> MutexGuard<'_, Progress> {
        self.state.lock().expect("no holder panics")
    }

    pub fn roll(&self, below: u64) -> u64 {
        self.rng.lock().expect("no holder panics").roll(below)
    }

    /// Sleeps for up to `factor` times a client's longest pause. Never returns once the run is ending.
    pub async fn pause(&self, factor: u64) {
        tokio::time::sleep(Duration::from_millis(self.roll(self.pace_ms * factor))).await;
        if self.lock().is_ending {
            std::future::pending::<()>().await;
        }
    }
}

pub struct Member {
    pub name: String,
    pub client: StoreClient,
    pub shared: Arc<Shared>,
}

impl Member {
    pub fn connect(server: &Server, shared: &Arc<Shared>) -> Member {
        let client = StoreClient::new(&server.store_url, &server.identity());
        Member { name: server.name.clone(), client, shared: shared.clone() }
    }
}

pub fn all_keys(revision: i64) -> RangeRequest {
    RangeRequest { key: vec![0].into(), range_end: vec![0].into(), revision, ..Default::default() }
}

pub fn revision(header: Option<ResponseHeader>) -> i64 {
    header.unwrap_or_default().revision
}

pub fn text(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}

//! The current machines of the cluster, for the threads that use and observe it.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use tests::cluster::Client;
use tests::store_client::Identity;

/// A member of the cluster. It may be down or unreachable.
#[derive(Clone, Debug)]
pub struct Server {
    pub name: String,
    /// In the namespace `default`. Unusable if the seed runs only the store.
    pub admin: Client,
    pub store_url: String,
    pub data_dir: PathBuf,
    pub pki_dir: PathBuf,
    /// Its stderr, over all its starts.
    pub log: PathBuf,
}

impl Server {
    /// Read it again for each new client, because certificates expire.
    pub fn identity(&self) -> Identity {
        // A renewal replaces the key and the certificate one after the other.
        static LAST_MATCHING: Mutex<Option<Identity>> = Mutex::new(None);
        let (read, mut last) = (Identity::of(&self.pki_dir), LAST_MATCHING.lock().expect("a panic ends the process"));
        if read.endpoint(&self.store_url).is_ok() { last.insert(read) } else { last.get_or_insert(read) }.clone()
    }
}

#[derive(Clone, Debug)]
pub struct Node {
    pub name: String,
    pub log: PathBuf,
}

/// Membership changes and restores replace servers. The nodes stay the same.
#[derive(Clone, Default)]
pub struct Endpoints(Arc<Mutex<(Vec<Server>, Vec<Node>)>>);

impl Endpoints {
    /// Never empty.
    pub fn servers(&self) -> Vec<Server> {
        self.lock().0.clone()
    }

    pub fn nodes(&self) -> Vec<Node> {
        self.lock().1.clone()
    }

    /// Whether the servers are `raftsman store` members, without an API.
    pub fn is_store_only(&self) -> bool {
        self.lock().1.is_empty()
    }

    pub fn set(&self, servers: Vec<Server>, nodes: Vec<Node>) {
        *self.lock() = (servers, nodes);
    }

    fn lock(&self) -> MutexGuard<'_, (Vec<Server>, Vec<Node>)> {
        self.0.lock().expect("no holder panics")
    }
}

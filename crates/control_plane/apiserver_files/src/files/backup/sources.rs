//! Where a backup gets its files. One file store may lag behind or be damaged, so each object is sought in all of them.

use std::sync::Arc;

use parking_lot::Mutex;
use proto::raftsman_v1::PeerFileFetchRequest;

use super::part::Part;
use super::storage::{FileStore, Found};
use crate::blobs::{Backend, Peers};
use crate::files::objects;

/// A source that has failed this often in a row is not asked again, because each failure may take a timeout.
const FAILURES_MAX: u32 = 3;

/// How this process can read the cluster's files.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// Directories come first, because their files may be linked.
    pub stores: Vec<Backend>,
    /// For what those lack.
    pub peers: Option<Arc<dyn Peers>>,
}

enum Origin {
    Store(Box<FileStore>),
    Server { url: String, peers: Arc<dyn Peers> },
}

#[derive(Default)]
struct Failures {
    in_a_row: u32,
    last: Option<String>,
}

struct Source {
    origin: Origin,
    failures: Mutex<Failures>,
}

/// The sources for one attempt.
pub(super) struct Sources(Vec<Source>);

impl Sources {
    /// The stores of `access` in their order, and then the `servers`, by their URLs.
    pub fn new(access: &Access, cluster: &str, servers: &[String]) -> Sources {
        let mut origins = Vec::new();
        for backend in &access.stores {
            origins.push(Origin::Store(Box::new(FileStore::new(backend.clone(), cluster))));
        }
        if let Some(peers) = &access.peers {
            for url in servers {
                origins.push(Origin::Server { url: url.clone(), peers: peers.clone() });
            }
        }
        Sources(origins.into_iter().map(|origin| Source { origin, failures: Mutex::default() }).collect())
    }

    /// An intact copy of a part that the bundles in these `directories` have.
    pub async fn find(&self, directories: &[String], part: &Part) -> Option<Found> {
        for source in &self.0 {
            for directory in directories {
                if let Some(found) = source.find(directory, part).await {
                    return Some(found);
                }
            }
        }
        None
    }

    /// The last error of each source that has had one.
    pub fn failures(&self) -> Vec<String> {
        self.0.iter().filter_map(|source| source.failures.lock().last.clone()).collect()
    }
}

impl Source {
    async fn find(&self, directory: &str, part: &Part) -> Option<Found> {
        let is_given_up = self.failures.lock().in_a_row >= FAILURES_MAX;
        if is_given_up {
            return None;
        }
        let outcome = match &self.origin {
            Origin::Store(store) => store.find(directory, part).await.map_err(|error| format!("cannot read {error}")),
            Origin::Server { url, peers } => {
                let request = PeerFileFetchRequest { directory: directory.to_owned(), object: part.name() };
                match peers.fetch_file(url, request).await {
                    Ok(object) => {
                        let data = objects::unframe(&part.name(), object).filter(|data| part.accepts(data));
                        Ok(data.map(|data| Found { data, path: None }))
                    }
                    Err(error) => Err(format!("cannot ask the server {url}: {error}")),
                }
            }
        };
        let mut failures = self.failures.lock();
        match outcome {
            Ok(found) => {
                failures.in_a_row = 0;
                found
            }
            Err(message) => {
                failures.in_a_row += 1;
                failures.last = Some(message);
                None
            }
        }
    }
}

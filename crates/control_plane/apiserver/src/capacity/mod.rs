//! How close the cluster is to its limits of memory and store space.
//!
//! ```text
//!  monitor --measures--> this server's usage --from Warning on--> a leased record in the store
//!                                |                                         |
//!                                +--> admission, status <--watch cache-----+ (on the other servers)
//! ```
//!
//! Every server holds every object, so the fullest one decides for all. A cluster with room writes nothing.

pub(crate) mod monitor;
mod namespaces;

use std::collections::BTreeMap;
use std::sync::OnceLock;

pub use api::capacity::{Level, Resource, Usage, free_space_advice, prune_command};
use apiserver_core::storage::cache::Caches;
use apiserver_core::storage::records;
pub use monitor::{Memory, MemoryProbe};
use parking_lot::Mutex;
use proto::raftsman_v1 as wire;

/// The prefix of the servers' records, which are named after their registration IDs.
const RECORDS: &str = "/registry/raftsman.io/capacity/";

/// This server's latest measurements.
#[derive(Default)]
pub(crate) struct Capacity {
    own: Mutex<BTreeMap<Resource, Usage>>,
    own_key: OnceLock<String>,
    pub namespaces: namespaces::Largest,
}

impl Capacity {
    /// This server's usage, and that of other servers if it has reached [`Level::Warning`].
    fn usages(&self, caches: &Caches) -> Vec<Usage> {
        let mut others = records::list::<Vec<Usage>>(caches, RECORDS);
        others.retain(|record| Some(&record.key) != self.own_key.get());
        self.own.lock().values().cloned().chain(others.into_iter().flat_map(|record| record.value)).collect()
    }

    /// The resource for lack of which new Jobs are refused.
    pub fn exhausted(&self, caches: &Caches) -> Option<Resource> {
        self.usages(caches).iter().filter(|usage| usage.level == Level::Full).map(|usage| usage.resource).min()
    }

    pub fn status(&self, caches: &Caches) -> wire::Capacity {
        let usages = self.usages(caches);
        let is_short = usages.iter().any(Usage::is_server_warning);
        wire::Capacity {
            uses: usages.iter().map(Usage::to_wire).collect(),
            largest_namespaces: if is_short { self.namespaces.get(caches) } else { Vec::new() },
        }
    }
}

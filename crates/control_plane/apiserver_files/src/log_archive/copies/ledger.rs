//! What a server publishes about the copies of its logs. It stays in the store while the server is down.

use std::collections::{BTreeMap, BTreeSet};

use apiserver_core::model::keys::LOG_COPIES;
use apiserver_core::storage::cache::Caches;
use apiserver_core::storage::records;
use serde::{Deserialize, Serialize};

use crate::blobs::holders::{self, Holder};

/// The two copies of a log are not written in the same instant.
const SLACK_SECONDS: i64 = 2;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ledger {
    /// Changes whenever the server may have lost logs, so that the others check theirs.
    pub generation: String,
    /// The locations that may have its second copies. The counts hold while all of them exist. Empty: it has yet to count.
    pub partners: BTreeSet<String>,
    /// The objects that no other server has taken.
    pub single: u64,
    /// The objects that it is about to offer again.
    pub waiting: u64,
    /// By namespace UID, the Unix time of the newest log that it has deleted for space.
    pub evicted: BTreeMap<String, i64>,
    pub max_age_seconds: Option<u64>,
}

impl Ledger {
    /// Whether the server's retention has reached the logs of this Unix time, so that it would only delete them again.
    pub fn has_given_up(&self, namespace_uid: &str, archived_at: i64, now: i64) -> bool {
        self.evicted.get(namespace_uid).is_some_and(|newest| archived_at <= newest + SLACK_SECONDS)
            || self.max_age_seconds.is_some_and(|age| archived_at.saturating_add_unsigned(age) <= now)
    }
}

/// Those of the servers that share one location.
pub fn of(caches: &Caches, holders: &[Holder]) -> Vec<Ledger> {
    let get = |holder: &Holder| {
        records::get::<Ledger>(caches, &holders::key(LOG_COPIES, &holder.name, &holder.location)).ok().flatten()
    };
    holders.iter().filter_map(get).map(|record| record.value).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_wants_no_log_that_its_retention_has_reached() {
        let full = Ledger { evicted: BTreeMap::from([("flood".to_owned(), 100)]), ..Ledger::default() };
        assert!(full.has_given_up("flood", 100, 999));
        assert!(!full.has_given_up("flood", 110, 999) && !full.has_given_up("quiet", 1, 999));
        let brief = Ledger { max_age_seconds: Some(60), ..Ledger::default() };
        assert!(brief.has_given_up("quiet", 900, 999) && !brief.has_given_up("quiet", 950, 999));
    }
}

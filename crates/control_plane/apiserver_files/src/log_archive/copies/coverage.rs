//! Whether the logs of each server have their second copies, as its ledger tells.

use std::collections::{BTreeMap, BTreeSet};

use apiserver_core::model::keys::{LOG_ARCHIVES, LOG_COPIES, LOG_HANDOVERS, VERSION};
use apiserver_core::storage::cache::Caches;
use apiserver_core::storage::records;

use super::SINCE;
use super::ledger::Ledger;
use crate::blobs::holders::{self, Holder};
use crate::log_archive::handover::Handover;

/// Of the logs of one server.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Coverage {
    Complete,
    /// It has not counted them since the servers changed.
    Unknown,
    /// It has yet to offer this many again.
    Waiting(u64),
    /// No other server has taken this many.
    Single(u64),
}

/// The records of all log archives.
#[derive(Default)]
pub struct LogCopies {
    version: u32,
    holders: Vec<Holder>,
    /// Both by `NAME/LOCATION`.
    with_logs: BTreeSet<String>,
    ledgers: BTreeMap<String, Ledger>,
}

impl LogCopies {
    /// The prefixes of the keys that [`LogCopies::visit`] needs.
    pub const PREFIXES: [&str; 4] = [VERSION, LOG_ARCHIVES, LOG_HANDOVERS, LOG_COPIES];

    pub fn cached(caches: &Caches) -> LogCopies {
        let mut copies = LogCopies::default();
        for prefix in LogCopies::PREFIXES {
            for (key, side) in caches.side.entries(prefix) {
                copies.visit(&key, &side.value);
            }
        }
        copies
    }

    /// Adds a key of the store.
    pub fn visit(&mut self, key: &str, value: &[u8]) {
        if key == VERSION {
            self.version = records::decode(key, value).unwrap_or_default();
        } else if key.starts_with(LOG_ARCHIVES) {
            self.holders.extend(records::decode::<Holder>(key, value).ok());
        } else if let Some(id) = key.strip_prefix(LOG_HANDOVERS) {
            if records::decode::<Handover>(key, value).is_ok_and(|record| record.has_logs()) {
                self.with_logs.insert(id.to_owned());
            }
        } else if let Some(id) = key.strip_prefix(LOG_COPIES) {
            self.ledgers.extend(records::decode::<Ledger>(key, value).ok().map(|ledger| (id.to_owned(), ledger)));
        }
    }

    /// Without the removed members, which are advertised for a few seconds more.
    #[must_use]
    pub fn among(mut self, members: &[String]) -> LogCopies {
        self.holders.retain(|holder| !holder.member || members.contains(&holder.name));
        self
    }

    /// By server, the logs that only its directory has, although there are other archives. 0: it has yet to count them.
    pub fn uncopied(&self) -> BTreeMap<String, u64> {
        let has_partner = |holder: &Holder| self.holders.iter().any(|other| other.location != holder.location);
        // Below that version nothing is copied, and a check must not hold up the upgrade.
        let copying =
            self.holders.iter().filter(|holder| self.version >= SINCE && !holder.bucket && has_partner(holder));
        let count = |holder: &Holder| match self.of_holder(holder) {
            Coverage::Complete => None,
            Coverage::Unknown => Some((holder.name.clone(), 0)),
            Coverage::Waiting(count) | Coverage::Single(count) => Some((holder.name.clone(), count)),
        };
        copying.filter_map(count).collect()
    }

    pub(in crate::log_archive) fn of(&self, location: &str) -> Coverage {
        let sharing: Vec<&Holder> = self.holders.iter().filter(|holder| holder.location == location).collect();
        if sharing.is_empty() {
            return Coverage::Unknown;
        }
        let mut all = sharing.into_iter().map(|holder| self.of_holder(holder));
        all.find(|coverage| *coverage != Coverage::Complete).unwrap_or(Coverage::Complete)
    }

    /// The same for a location that is about to be lost. What the others have deleted for space may have been second copies.
    pub(in crate::log_archive) fn of_leaving(&self, location: &str) -> Coverage {
        let (own, others): (Vec<_>, Vec<_>) = self.holders.iter().partition(|holder| holder.location == location);
        let has_logs = own.into_iter().any(|holder| self.with_logs.contains(&id(holder)));
        let mut ledgers = others.into_iter().filter_map(|holder| self.ledgers.get(&id(holder)));
        match self.of(location) {
            Coverage::Complete if has_logs && ledgers.any(|ledger| !ledger.evicted.is_empty()) => Coverage::Unknown,
            coverage => coverage,
        }
    }

    /// Whether the other locations have every log that this one has of a Job which was created at that Unix time.
    pub(in crate::log_archive) fn is_dispensable(
        &self,
        location: &str,
        namespace_uid: &str,
        created_at: i64,
        now: i64,
    ) -> bool {
        let others = self.holders.iter().filter(|holder| holder.location != location);
        let mut ledgers = others.filter_map(|holder| self.ledgers.get(&id(holder)));
        self.version >= SINCE
            && self.of(location) == Coverage::Complete
            && !ledgers.any(|ledger| ledger.has_given_up(namespace_uid, created_at, now))
    }

    fn of_holder(&self, holder: &Holder) -> Coverage {
        let id = id(holder);
        if !holder.bucket && !self.with_logs.contains(&id) {
            return Coverage::Complete;
        }
        let exists = |location: &String| self.holders.iter().any(|other| other.location == *location);
        match self.ledgers.get(&id).filter(|ledger| !ledger.partners.is_empty() && ledger.partners.iter().all(exists)) {
            None => Coverage::Unknown,
            Some(ledger) if ledger.single > 0 => Coverage::Single(ledger.single + ledger.waiting),
            Some(ledger) if ledger.waiting > 0 => Coverage::Waiting(ledger.waiting),
            Some(_) => Coverage::Complete,
        }
    }
}

fn id(holder: &Holder) -> String {
    holders::key("", &holder.name, &holder.location)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The servers a, b and c with these locations. Only a has logs, and this ledger.
    fn cluster(locations: &str, ledger: &Value) -> LogCopies {
        let mut copies = LogCopies::default();
        let mut put = |key: &str, value: &Value| copies.visit(key, value.to_string().as_bytes());
        put(VERSION, &json!(SINCE));
        for (name, location) in "abc".chars().zip(locations.chars()) {
            put(LOG_ARCHIVES, &json!({"name": name, "url": "", "location": location, "member": true, "expires": 0}));
        }
        put(&format!("{LOG_HANDOVERS}a/A"), &json!({"has_logs": true, "state": "Idle"}));
        put(&format!("{LOG_COPIES}a/A"), ledger);
        copies
    }

    #[test]
    fn a_count_holds_while_all_partners_exist() {
        let copied = json!({"partners": ["B", "C"]});
        for (case, locations, ledger, uncopied) in [
            ("copied", "ABC", &copied, None),
            ("a partner was wiped", "AXC", &copied, Some(0)),
            ("a partner was removed", "AB", &copied, Some(0)),
            ("a server has joined", "ABC", &json!({"partners": ["B"]}), None),
            ("it was alone", "AB", &json!({}), Some(0)),
            ("it is alone", "A", &json!({}), None),
            ("a shared directory", "AAA", &json!({}), None),
            ("no room", "ABC", &json!({"partners": ["B", "C"], "single": 5, "waiting": 2}), Some(7)),
        ] {
            let copies = cluster(locations, ledger);
            assert_eq!(copies.uncopied().get("a").copied(), uncopied, "{case}");
            assert!(LogCopies { version: SINCE - 1, ..copies }.uncopied().is_empty(), "{case}");
        }
        assert_eq!(cluster("ABC", &copied).among(&["a".to_owned(), "b".to_owned()]).of("A"), Coverage::Unknown);
    }

    #[test]
    fn readers_can_do_without_a_server_only_if_the_others_have_kept_its_logs() {
        let mut copies = cluster("ABC", &json!({"partners": ["B", "C"]}));
        copies.visit(&format!("{LOG_COPIES}b/B"), br#"{"evicted": {"flood": 100}}"#);
        let is_dispensable = |namespace, created_at| copies.is_dispensable("A", namespace, created_at, 999);
        assert!(is_dispensable("quiet", 50) && is_dispensable("flood", 200) && !is_dispensable("flood", 50));
        assert_eq!([copies.of("A"), copies.of_leaving("A")], [Coverage::Complete, Coverage::Unknown]);
        let behind = cluster("ABC", &json!({"partners": ["B", "C"], "waiting": 1}));
        assert!(!behind.is_dispensable("A", "quiet", 50, 999) && !behind.is_dispensable("X", "quiet", 50, 999));
    }
}

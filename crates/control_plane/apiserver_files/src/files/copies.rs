//! Which servers have the only copy of a bundle.
//!
//! Seal writes two file stores into the record. When fewer than two of them remain, any other that has the bundle adds itself.
//! So the records show what a removal would lose, also if the server is down.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::status::{self, StatusError};
use apiserver_core::model::bundle::{PREFIX, Usages};
use apiserver_core::model::keys::FILE_STORES;
use apiserver_core::storage::cache::Caches;
use apiserver_core::storage::records;
use tokio::time::Instant;

use super::objects::Objects;
use crate::blobs::holders::Holder;

const WANTED: usize = 2;
const TAG_BYTES: usize = 8;
/// How long a removal waits for the servers to catch up with a join or with the previous removal.
const REMOVAL_WAIT: Duration = Duration::from_secs(4);
const REMOVAL_POLL: Duration = Duration::from_millis(500);

/// The short form of a file store's ID in records.
pub(super) fn tag(location: &str) -> String {
    api::meta::cut(location, TAG_BYTES).to_owned()
}

impl Objects {
    pub async fn tag(&self) -> Result<String, StatusError> {
        self.store.id().await.map(tag).map_err(|error| self.failed(error))
    }
}

/// The tags of the advertised file stores.
pub(super) fn stores(caches: &Caches) -> BTreeSet<String> {
    records::list::<Holder>(caches, FILE_STORES).iter().map(|holder| tag(&holder.value.location)).collect()
}

/// The new `copies` of a bundle that the store `own` has whole; `None` if they stay.
pub(super) fn with_copy(copies: &[String], stores: &BTreeSet<String>, own: &String) -> Option<Vec<String>> {
    let remaining = || copies.iter().filter(|tag| stores.contains(*tag));
    let is_needed = stores.contains(own) && !copies.contains(own) && remaining().count() < WANTED;
    is_needed.then(|| remaining().chain([own]).cloned().collect())
}

/// Where the cluster's uploads and results are.
#[derive(Default)]
pub struct Copies {
    holders: Vec<Holder>,
    usages: Usages,
}

impl Copies {
    /// The prefixes of the keys that [`Copies::visit`] needs.
    pub const PREFIXES: [&str; 2] = [FILE_STORES, PREFIX];

    pub fn cached(caches: &Caches) -> Copies {
        Copies {
            holders: records::list(caches, FILE_STORES).into_iter().map(|record| record.value).collect(),
            usages: caches.side.files.borrow().clone(),
        }
    }

    /// Adds a key of the store, for a caller without a cache.
    pub fn visit(&mut self, key: &str, value: &[u8]) {
        if key.starts_with(FILE_STORES) {
            self.holders.extend(records::decode::<Holder>(key, value).ok());
        } else if key.starts_with(PREFIX) {
            self.usages.replace(key, None, Some(value));
        }
    }

    /// A removed member is advertised for a few seconds more.
    fn holders(&self, members: &[String]) -> Vec<&Holder> {
        let is_current = |holder: &&Holder| !holder.member || members.contains(&holder.name);
        self.holders.iter().filter(is_current).collect()
    }

    /// By server, the bundles that only its directory has, although there are other file stores.
    pub fn uncopied(&self, members: &[String]) -> BTreeMap<String, u64> {
        let (holders, mut uncopied) = (self.holders(members), BTreeMap::new());
        for (copies, count) in &self.usages.copies {
            let having = Vec::from_iter(holders.iter().filter(|holder| copies.contains(&tag(&holder.location))));
            if let [only] = having[..]
                && !only.bucket
                && holders.len() > 1
            {
                *uncopied.entry(only.name.clone()).or_default() += count;
            }
        }
        uncopied
    }

    /// The bundles that no server is known to have without this member.
    fn lost_without(&self, member: &str, members: &[String]) -> u64 {
        let (leaving, staying): (Vec<_>, Vec<_>) =
            self.holders(members).into_iter().partition(|holder| holder.member && holder.name == member);
        let is_kept = |copies: &[String]| staying.iter().any(|holder| copies.contains(&tag(&holder.location)));
        let lost = self.usages.copies.iter().filter(|(copies, _)| !leaving.is_empty() && !is_kept(copies));
        lost.map(|(_, count)| count).sum()
    }
}

/// Checks that removing one of the `members` loses no files.
///
/// # Errors
/// 409, or that of `read`.
pub async fn require_other_copies<F: Future<Output = Result<Copies, StatusError>>>(
    member: &str,
    members: &[String],
    read: impl Fn() -> F,
) -> Result<(), StatusError> {
    let deadline = Instant::now() + REMOVAL_WAIT;
    loop {
        let lost = read().await?.lost_without(member, members);
        if lost == 0 {
            return Ok(());
        }
        if Instant::now() >= deadline {
            let message = format!(
                "cannot remove member {member}: no other server has {lost} of the uploads and results; keep it running \
                 with this release until another server with --files and enough free disk has copied them (see `raftsman \
                 status`), or use --force to lose them"
            );
            return Err(status::failure(409, "Conflict", message));
        }
        tokio::time::sleep(REMOVAL_POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn names(text: &str) -> Vec<String> {
        text.chars().map(String::from).collect()
    }

    /// The servers a, b and c with these stores, and one bundle.
    fn cluster(stores: &str, copies: &str) -> Copies {
        let mut all = Copies::default();
        for (name, location) in names("abc").iter().zip(names(stores)) {
            let holder = json!({"name": name, "url": "", "location": location, "member": true, "expires": 0});
            all.visit(FILE_STORES, holder.to_string().as_bytes());
        }
        all.visit(PREFIX, json!({"state": "Sealed", "copies": names(copies)}).to_string().as_bytes());
        all
    }

    #[test]
    fn a_last_copy_is_found() {
        for (case, stores, copies, members, lost, uncopied) in [
            ("copied", "ABC", "AB", "abc", 0, ""),
            ("not copied", "ABC", "A", "abc", 1, "a"),
            ("only another has it", "ABC", "B", "abc", 0, "b"),
            ("the second copy was just removed", "ABC", "AB", "ac", 1, "a"),
            ("the second copy was wiped", "AXC", "AB", "abc", 1, "a"),
            ("a shared store", "AAA", "A", "abc", 0, ""),
            ("the others store no files", "A", "A", "abc", 1, ""),
            ("not checked since the upgrade", "ABC", "", "abc", 1, ""),
        ] {
            let (all, members) = (cluster(stores, copies), names(members));
            assert_eq!(all.lost_without("a", &members), lost, "{case}");
            assert_eq!(String::from_iter(all.uncopied(&members).into_keys()), uncopied, "{case}");
        }
    }

    #[test]
    fn a_store_adds_itself_only_while_a_copy_is_lacking() {
        let after = |copies| with_copy(&names(copies), &names("ABC").into_iter().collect(), &"C".to_owned());
        assert_eq!(["AB", "C", "AX", ""].map(after), [None, None, Some(names("AC")), Some(names("C"))]);
    }
}

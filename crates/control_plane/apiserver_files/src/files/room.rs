//! The limits of a namespace and of the cluster, and whether a new bundle fits them.

use std::collections::HashSet;

use api::advice::Command;
use api::status::{self, StatusError};
use api::{files, quantity};
use apiserver_core::model::bundle::{Bundle, Displaced, Id, Usage};
use apiserver_core::model::resource::resource_of;
use apiserver_core::storage::handles::Handles;
use proto::core_v1::ResourceQuota;
use proto::raftsman_v1::BundleIndex;
use tokio::time::Instant;

use super::ledger::shareable;
use super::retention::Rank;
use super::service::{Files, Namespace, namespaces};
use super::sharing::Sharing;
use super::victims::{Amount, Incoming};

/// Without a ResourceQuota for files.
const NAMESPACE_BYTES: u64 = 25 << 30;
const NAMESPACE_BUNDLES: u64 = 200_000;
/// What a record takes in the store, with its key.
const RECORD_BYTES: u64 = 768;
/// How often a request evicts, because a victim may have changed or come into use.
const EVICTION_ROUNDS: usize = 3;
/// The copies of running tasks leave a fifth of each limit to results, uploads and the checkpoints of tasks that stop.
const SPARED_PART: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    Namespace,
    Cluster,
}

impl Scope {
    fn owner(self, namespace: &Namespace) -> &str {
        if self == Scope::Cluster { "" } else { &namespace.uid }
    }
}

/// By how much `added` would exceed the limit; `None` if it fits.
fn excess((used, limit): (Usage, Amount), added: Amount) -> Option<Amount> {
    let bytes = (used.bytes + added.bytes).saturating_sub(limit.bytes);
    let bundles = (used.bundles + added.bundles).saturating_sub(limit.bundles);
    (bytes > 0 || bundles > 0).then_some(Amount { bytes, bundles })
}

/// What a new bundle is not charged for.
#[derive(Default)]
pub(super) struct Room {
    pub sharing: Sharing,
    pub displaced: Displaced,
}

fn size(bytes: u64) -> String {
    match bytes >> 20 {
        0 => format!("{bytes} bytes"),
        _ => format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20)),
    }
}

/// Whose limit it is, and what sets it.
fn describe(scope: Scope, namespace: &str) -> (String, String) {
    match scope {
        Scope::Namespace => (format!("namespace {namespace}"), format!("{} in a ResourceQuota", files::QUOTA)),
        Scope::Cluster => ("the cluster".to_owned(), "--files-max-size on the servers".to_owned()),
    }
}

/// What a bundle takes in an otherwise empty store.
fn bytes_alone(index: &BundleIndex) -> u64 {
    let mut seen = HashSet::new();
    let repeated = shareable(index).filter(|chunk| !seen.insert(chunk.sha256.clone()));
    bundle::chunk::bytes(index) - repeated.map(|chunk| u64::from(chunk.size)).sum::<u64>()
}

/// It has the reason of a full store, so an agent that does not know the cause waits for room, as it would have.
fn too_large(scope: Scope, namespace: &str, bytes: u64, limit: u64) -> StatusError {
    let (owner, setting) = describe(scope, namespace);
    let message =
        format!("results of {} can never fit: the limit of {owner} is {} ({setting})", size(bytes), size(limit));
    status::failure(403, files::FULL, message).caused_by(files::TOO_LARGE)
}

fn full(scope: Scope, namespace: &str, (used, limit): (Usage, Amount), added: Amount, spared: u64) -> StatusError {
    let (owner, setting) = describe(scope, namespace);
    let [list, delete] = ["raftsman files list", "raftsman files delete"].map(|it| Command::within(it, namespace));
    let remedy = format!("free some with {list} and {delete}");
    let message = if used.bytes + added.bytes + spared > limit.bytes {
        let (added, used, limit) = (size(added.bytes), size(used.bytes), size(limit.bytes));
        let rule = if spared > 0 { ", and the checkpoints of running tasks leave a fifth free" } else { "" };
        format!("no room for {added} of files: {owner} uses {used} of {limit}{rule}; {remedy}, or raise {setting}")
    } else {
        format!("no room for files: {owner} has reached its limit of {} uploads and results; {remedy}", limit.bundles)
    };
    status::failure(403, files::FULL, message)
}

fn cluster_bundles(handles: &Handles) -> u64 {
    handles.history.store_quota() / 8 / RECORD_BYTES
}

/// The limit on the number of bundles that is closest to being reached: its namespace, unless it is the cluster's, and the
/// used and allowed bytes of records.
pub fn fullest_record_limit(handles: &Handles) -> (Option<String>, u64, u64) {
    let (usages, limit) = (handles.caches.side.files.borrow(), cluster_bundles(handles));
    match usages.namespaces.iter().max_by_key(|(_, usage)| usage.bundles) {
        Some((uid, usage)) if usage.bundles.saturating_mul(limit) > usages.total.bundles * NAMESPACE_BUNDLES => {
            let name = namespaces(handles).into_iter().find(|it| it.uid == *uid).map(|it| it.name);
            (name, usage.bundles * RECORD_BYTES, NAMESPACE_BUNDLES * RECORD_BYTES)
        }
        _ => (None, usages.total.bundles * RECORD_BYTES, limit * RECORD_BYTES),
    }
}

impl Files {
    /// The bytes that a namespace may use.
    pub(super) fn quota(&self, namespace: &str) -> u64 {
        let quotas = self.handles.caches.kind(resource_of::<ResourceQuota>()).view(namespace, 0).objects;
        let specs = quotas.iter().filter_map(|quota| quota.decode().downcast::<ResourceQuota>()?.spec);
        let limits = specs.filter_map(|spec| quantity::value(spec.hard.get(files::QUOTA)?).ok());
        limits.min().map_or(NAMESPACE_BYTES, |bytes| u64::try_from(bytes).unwrap_or_default())
    }

    fn usage_and_limit(&self, scope: Scope, namespace: &Namespace) -> (Usage, Amount) {
        let limit = match scope {
            Scope::Namespace => Amount { bytes: self.quota(&namespace.name), bundles: NAMESPACE_BUNDLES },
            Scope::Cluster => Amount { bytes: self.config.max_bytes, bundles: cluster_bundles(&self.handles) },
        };
        let usages = self.handles.caches.side.files.borrow();
        (if scope == Scope::Cluster { usages.total } else { usages.of(&namespace.uid) }, limit)
    }

    pub(super) fn is_overdrawn(&self, namespace: &Namespace) -> bool {
        [Scope::Namespace, Scope::Cluster]
            .into_iter()
            .any(|scope| excess(self.usage_and_limit(scope, namespace), Amount::default()).is_some())
    }

    /// By how much `new` exceeds a limit, and the error for that.
    fn shortage(&self, scope: Scope, new: &Incoming<'_>, uncharged: u64) -> Option<(Amount, StatusError)> {
        let bytes = new.bundle.bytes.saturating_sub(uncharged + new.old.map_or(0, Bundle::charged));
        let added = Amount { bytes, bundles: new.old.is_none().into() };
        let (used, limit) = self.usage_and_limit(scope, new.namespace);
        // Old results make way for whatever that part is spared for.
        let old_bytes = || self.searches.old_bytes(scope.owner(new.namespace)).unwrap_or(0);
        let spared = if new.bundle.is_copy() { (limit.bytes / SPARED_PART).saturating_sub(old_bytes()) } else { 0 };
        let needed = excess((used, limit), Amount { bytes: added.bytes + spared, ..added })?;
        Some((needed, full(scope, &new.namespace.name, (used, limit), added, spared)))
    }

    fn exceeded(&self, new: &Incoming<'_>, room: &Room) -> Option<Scope> {
        let uncharged = room.sharing.bytes + room.displaced.bytes;
        [Scope::Namespace, Scope::Cluster].into_iter().find(|scope| self.shortage(*scope, new, uncharged).is_some())
    }

    /// Fails for the results of a finished task that no deletion could make room for. The task would wait forever.
    fn require_possible(&self, new: &Incoming<'_>) -> Result<(), StatusError> {
        if new.bundle.partial || new.bundle.checkpoint.is_some() || Id::parse(new.id).is_upload() {
            return Ok(());
        }
        let bytes = bytes_alone(new.index);
        for scope in [Scope::Namespace, Scope::Cluster] {
            let (_, limit) = self.usage_and_limit(scope, new.namespace);
            if bytes > limit.bytes {
                return Err(too_large(scope, &new.namespace.name, bytes, limit.bytes));
            }
        }
        Ok(())
    }

    /// Checks that `new` fits, and deletes expendable bundles if that helps.
    pub(super) async fn make_room(&self, new: &Incoming<'_>) -> Result<Room, StatusError> {
        let mut room = Room { sharing: self.sharing(&new.namespace.uid, new.index).await?, ..Room::default() };
        if self.exceeded(new, &room).is_none() {
            return Ok(room);
        }
        self.require_possible(new)?;
        let _alone = self.evicting.lock().await;
        if self.searches.is_paused(&new.namespace.uid)
            && let Some(scope) = self.exceeded(new, &room)
            && let Some((_, error)) = self.shortage(scope, new, room.sharing.bytes)
        {
            return Err(error);
        }
        let started = Instant::now();
        // The ledger may be incomplete, and nothing is deleted on an estimate.
        self.recount(&new.namespace.uid).await?;
        let mut rounds = 0..EVICTION_ROUNDS;
        loop {
            room.sharing = self.sharing(&new.namespace.uid, new.index).await?;
            let Some(scope) = self.exceeded(new, &room) else { return Ok(room) };
            // What was displaced is still there, so it is chosen again.
            let Some((needed, error)) = self.shortage(scope, new, room.sharing.bytes) else { continue };
            let among = if scope == Scope::Cluster { namespaces(&self.handles) } else { vec![new.namespace.clone()] };
            if new.bundle.is_copy() && self.searches.old_bytes(scope.owner(new.namespace)).is_none() {
                let candidates = Box::pin(self.candidates(&among, "")).await?;
                let old = candidates.iter().filter(|(rank, _)| *rank == Rank::Old);
                self.searches.note_old_bytes(scope.owner(new.namespace), old.map(|(_, old)| old.value.charged()).sum());
                continue;
            }
            if rounds.next().is_none() {
                return Err(error);
            }
            let Some(displaced) = Box::pin(self.evict(&among, new, needed)).await? else {
                // A copy may evict so little that its failure says nothing about other bundles.
                if !new.bundle.is_copy() {
                    self.searches.note_failure(&new.namespace.uid, started.elapsed());
                }
                return Err(error);
            };
            room.displaced = displaced;
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::raftsman_v1::BundleChunk;

    use super::*;

    #[test]
    fn a_repeated_chunk_does_not_make_results_too_large() {
        let chunk = |(content, size): (u8, u32)| BundleChunk { sha256: vec![content; 32], size };
        let chunks = [(1, 1 << 20), (1, 1 << 20), (2, 1 << 20), (3, 10), (3, 10)].map(chunk).into();
        assert_eq!(bytes_alone(&BundleIndex { chunks }), (2 << 20) + 20);
    }
}

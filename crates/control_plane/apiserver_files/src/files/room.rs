//! The limits of a namespace and of the cluster, and making room within them.

use api::advice::Command;
use api::status::{self, StatusError};
use api::{files, quantity};
use apiserver_core::model::bundle::{Bundle, Usage, split_key};
use apiserver_core::model::resource::resource_of;
use apiserver_core::storage::handles::Handles;
use apiserver_core::storage::records::Record;
use proto::core_v1::ResourceQuota;

use super::retention::is_expendable;
use super::service::{Files, Namespace, namespaces};
use super::uses::Uses;

/// Without a ResourceQuota for files.
const NAMESPACE_BYTES: u64 = 25 << 30;
const NAMESPACE_BUNDLES: u64 = 200_000;
/// What a record takes in the store, with its key.
const RECORD_BYTES: u64 = 768;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Amount {
    bytes: u64,
    bundles: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    Namespace,
    Cluster,
}

/// By how much `added` would exceed the limit; `None` if it fits.
fn excess((used, limit): (Usage, Amount), added: Amount) -> Option<Amount> {
    let bytes = (used.bytes + added.bytes).saturating_sub(limit.bytes);
    let bundles = (used.bundles + added.bundles).saturating_sub(limit.bundles);
    (bytes > 0 || bundles > 0).then_some(Amount { bytes, bundles })
}

/// The oldest bundles that free `needed`. None at all if they cannot, so that nothing is deleted for a request that fails.
fn choose(mut expendable: Vec<Record<Bundle>>, needed: Amount) -> Vec<Record<Bundle>> {
    expendable.sort_by_key(|record| record.value.time);
    let mut freed = Amount::default();
    let last = expendable.iter().position(|record| {
        freed = Amount { bytes: freed.bytes + record.value.bytes, bundles: freed.bundles + 1 };
        freed.bytes >= needed.bytes && freed.bundles >= needed.bundles
    });
    expendable.truncate(last.map_or(0, |last| last + 1));
    expendable
}

fn full(scope: Scope, namespace: &str, (used, limit): (Usage, Amount), added: Amount) -> StatusError {
    let size = |bytes: u64| match bytes >> 20 {
        0 => format!("{bytes} bytes"),
        _ => format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20)),
    };
    let (owner, setting) = match scope {
        Scope::Namespace => (format!("namespace {namespace}"), format!("{} in a ResourceQuota", files::QUOTA)),
        Scope::Cluster => ("the cluster".to_owned(), "--files-max-size on the servers".to_owned()),
    };
    let [list, delete] = ["raftsman files list", "raftsman files delete"].map(|it| Command::within(it, namespace));
    let remedy = format!("free some with {list} and {delete}");
    let message = if used.bytes + added.bytes > limit.bytes {
        let (added, used, limit) = (size(added.bytes), size(used.bytes), size(limit.bytes));
        format!("no room for {added} of files: {owner} uses {used} of {limit}; {remedy}, or raise {setting}")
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

    /// Checks that `new` fits in place of `old`, and deletes expendable bundles if that helps. A partial result evicts nothing.
    pub(super) async fn make_room(
        &self,
        namespace: &Namespace,
        new: &Bundle,
        old: Option<&Bundle>,
    ) -> Result<(), StatusError> {
        let added =
            Amount { bytes: new.bytes.saturating_sub(old.map_or(0, |old| old.bytes)), bundles: old.is_none().into() };
        for scope in [Scope::Namespace, Scope::Cluster] {
            let needed = || excess(self.usage_and_limit(scope, namespace), added);
            if needed().is_some() && !new.partial {
                let _alone = self.evicting.lock().await;
                if let Some(needed) = needed() {
                    let among =
                        if scope == Scope::Cluster { namespaces(&self.handles) } else { vec![namespace.clone()] };
                    Box::pin(self.evict(&among, needed)).await?;
                }
            }
            if needed().is_some() {
                return Err(full(scope, &namespace.name, self.usage_and_limit(scope, namespace), added));
            }
        }
        Ok(())
    }

    async fn evict(&self, among: &[Namespace], needed: Amount) -> Result<(), StatusError> {
        let (mut expendable, now) = (Vec::new(), self.now());
        for namespace in among {
            let mut records = self.records(&namespace.uid, "");
            // Finding the users is expensive, and they can only protect more.
            records.retain(|record| is_expendable(record, &Uses::default(), now));
            if !records.is_empty() {
                let uses = Uses::find(&self.handles, namespace).await?;
                expendable.extend(records.into_iter().filter(|record| is_expendable(record, &uses, now)));
            }
        }
        let mut chosen = choose(expendable, needed);
        for namespace in among {
            let own = chosen.extract_if(.., |record| split_key(&record.key).0 == namespace.uid).collect();
            self.delete_records(namespace, own, false).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_go_and_only_if_that_makes_enough_room() {
        let record =
            |time| Record { key: String::new(), value: Bundle { time, bytes: 10, ..Bundle::default() }, revision: 1 };
        let chosen = |bytes, bundles| {
            Vec::from_iter(
                choose([3, 1, 2].map(record).into(), Amount { bytes, bundles }).iter().map(|it| it.value.time),
            )
        };
        assert_eq!(chosen(11, 0), [1, 2]);
        assert_eq!(chosen(0, 1), [1]);
        assert_eq!(chosen(30, 0), [1, 2, 3]);
        assert_eq!(chosen(31, 0), [0; 0]);
    }
}

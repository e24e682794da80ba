//! ResourceQuota admission. It follows the plugins of the admission chain, because it must see all writes of a Txn together.
//!
//! | File | Role |
//! |---|---|
//! | `ledger.rs` | What is used, derived from the watch cache. `status.used` only reports it, so it cannot drift |
//! | `tally.rs` | What the groups of one Txn add, under one guard for each namespace and kind (see `guards.rs`) |
//! | this file | Makes a new quota or limit range apply on every server at once |

mod ledger;
mod tally;

use std::sync::Arc;

use api::kind::Kind;
use apiserver_core::model::keys;
use apiserver_core::model::resource::Part;
use apiserver_core::storage::cache::{CachedObject, Caches};
use apiserver_core::storage::commit::{Change, Condition, PreparedGroup};
pub(crate) use ledger::Ledger;
use proto::core_v1::{LimitRange, Namespace, ResourceQuota};
pub(super) use tally::{Charge, Tally, may_be_charged};

use super::guards::GUARDS;
use super::prepare::{Prepared, put};
use super::{Ask, Effect};

fn namespace_condition(name: &str, namespace: Option<&Arc<CachedObject>>) -> Condition {
    let revision = namespace.map_or(0, |namespace| namespace.revision());
    Condition { key: keys::object(apiserver_core::model::strategy::namespaces(), "", name), revision }
}

/// Whether a conflict on this key only means that another write to the same limit or namespace was faster.
pub(super) fn is_shared(key: &str) -> bool {
    key.starts_with(GUARDS)
        || key.starts_with(&keys::guard(""))
        || apiserver_core::model::strategy::of_key(key).is_some_and(|(of, _)| of.info.kind == Namespace::INFO.kind)
}

/// Rewrites the Namespace, unchanged, in a group that changes its quotas or limit ranges. Every create compares the Namespace's
/// revision anyway, so a server with a lagging cache cannot miss a new limit, and other namespaces pay nothing for that.
///
/// A Namespace that is removed takes its guards with it.
pub(super) fn touch_namespaces(caches: &Caches, asks: &[Ask<'_>], writes: &[Prepared], group: &mut PreparedGroup) {
    for (ask, write) in asks.iter().zip(writes) {
        let (target, namespaces) = (ask.target(), apiserver_core::model::strategy::namespaces());
        if target.resource.index == namespaces.index && write.effect == Effect::Removed {
            let prefix = format!("{GUARDS}{}/", target.name);
            if !caches.side.values(&prefix).is_empty() {
                group.changes.push(Change::DeleteUnder { prefix });
            }
        }
        let is_limit = [ResourceQuota::INFO.kind, LimitRange::INFO.kind].contains(&target.resource.info.kind);
        let keeps_spec = matches!(ask, Ask::Update { part, .. } if *part != Part::Main);
        if !is_limit || keeps_spec || write.effect == Effect::Unchanged {
            continue;
        }
        let Some(namespace) = caches.kind(namespaces).get(target.namespace) else { continue };
        let condition = namespace_condition(target.namespace, Some(&namespace));
        if namespace.field("status.phase") == "Terminating"
            || group.changes.iter().any(|change| change.key() == condition.key)
        {
            continue;
        }
        let mut object = namespace.decode();
        object.metadata_mut().resource_version.clear();
        group.changes.push(put(namespaces, "", target.namespace, &object));
        if !group.conditions.contains(&condition) {
            group.conditions.push(condition);
        }
    }
}

#[cfg(test)]
mod tests {
    use apiserver_core::model::resource::resource_of;

    use super::*;

    /// Every retry writes the guard, and every creation of a Job compares it.
    #[test]
    fn retries_of_other_jobs_use_up_no_attempts_of_a_creation() {
        assert!(is_shared(&keys::guard("team")));
        assert!(!is_shared(&keys::object(resource_of::<proto::batch_v1::Job>(), "team", "x")));
    }

    /// The feed applies a revision kind by kind.
    #[test]
    fn a_reader_of_the_touched_namespace_sees_its_limits() {
        let namespaces = apiserver_core::model::strategy::namespaces().index;
        assert!(resource_of::<ResourceQuota>().index < namespaces && resource_of::<LimitRange>().index < namespaces);
    }
}

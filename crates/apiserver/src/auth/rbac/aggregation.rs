//! Aggregated ClusterRoles: their `rules` are the union of the ClusterRoles that they select.
//!
//! Every API server does this. The result depends only on the stored roles and each write is conditional, so they need no leader.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::meta::Object as _;
use api::selector::LabelSelector;
use api::status::{self, StatusError};
use proto::rbac_v1::{ClusterRole, PolicyRule};

use super::index::resource;
use crate::context::{Identity, RequestContext};
use crate::object::AnyObject;
use crate::registry::{Part, Registry, Target, WriteOptions};

/// Kubernetes' name for the owner of the `rules` field.
const FIELD_MANAGER: &str = "clusterrole-aggregation-controller";
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The aggregated roles among `roles` whose rules are out of date, each with the right rules. `roles` is sorted by name.
pub(super) fn outdated(roles: &[ClusterRole]) -> Vec<ClusterRole> {
    let selections: Vec<Option<Vec<usize>>> = roles.iter().map(|role| selection(role, roles)).collect();
    let aggregated = (0..roles.len()).filter(|index| selections[*index].is_some());
    aggregated
        .filter_map(|index| {
            let rules = union(index, roles, &selections);
            (rules != roles[index].rules).then(|| ClusterRole { rules, ..roles[index].clone() })
        })
        .collect()
}

/// The indexes of the roles that `role` selects, selector by selector; `None` if it does not aggregate.
fn selection(role: &ClusterRole, roles: &[ClusterRole]) -> Option<Vec<usize>> {
    let selectors = role.aggregation_rule.as_ref()?.cluster_role_selectors.iter();
    let selectors = selectors.filter_map(|selector| LabelSelector::from_meta(Some(selector)).ok());
    let selected =
        |selector: LabelSelector| (0..roles.len()).filter(move |index| selector.matches(&roles[*index].meta().labels));
    Some(selectors.flat_map(selected).collect())
}

/// Descends into aggregated roles instead of reading their stored rules. So a rule that was removed does not live on in roles
/// that select each other.
fn union(root: usize, roles: &[ClusterRole], selections: &[Option<Vec<usize>>]) -> Vec<PolicyRule> {
    let (mut pending, mut visited) = (vec![root], HashSet::new());
    let (mut rules, mut seen) = (Vec::new(), HashSet::new());
    while let Some(index) = pending.pop() {
        if !visited.insert(index) {
            continue;
        }
        match &selections[index] {
            Some(selected) => pending.extend(selected.iter().rev()),
            None => rules.extend(roles[index].rules.iter().filter(|rule| seen.insert(*rule)).cloned()),
        }
    }
    rules
}

/// Reconciles whenever a ClusterRole changes.
pub(super) async fn run(registry: Arc<Registry>) {
    let mut changes = registry.caches.kind(resource::<ClusterRole>()).subscribe();
    loop {
        changes.mark_unchanged();
        let begun = Instant::now();
        match reconcile(&registry).await {
            // A pass decodes every ClusterRole, so a burst of changes must not run one after the other.
            Ok(()) => tokio::time::sleep((begun.elapsed() * 4).min(RETRY_PAUSE)).await,
            Err(error) => {
                tracing::warn!(%error, "cannot update an aggregated ClusterRole; retrying");
                tokio::time::timeout(RETRY_PAUSE, changes.changed()).await.ok();
                continue;
            }
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

async fn reconcile(registry: &Registry) -> Result<(), StatusError> {
    if plan(registry).await?.is_empty() {
        return Ok(());
    }
    // A lagging cache would bring back rules that another server has just removed.
    registry.caches.consistent().await?;
    let ctx = RequestContext::new(Arc::new(Identity::internal()), registry.now());
    let options = WriteOptions { field_manager: FIELD_MANAGER.to_owned(), ..WriteOptions::default() };
    let mut result = Ok(());
    for role in plan(registry).await? {
        let target = Target { resource: resource::<ClusterRole>(), namespace: "", name: role.name() };
        let permit = registry.permit(&ctx, "update", target, "")?;
        let modify = |_: &AnyObject| -> Result<AnyObject, StatusError> { Ok(Box::new(role.clone())) };
        match registry.update(&ctx, permit, Part::Main, Box::new(modify), &options).await {
            // The change that came first starts another pass.
            Err(error) if !error.is_conflict() && !error.is_not_found() => result = Err(error),
            _ => {}
        }
    }
    result
}

async fn plan(registry: &Registry) -> Result<Vec<ClusterRole>, StatusError> {
    let stored = registry.caches.kind(resource::<ClusterRole>()).view("", 0).objects;
    let plan = move || outdated(&stored.iter().filter_map(|role| role.decode().downcast()).collect::<Vec<_>>());
    tokio::task::spawn_blocking(plan).await.map_err(status::internal_error)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A role with the label `is: NAME` and a rule for each of `verbs`, which selects the roles named in `selects`.
    fn role(name: &str, verbs: &[&str], selects: &[&str]) -> ClusterRole {
        let rules: Vec<_> = verbs.iter().map(|verb| json!({"verbs": [verb]})).collect();
        let selectors: Vec<_> = selects.iter().map(|name| json!({"matchLabels": {"is": name}})).collect();
        let aggregation = (!selects.is_empty()).then(|| json!({"clusterRoleSelectors": selectors}));
        let metadata = json!({"name": name, "labels": {"is": name}});
        let role = json!({"metadata": metadata, "rules": rules, "aggregationRule": aggregation});
        proto::json::decode(role.to_string().as_bytes()).unwrap().value
    }

    #[test]
    fn roles_that_select_each_other_keep_no_removed_rule() {
        let roles = [
            role("a", &["removed"], &["b", "c"]),
            role("b", &["removed"], &["a", "b", "d"]),
            role("c", &["get", "list"], &[]),
            role("d", &["watch", "get"], &[]),
        ];
        let expected =
            [role("a", &["watch", "get", "list"], &["b", "c"]), role("b", &["get", "list", "watch"], &["a", "b", "d"])];
        assert_eq!(outdated(&roles), expected);
        assert_eq!(outdated(&[&expected, &roles[2..]].concat()), []);
    }
}

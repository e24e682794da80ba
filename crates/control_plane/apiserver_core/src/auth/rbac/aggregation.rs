//! Aggregated ClusterRoles: their `rules` are the union of the ClusterRoles that they select.

use std::collections::HashSet;

use api::meta::Object as _;
use api::selector::LabelSelector;
use proto::rbac_v1::{ClusterRole, PolicyRule};

/// The aggregated roles among `roles` whose rules are out of date, each with the right rules. `roles` is sorted by name.
pub fn outdated(roles: &[ClusterRole]) -> Vec<ClusterRole> {
    let selections: Vec<Option<Vec<usize>>> = roles.iter().map(|role| selection(role, roles)).collect();
    let aggregated = (0..roles.len()).filter(|index| selections[*index].is_some());
    aggregated
        .filter_map(|index| {
            let rules = union(index, roles, &selections);
            (rules != roles[index].rules).then(|| ClusterRole { rules, ..roles[index].clone() })
        })
        .collect()
}

/// The rules of `roles[index]`.
pub fn rules(index: usize, roles: &[ClusterRole]) -> Vec<PolicyRule> {
    union(index, roles, &roles.iter().map(|role| selection(role, roles)).collect::<Vec<_>>())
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

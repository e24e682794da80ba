//! Roles and ClusterRoles.

use proto::meta_v1::ObjectMeta;
use proto::rbac_v1::{AggregationRule, ClusterRole, ClusterRoleList, PolicyRule, Role, RoleList};
use serde_json::{Value, json};

use super::GROUP;
use crate::columns::{Column, NAME, column, name};
use crate::field::{Error, Errors, Omitted, Path};
use crate::kind::{Kind, KindInfo};
use crate::meta::Object;
use crate::selector::LabelSelector;
use crate::time::{self, Instant};
use crate::validate::Name;
use crate::validate::meta::label_selector;

const COLUMNS: &[Column] = &[NAME, column("Created At", "date", "When the object was created.")];

impl Kind for Role {
    const INFO: &'static KindInfo = &KindInfo {
        group: GROUP,
        kind: "Role",
        resource: "roles",
        columns: COLUMNS,
        create_on_update: true,
        ..KindInfo::CORE
    };
    type List = RoleList;
    const NAMES: Name = Name::PathSegment;

    fn validate(&self, _old: Option<&Self>, errors: &mut Errors) {
        validate_rules(&self.rules, true, errors);
    }

    fn cells(&self, _now: Instant) -> Vec<Value> {
        cells(self.meta())
    }
}

impl Kind for ClusterRole {
    const INFO: &'static KindInfo = &KindInfo {
        group: GROUP,
        kind: "ClusterRole",
        resource: "clusterroles",
        namespaced: false,
        columns: COLUMNS,
        create_on_update: true,
        ..KindInfo::CORE
    };
    type List = ClusterRoleList;
    const NAMES: Name = Name::PathSegment;

    fn validate(&self, _old: Option<&Self>, errors: &mut Errors) {
        validate_rules(&self.rules, false, errors);
        if let Some(aggregation) = &self.aggregation_rule {
            validate_aggregation(aggregation, errors);
        }
    }

    fn cells(&self, _now: Instant) -> Vec<Value> {
        cells(self.meta())
    }
}

fn cells(meta: &ObjectMeta) -> Vec<Value> {
    vec![name(meta), json!(time::opt(&meta.creation_timestamp).map(time::rfc3339).unwrap_or_default())]
}

fn validate_rules(rules: &[PolicyRule], namespaced: bool, errors: &mut Errors) {
    let at = Path::new("rules");
    for (index, rule) in rules.iter().enumerate() {
        validate_rule(rule, namespaced, &at.index(index), errors);
    }
}

fn validate_rule(rule: &PolicyRule, namespaced: bool, at: &Path<'_>, errors: &mut Errors) {
    if rule.verbs.is_empty() {
        errors.push(Error::required(&at.child("verbs"), "verbs must contain at least one value"));
    }
    if !rule.non_resource_urls.is_empty() {
        let invalid = |detail: &str| Error::invalid(&at.child("nonResourceURLs"), &rule.non_resource_urls, detail);
        if namespaced {
            errors.push(invalid("namespaced rules cannot apply to non-resource URLs"));
        }
        if !(rule.api_groups.is_empty() && rule.resources.is_empty() && rule.resource_names.is_empty()) {
            errors.push(invalid("rules cannot apply to both regular resources and non-resource URLs"));
        }
        return;
    }
    if rule.api_groups.is_empty() {
        errors.push(Error::required(&at.child("apiGroups"), "resource rules must supply at least one api group"));
    }
    if rule.resources.is_empty() {
        errors.push(Error::required(&at.child("resources"), "resource rules must supply at least one resource"));
    }
}

fn validate_aggregation(aggregation: &AggregationRule, errors: &mut Errors) {
    let selectors = Path::new("aggregationRule.clusterRoleSelectors");
    if aggregation.cluster_role_selectors.is_empty() {
        let detail = "at least one clusterRoleSelector required if aggregationRule is non-nil";
        errors.push(Error::required(&selectors, detail));
    }
    for (index, selector) in aggregation.cluster_role_selectors.iter().enumerate() {
        let at = selectors.index(index);
        label_selector(selector, &at, errors);
        if LabelSelector::from_meta(Some(selector)).is_err() {
            errors.push(Error::invalid(&at, Omitted, "invalid label selector."));
        }
    }
}

//! Which objects a ResourceQuota applies to.

use proto::core_v1::{PersistentVolumeClaim, PodAffinityTerm, PodSpec, ResourceQuotaSpec};

use crate::resources::{QosClass, qos_class_of};

pub(crate) const TERMINATING: &str = "Terminating";
pub(crate) const NOT_TERMINATING: &str = "NotTerminating";
pub(crate) const BEST_EFFORT: &str = "BestEffort";
pub(crate) const NOT_BEST_EFFORT: &str = "NotBestEffort";
pub(crate) const PRIORITY_CLASS: &str = "PriorityClass";
pub(crate) const CROSS_NAMESPACE: &str = "CrossNamespacePodAffinity";
pub(crate) const ATTRIBUTES_CLASS: &str = "VolumeAttributesClass";

/// All that scopes look at in an object. Objects with equal traits are in the same scopes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Traits {
    Pod {
        has_deadline: bool,
        is_best_effort: bool,
        has_cross_namespace_affinity: bool,
        /// The class that the Pod names, and the one that applies. They differ if the former does not exist. The Pod is in the
        /// scopes of both, so a made-up name is no way out of a quota. Empty for none.
        classes: [String; 2],
    },
    Claim {
        attributes_class: String,
    },
    /// The object is in no scope.
    Other,
}

impl Traits {
    pub fn of_pod(spec: &PodSpec) -> Traits {
        let resolved = spec.resolved_priority_class.as_ref().map(|class| class.name.clone());
        Traits::Pod {
            has_deadline: spec.active_deadline_seconds.is_some(),
            is_best_effort: qos_class_of(spec) == QosClass::BestEffort,
            has_cross_namespace_affinity: has_cross_namespace_affinity(spec),
            classes: [spec.priority_class_name.clone(), resolved.unwrap_or_default()],
        }
    }

    pub fn of_claim(claim: &PersistentVolumeClaim) -> Traits {
        let class = claim.spec.as_ref().and_then(|spec| spec.volume_attributes_class_name.clone());
        Traits::Claim { attributes_class: class.unwrap_or_default() }
    }

    /// Whether the object is in every scope of the quota.
    pub fn are_in(&self, quota: &ResourceQuotaSpec) -> bool {
        let mut selected = quota.scope_selector.iter().flat_map(|selector| &selector.match_expressions);
        quota.scopes.iter().all(|scope| self.matches(scope, "Exists", &[]))
            && selected.all(|rule| self.matches(&rule.scope_name, &rule.operator, &rule.values))
    }

    fn matches(&self, scope: &str, operator: &str, values: &[String]) -> bool {
        let selects = |class: &String| match operator {
            "In" => !class.is_empty() && values.contains(class),
            "NotIn" => class.is_empty() || !values.contains(class),
            "DoesNotExist" => class.is_empty(),
            _ => !class.is_empty(),
        };
        match (self, scope) {
            (Traits::Pod { has_deadline, .. }, TERMINATING) => *has_deadline,
            (Traits::Pod { has_deadline, .. }, NOT_TERMINATING) => !has_deadline,
            (Traits::Pod { is_best_effort, .. }, BEST_EFFORT) => *is_best_effort,
            (Traits::Pod { is_best_effort, .. }, NOT_BEST_EFFORT) => !is_best_effort,
            (Traits::Pod { has_cross_namespace_affinity, .. }, CROSS_NAMESPACE) => *has_cross_namespace_affinity,
            (Traits::Pod { classes, .. }, PRIORITY_CLASS) => classes.iter().any(selects),
            (Traits::Claim { attributes_class }, ATTRIBUTES_CLASS) => selects(attributes_class),
            _ => false,
        }
    }
}

fn has_cross_namespace_affinity(spec: &PodSpec) -> bool {
    let Some(affinity) = &spec.affinity else { return false };
    let near = affinity.pod_affinity.iter().map(|rules| {
        (
            &rules.required_during_scheduling_ignored_during_execution,
            &rules.preferred_during_scheduling_ignored_during_execution,
        )
    });
    let far = affinity.pod_anti_affinity.iter().map(|rules| {
        (
            &rules.required_during_scheduling_ignored_during_execution,
            &rules.preferred_during_scheduling_ignored_during_execution,
        )
    });
    let crosses = |term: &PodAffinityTerm| !term.namespaces.is_empty() || term.namespace_selector.is_some();
    near.chain(far).any(|(required, preferred)| {
        required.iter().chain(preferred.iter().filter_map(|weighted| weighted.pod_affinity_term.as_ref())).any(crosses)
    })
}

//! The objects that decide how the API server admits a new Pod, so that controllers can predict it.

use std::borrow::Cow;
use std::sync::Arc;

use api::kind::Kind;
use api::limit_range;
use api::meta::Object;
use api::pod_security::{Level, Policy};
use api::priority::{self, Classes};
use api::proto::core_v1::{LimitRange, Namespace, PodSpec, ResourceQuota};
use api::proto::scheduling_v1::PriorityClass;
use client::informer::{Builder, Informer};

/// Index: the policies that apply in this namespace.
const APPLYING_IN: &str = "applying in";

pub struct Policies {
    pub limit_ranges: Informer<LimitRange>,
    pub quotas: Informer<ResourceQuota>,
    pub priority_classes: Informer<PriorityClass>,
    pub namespaces: Informer<Namespace>,
}

/// The informer of a namespaced policy.
pub fn namespaced<K: Kind>() -> Builder<K, K> {
    Builder::<K, K>::whole().index(APPLYING_IN, |policy| vec![Object::namespace(policy).to_owned()])
}

impl Policies {
    /// In the order of their names.
    pub fn limit_ranges(&self, namespace: &str) -> Vec<Arc<LimitRange>> {
        self.limit_ranges.by_index(APPLYING_IN, namespace)
    }

    /// In the order of their names.
    pub fn quotas(&self, namespace: &str) -> Vec<Arc<ResourceQuota>> {
        self.quotas.by_index(APPLYING_IN, namespace)
    }

    /// Whether a limit range or a quota would reject so many Pods of this template even in an empty namespace.
    pub fn never_allow(&self, namespace: &str, template: &PodSpec, pods: usize) -> bool {
        let Cow::Owned(spec) = self.admitted_spec(namespace, template) else { return false };
        limit_range::check_pod(&self.limit_ranges(namespace), &spec).is_err()
            || api::quota::never_fit(&self.quotas(namespace), &spec, pods).is_some()
    }

    /// The spec with the resources and the priority that a new Pod would get. A namespace with neither limit ranges nor quotas
    /// gets the template back.
    pub fn admitted_spec<'a>(&self, namespace: &str, template: &'a PodSpec) -> Cow<'a, PodSpec> {
        if self.limit_ranges(namespace).is_empty() && self.quotas(namespace).is_empty() {
            return Cow::Borrowed(template);
        }
        let mut spec = template.clone();
        self.apply(namespace, &mut spec);
        Cow::Owned(spec)
    }

    /// Sets the resources and the priority that a new Pod would get.
    pub fn apply(&self, namespace: &str, spec: &mut PodSpec) {
        limit_range::apply(&self.limit_ranges(namespace), spec);
        let classes = self.priority_classes.list();
        let classes = || classes.iter().map(|class| &**class);
        let is_privileged =
            |found: Arc<Namespace>| Policy::of(&found.meta().labels).0.enforce.level == Level::Privileged;
        let classes = Classes {
            named: classes().find(|class| class.name() == spec.priority_class_name),
            default: priority::global_default(classes()),
            allows_system: self.namespaces.get("", namespace).is_some_and(is_privileged),
        };
        priority::resolve(spec, classes).apply(spec);
    }
}

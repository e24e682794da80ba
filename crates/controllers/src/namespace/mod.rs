//! Namespaces: what each must have, and how one ends.
//!
//! ```text
//!  Active       ServiceAccount `default` and ConfigMap `kube-root-ca.crt` are made where they are absent
//!  Terminating  everything in it is deleted, part by part; when nothing is left, the finalizer `kubernetes` comes off its
//!               spec, which ends it
//! ```

use std::sync::Arc;

use api::kind::Kind;
use api::meta::Object;
use api::proto::core_v1::{ConfigMap, Namespace, Pod, ServiceAccount};
use api::proto::meta_v1::ObjectMeta;
use api::proto::networking_v1::NetworkPolicy;
use chrono::{DateTime, Utc};
use client::WorkQueue;

use crate::cache::informers::{Informers, NAMESPACE};
use crate::cache::object_view::ObjectView;
use crate::runtime::driver::Controller;
use crate::runtime::footing::Footing;
use crate::runtime::plan::{Plan, Write};
use crate::runtime::rejected::Rejected;

const SERVICE_ACCOUNT: &str = "default";
const ROOT_CA: &str = "kube-root-ca.crt";
/// The finalizer in a namespace's spec that stands for its content.
const CONTENT: &str = "kubernetes";
/// Objects that go in one group.
const DELETES_MAX: usize = 80;

pub struct Namespaces {
    informers: Arc<Informers>,
    root_ca: String,
}

impl Namespaces {
    /// A namespace is looked at when it changes, and when something in it goes.
    pub fn start(informers: &Arc<Informers>, queue: WorkQueue, root_ca: String) -> Self {
        for (_, informer) in &informers.all {
            let queue = queue.clone();
            informer.follow(Box::new(move |old, new| {
                if let (Some(gone), None) = (old, new) {
                    queue.add(&*gone.namespace);
                }
            }));
        }
        informers.namespaces.on_change(move |delta| queue.add(&*delta.key));
        Self { informers: Arc::clone(informers), root_ca }
    }
}

impl Controller for Namespaces {
    fn plan(&self, key: &str, _now: DateTime<Utc>, rejected: &Rejected) -> Plan {
        let Some(namespace) = self.informers.namespaces.get("", key) else { return Plan::nothing("it is gone") };
        if namespace.is_deleting() {
            // Objects that are terminating must not fill the batch. If nothing can be deleted, any object holds the namespace.
            // Policies go last, or Pods would lose their isolation during their grace period.
            let has_pods = !self.informers.views_where(NAMESPACE, key, 1, |object| object.kind == Pod::INFO).is_empty();
            let is_needed = |object: &ObjectView| has_pods && object.kind == NetworkPolicy::INFO;
            let deletable = |object: &ObjectView| is_deletable(object, rejected) && !is_needed(object);
            let mut content = self.informers.views_where(NAMESPACE, key, DELETES_MAX, deletable);
            if content.is_empty() {
                content = self.informers.views_where(NAMESPACE, key, 1, |object| !is_needed(object));
                if content.is_empty() && has_pods {
                    return Plan {
                        requeue_after: Some(std::time::Duration::ZERO),
                        ..Plan::nothing("its last Pod has gone")
                    };
                }
            }
            return empty(&namespace, &content, rejected);
        }
        let has = Has {
            service_account: self.informers.view(ServiceAccount::INFO.resource, key, SERVICE_ACCOUNT).is_some(),
            root_ca: self.informers.view(ConfigMap::INFO.resource, key, ROOT_CA).is_some(),
        };
        let mut plan = furnish(key, has, &self.root_ca);
        plan.writes.retain(|write| rejected.allows_create(write.kind()));
        plan
    }

    /// It ends when nothing is left in it. Since its deletion the store lets nothing more into it, but all that came before
    /// must be known here.
    fn footing(&self, key: &str) -> Option<Footing> {
        let namespace = self.informers.namespaces.get("", key).filter(|namespace| namespace.is_deleting())?;
        Some(Footing::on_absence(namespace.resource_version()))
    }
}

/// Which of the objects that every namespace must have are there.
#[derive(Debug, Clone, Copy)]
pub struct Has {
    pub service_account: bool,
    pub root_ca: bool,
}

/// Makes what is absent. Each create fails where somebody was faster, and then there is nothing to do.
pub fn furnish(namespace: &str, has: Has, root_ca: &str) -> Plan {
    let metadata =
        |name: &str| Some(ObjectMeta { namespace: namespace.to_owned(), name: name.to_owned(), ..Default::default() });
    let mut plan = Plan::nothing("its default objects exist");
    if !has.service_account {
        let account = ServiceAccount { metadata: metadata(SERVICE_ACCOUNT), ..Default::default() };
        plan.writes.push(Write::create(account));
    }
    if !has.root_ca && !root_ca.is_empty() {
        let mut config = ConfigMap { metadata: metadata(ROOT_CA), ..Default::default() };
        config.data.insert("ca.crt".to_owned(), root_ca.to_owned());
        // As the API server makes it with a new namespace.
        let about = "Contains a CA bundle that can be used to verify the API server.";
        let annotations = &mut config.metadata.get_or_insert_default().annotations;
        annotations.insert("raftsman.io/description".to_owned(), about.to_owned());
        plan.writes.push(Write::create(config));
    }
    if !plan.writes.is_empty() {
        "creating its default objects".clone_into(&mut plan.why);
    }
    plan
}

/// Deletes what is left in a namespace that ends; when nothing is, takes its finalizer off.
pub fn empty(namespace: &Namespace, content: &[ObjectView], rejected: &Rejected) -> Plan {
    if content.is_empty() {
        let mut finalized = namespace.clone();
        finalized.spec.get_or_insert_default().finalizers.retain(|finalizer| finalizer != CONTENT);
        return Plan { writes: vec![Write::update(finalized)], ..Plan::nothing("it is empty") };
    }
    let standing: Vec<&ObjectView> = content.iter().filter(|object| is_deletable(object, rejected)).collect();
    if standing.is_empty() {
        return Plan::nothing("waiting for its remaining objects to be deleted");
    }
    let writes = standing.iter().take(DELETES_MAX).map(|object| object.delete_with("Background")).collect();
    Plan { writes, requeue_after: Some(std::time::Duration::ZERO), ..Plan::nothing("deleting its contents") }
}

fn is_deletable(object: &ObjectView, rejected: &Rejected) -> bool {
    object.deletion.is_none() && rejected.allows(object)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(name: &str, deleting: bool) -> ObjectView {
        let metadata = ObjectMeta { namespace: "n".into(), name: name.into(), ..Default::default() };
        let deletion = deleting.then(DateTime::<Utc>::default);
        ObjectView { deletion, ..ObjectView::new(ConfigMap::INFO, &metadata) }
    }

    fn kinds(plan: &Plan) -> Vec<&'static str> {
        plan.writes.iter().map(|write| write.kind().kind).collect()
    }

    #[test]
    fn a_new_namespace_is_furnished_once() {
        let nothing = Has { service_account: false, root_ca: false };
        assert_eq!(kinds(&furnish("n", nothing, "PEM")), ["ServiceAccount", "ConfigMap"]);
        assert!(furnish("n", Has { service_account: true, root_ca: true }, "PEM").writes.is_empty());
    }

    #[test]
    fn a_namespace_ends_when_nothing_is_left() {
        let namespace = Namespace::default();
        let content: Vec<ObjectView> = (0..100).map(|index| object(&index.to_string(), index == 0)).collect();
        let first = empty(&namespace, &content, &Rejected::default());
        assert_eq!((first.writes.len(), first.requeue_after), (80, Some(std::time::Duration::ZERO)));
        assert!(empty(&namespace, &[object("going", true)], &Rejected::default()).writes.is_empty());
        assert_eq!(kinds(&empty(&namespace, &[], &Rejected::default())), ["Namespace"]);
    }

    #[test]
    fn rejected_deletes_block_the_namespace_but_not_its_other_objects() {
        let content: Vec<ObjectView> = (0..100).map(|index| object(&index.to_string(), false)).collect();
        let target = |object: &ObjectView| crate::runtime::rejected::Target::object(object.kind, "n", &object.name);
        let rejected: Rejected = content[..90].iter().map(target).collect();
        assert_eq!(empty(&Namespace::default(), &content, &rejected).writes.len(), 10);
        assert!(empty(&Namespace::default(), &content[..90], &rejected).writes.is_empty());
    }
}

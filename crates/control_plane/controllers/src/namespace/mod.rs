//! Namespaces: what each must have, and how one ends.
//!
//! ```text
//!  Active       ServiceAccount `default` and ConfigMap `kube-root-ca.crt` are made where they are absent
//!  Terminating  its CronJobs, Jobs and Pods are deleted, and the rest once the Pods are gone; when nothing is left, the
//!               finalizer `kubernetes` comes off its spec, which ends it
//! ```

mod remaining;

use std::sync::Arc;

use api::kind::Kind;
use api::meta::Object;
use api::proto::batch_v1::{CronJob, Job};
use api::proto::core_v1::{ConfigMap, Namespace, Pod, ServiceAccount};
use api::proto::meta_v1::ObjectMeta;
use chrono::{DateTime, Utc};
use client::WorkQueue;

use self::remaining::Remaining;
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
    /// A namespace is looked at when it changes, and when something in it goes or comes closer to that.
    pub fn start(informers: &Arc<Informers>, queue: WorkQueue, root_ca: String) -> Self {
        for (_, informer) in &informers.all {
            let queue = queue.clone();
            informer.follow(Box::new(move |old, new| {
                let is_released =
                    |old: &ObjectView, new: &ObjectView| new.deletion.is_some() && new.finalizers != old.finalizers;
                if let Some(old) = old.filter(|old| new.is_none_or(|new| is_released(old, new))) {
                    queue.add(&*old.namespace);
                }
            }));
        }
        informers.namespaces.on_change(move |delta| queue.add(&*delta.key));
        Self { informers: Arc::clone(informers), root_ca }
    }
}

impl Controller for Namespaces {
    fn plan(&self, key: &str, now: DateTime<Utc>, rejected: &Rejected) -> Plan {
        let Some(namespace) = self.informers.namespaces.get("", key) else { return Plan::nothing("it is gone") };
        if namespace.is_deleting() {
            let mut content = Content::default();
            for (_, informer) in &self.informers.all {
                informer.visit(NAMESPACE, key, &mut |object| content.add(object, rejected));
            }
            return empty(&namespace, content, now);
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

/// The objects of a terminating namespace.
#[derive(Default)]
struct Content {
    /// The next deletes of Jobs and CronJobs, of Pods, and of other objects.
    jobs: Vec<Write>,
    pods: Vec<Write>,
    others: Vec<Write>,
    remaining: Remaining,
}

impl Content {
    fn add(&mut self, object: &ObjectView, rejected: &Rejected) {
        let is_rejected = !rejected.allows(object);
        self.remaining.add(object, is_rejected);
        let deletes = match object.kind.resource {
            resource if resource == Pod::INFO.resource => &mut self.pods,
            resource if [Job::INFO.resource, CronJob::INFO.resource].contains(&resource) => &mut self.jobs,
            _ => &mut self.others,
        };
        if object.deletion.is_none() && !is_rejected && deletes.len() < DELETES_MAX {
            deletes.push(object.delete_with("Background"));
        }
    }
}

/// Deletes what is left in a namespace that ends; when nothing is, takes its finalizer off.
fn empty(namespace: &Namespace, content: Content, now: DateTime<Utc>) -> Plan {
    let Content { jobs, pods, mut others, remaining } = content;
    // Pods keep their policies, Secrets and permissions during their grace period.
    if remaining.has(Pod::INFO) {
        others.clear();
    }
    // Jobs go before their Pods, or they would fail and alert.
    let writes: Vec<Write> = jobs.into_iter().chain(pods).chain(others).take(DELETES_MAX).collect();
    if !writes.is_empty() {
        return Plan {
            writes,
            requeue_after: Some(std::time::Duration::ZERO),
            ..Plan::nothing("deleting its contents")
        };
    }
    let mut updated = namespace.clone();
    let finalizers = &mut updated.spec.get_or_insert_default().finalizers;
    if remaining.is_empty() && finalizers.iter().any(|finalizer| finalizer == CONTENT) {
        finalizers.retain(|finalizer| finalizer != CONTENT);
        return Plan { writes: vec![Write::update(updated)], ..Plan::nothing("it is empty") };
    }
    remaining.report(&mut updated.status.get_or_insert_default().conditions, now);
    let writes = if updated.status == namespace.status { Vec::new() } else { vec![Write::update_status(updated)] };
    Plan { writes, deferrable: true, ..Plan::nothing("waiting for its remaining objects to be deleted") }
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

    fn plan(objects: &[ObjectView], rejected: &Rejected) -> Plan {
        let (mut namespace, mut content) = (Namespace::default(), Content::default());
        namespace.prepare_create();
        for object in objects {
            content.add(object, rejected);
        }
        empty(&namespace, content, DateTime::default())
    }

    #[test]
    fn a_namespace_ends_when_nothing_is_left() {
        let content: Vec<ObjectView> = (0..100).map(|index| object(&index.to_string(), index == 0)).collect();
        let first = plan(&content, &Rejected::default());
        assert_eq!((first.writes.len(), first.requeue_after), (80, Some(std::time::Duration::ZERO)));
        assert!(plan(&[object("going", true)], &Rejected::default()).why.starts_with("waiting"));
        let last = plan(&[], &Rejected::default());
        assert_eq!((kinds(&last), last.why.as_str()), (vec!["Namespace"], "it is empty"));
    }

    #[test]
    fn jobs_go_before_pods_and_other_objects_outlast_both() {
        let of = |kind, deleting| ObjectView { kind, ..object("a", deleting) };
        let next = |objects: &[ObjectView]| kinds(&plan(objects, &Rejected::default()));
        assert_eq!(next(&[object("a", false), of(Pod::INFO, false), of(Job::INFO, false)]), ["Job", "Pod"]);
        assert_eq!(next(&[object("a", false), of(Pod::INFO, true)]), ["Namespace"]);
        assert_eq!(next(&[object("a", false), of(Job::INFO, true)]), ["ConfigMap"]);
    }

    #[test]
    fn rejected_deletes_block_the_namespace_but_not_its_other_objects() {
        let content: Vec<ObjectView> = (0..100).map(|index| object(&index.to_string(), false)).collect();
        let target = |object: &ObjectView| crate::runtime::rejected::Target::object(object.kind, "n", &object.name);
        let rejected: Rejected = content[..90].iter().map(target).collect();
        assert_eq!(plan(&content, &rejected).writes.len(), 10);
        assert!(plan(&content[..90], &rejected).why.starts_with("waiting"));
    }
}

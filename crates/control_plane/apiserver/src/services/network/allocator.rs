//! Gives each node that declares the feature `PodNetwork` its `spec.podCIDR`.
//!
//! It runs in every API server, without a leader. Each change to the reservations also writes one guard key, on the condition
//! that nobody else has, so two servers cannot reserve the same addresses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::network::{self, SETTINGS_KEY};
use api::status::{self, StatusError};
use apiserver_core::model::keys;
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::{Resource, Target};
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::cache::{CachedObject, Since};
use apiserver_core::storage::network::settings;
use apiserver_core::storage::records::{self, Transaction};
use ipnet::Ipv4Net;
use proto::core_v1::Node;
use serde::{Deserialize, Serialize};

use super::subnets::{self, Plan, Reservation};
use crate::registry::Registry;

/// The prefix of the reservations, each under its node's name.
const SUBNETS: &str = "/registry/raftsman.io/network/subnets/";
const GUARD: &str = "/registry/raftsman.io/network/guard";
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct Stored {
    #[serde(rename = "podCIDR")]
    pod_cidr: Ipv4Net,
}

/// What the allocator needs of all Nodes. Most updates of a Node change none of it.
#[derive(Default)]
struct Nodes {
    /// The revision and the cache's epoch of the facts.
    position: Option<(i64, u64)>,
    facts: BTreeMap<String, subnets::Node>,
}

impl Nodes {
    /// Returns whether a fact may have changed.
    fn refresh(&mut self, registry: &Registry) -> bool {
        let cache = registry.caches.kind(nodes(registry));
        let epoch = cache.epoch();
        let Some(Since::Batches(batches)) = self.position.map(|(revision, epoch)| cache.since(revision, epoch)) else {
            let view = cache.view("", 0);
            self.facts = view.objects.iter().filter_map(|node| facts(node)).collect();
            self.position = Some((view.revision, epoch));
            return true;
        };
        let mut changed = false;
        for batch in batches {
            self.position = Some((batch.revision, epoch));
            for step in &batch.changes {
                changed |= match step.after.as_deref().and_then(facts) {
                    Some((name, facts)) => self.facts.insert(name, facts.clone()) != Some(facts),
                    None => step.before.as_ref().is_some_and(|node| self.facts.remove(node.name()).is_some()),
                };
            }
        }
        changed
    }
}

fn facts(object: &CachedObject) -> Option<(String, subnets::Node)> {
    let node = object.decode().downcast::<Node>()?;
    let (needs_subnet, pod_cidr) = (network::has_pod_network(&node), network::pod_cidr(&node));
    Some((object.name().to_owned(), subnets::Node { uid: object.uid(), needs_subnet, pod_cidr }))
}

fn nodes(registry: &Registry) -> &'static Resource {
    registry.resource("", "v1", "nodes").expect("the core kinds are served")
}

/// Runs until the task is aborted.
pub(crate) async fn run(registry: Arc<Registry>) {
    let caches = &registry.caches;
    let mut reconciler = Reconciler::new("allocate Pod subnets to nodes", RETRY_PAUSE)
        .on_change(caches.kind(nodes(&registry)).subscribe())
        .on_change(caches.side.subscribe());
    let (mut known, mut seen) = (Nodes::default(), None);
    loop {
        let pass = async {
            let records = Some([GUARD, SETTINGS_KEY].map(|key| caches.side.revision(key)));
            let is_due = known.refresh(&registry) || seen != records;
            seen = records;
            let is_needed = is_due && known.facts.values().any(|node| node.needs_subnet);
            if is_needed { reconcile(&registry, &known.facts).await } else { Ok(()) }
        };
        if !reconciler.pass(pass).await {
            seen = None;
        }
    }
}

async fn reconcile(registry: &Registry, known: &BTreeMap<String, subnets::Node>) -> Result<(), StatusError> {
    let caches = &registry.caches;
    // The reservations must be at least as new as the Nodes, and as the revisions that the transaction requires.
    let required = [GUARD, SETTINGS_KEY].map(|key| (key, caches.side.revision(key)));
    caches.consistent().await?;
    let reservations = records::list::<Stored>(caches, SUBNETS).into_iter().map(|record| {
        (
            record.key[SUBNETS.len()..].to_owned(),
            Reservation { subnet: record.value.pod_cidr, revision: record.revision },
        )
    });
    let (settings, reservations) = (settings(caches), reservations.collect());
    let Plan { reserve, release, assign: assignments, starved } = subnets::decide(&settings, known, &reservations);
    if let Some(node) = starved.first() {
        let (range, nodes) = (settings.pod_cidr, starved.len());
        tracing::warn!(%range, node, nodes, "the Pod range has no free subnet; delete unused nodes or widen --pod-cidr");
    }
    if !reserve.is_empty() || !release.is_empty() {
        let mut transaction = Transaction::default().put(GUARD, &());
        for (key, revision) in required {
            transaction = transaction.require(key, revision);
        }
        for (name, pod_cidr) in reserve {
            transaction = transaction.put(&format!("{SUBNETS}{name}"), &Stored { pod_cidr });
        }
        for name in release {
            transaction = transaction.require(&keys::object(nodes(registry), "", name), 0);
            transaction = transaction.delete(&format!("{SUBNETS}{name}"));
        }
        // Whether this write or a conflicting one wins, the change starts the next pass.
        registry.records().commit(transaction).await?;
    }
    let writes = assignments.into_iter().map(|(name, subnet)| assign(registry, name, &known[name].uid, subnet));
    let outcomes = futures::future::join_all(writes).await;
    outcomes.into_iter().filter_map(Result::err).find(|error| !error.is_not_found()).map_or(Ok(()), Err)
}

/// Only to the Node with this UID: the reservation of a deleted one may have been released.
async fn assign(registry: &Registry, name: &str, uid: &str, subnet: Ipv4Net) -> Result<(), StatusError> {
    let target = Target { resource: nodes(registry), namespace: "", name };
    let uid = uid.to_owned();
    let modify = Box::new(move |old: &AnyObject| -> Result<AnyObject, StatusError> {
        let node = old.downcast_ref::<Node>().filter(|_| old.metadata().uid == uid);
        let mut node = node.ok_or_else(|| status::not_found(old.kind(), &old.metadata().name))?.clone();
        let spec = node.spec.get_or_insert_default();
        (spec.pod_cidr, spec.pod_cidrs) = (subnet.to_string(), vec![subnet.to_string()]);
        Ok(Box::new(node))
    });
    registry.modify(target, modify).await.map(drop)
}

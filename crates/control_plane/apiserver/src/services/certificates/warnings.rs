//! Events about certificates that are close to their expiry, and removal of the records of deleted Nodes.

use std::time::Duration;

use api::status::StatusError;
use api::time::{self, Instant};
use apiserver_core::model::resource::Target;
use apiserver_core::model::resource::resource_of;
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::records::Transaction;
use proto::core_v1::{Event, EventSource, ObjectReference};
use proto::meta_v1::ObjectMeta;

use super::Manager;
use super::list::{self, Entry};
use super::overview::{self, NodeState};
use super::records::NODES;

const INTERVAL: Duration = Duration::from_secs(5);
/// Events and deletions of one round.
const WRITES_MAX: usize = 100;
/// Events about cluster-scoped objects go here.
const NAMESPACE: &str = "default";

pub(super) async fn run(manager: &Manager) {
    let mut reconciler = Reconciler::periodic("report expiring certificates", INTERVAL).quiet();
    reconciler.next_due().await;
    loop {
        reconciler.pass(round(manager)).await;
    }
}

async fn round(manager: &Manager) -> Result<(), StatusError> {
    let (servers, nodes, now) = (overview::servers(manager), overview::nodes(manager), manager.registry.now());
    let events = resource_of::<Event>();
    // An event's name follows from its certificate. So all servers agree on it, and it returns when its TTL has passed.
    let is_new = |event: &Event| {
        let name = event.metadata.as_ref().map_or("", |metadata| metadata.name.as_str());
        manager.registry.cached(Target { resource: events, namespace: NAMESPACE, name }).is_none()
    };
    let expiring =
        list::entries(manager, &servers, &nodes).into_iter().filter(|entry| entry.held.validity.is_expiring(now));
    let new: Vec<Event> = expiring.map(|entry| event(&entry, &nodes, now)).filter(is_new).take(WRITES_MAX).collect();
    for event in new {
        manager.registry.create_if_missing(NAMESPACE, Box::new(event)).await?;
    }
    let cached = manager.registry.caches.kind(resource_of::<proto::core_v1::Node>());
    let mut orphans = manager.registry.caches.side.entries(NODES);
    orphans.retain(|(key, _)| cached.get(key.strip_prefix(NODES).unwrap_or_default()).is_none());
    for (key, side) in orphans.into_iter().take(WRITES_MAX) {
        manager.registry.records().commit(Transaction::default().require(&key, side.revision).delete(&key)).await?;
    }
    Ok(())
}

fn event(entry: &Entry<'_>, nodes: &[NodeState], now: Instant) -> Event {
    let Entry { kind, owner, held, renews } = *entry;
    let is_expired = held.validity.is_expired(now);
    let (reason, verb) =
        if is_expired { ("CertificateExpired", "expired") } else { ("CertificateExpiring", "expires") };
    let advice = match (kind, renews) {
        ("CA", _) => "run `raftsman certificate rotate-ca`",
        (_, false) => "it does not renew itself; run `raftsman pki adopt`",
        ("Node", true) if is_expired => "start the agent and run `raftsman certificate readmit`",
        (_, true) => "it should have been renewed; check that the machine is running, and read its log",
    };
    let at = Instant::from_timestamp(held.validity.not_after, 0).map(time::rfc3339).unwrap_or_default();
    let mut object = ObjectReference { kind: kind.to_owned(), name: owner.to_owned(), ..ObjectReference::default() };
    if kind == "Node" {
        object.api_version = "v1".to_owned();
        let node = nodes.binary_search_by(|node| node.node.name().cmp(owner)).ok();
        object.uid = node.map(|index| nodes[index].node.uid()).unwrap_or_default();
    }
    let name = format!("certificate-{verb}.{}", held.fingerprint.get(..16).unwrap_or_default());
    Event {
        metadata: Some(ObjectMeta { name, namespace: NAMESPACE.to_owned(), ..ObjectMeta::default() }),
        involved_object: Some(object),
        reason: reason.to_owned(),
        message: format!("The {} certificate of {owner} {verb} at {at}: {advice}", held.name),
        r#type: "Warning".to_owned(),
        reporting_component: "apiserver".to_owned(),
        source: Some(EventSource { component: "apiserver".to_owned(), ..EventSource::default() }),
        first_timestamp: Some(time::to_time(now)),
        last_timestamp: Some(time::to_time(now)),
        count: 1,
        ..Event::default()
    }
}

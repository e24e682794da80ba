//! Which server and node has which certificate, as far as this server's cache knows.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use api::pod_phase::Phase;
use api::status::StatusError;
use apiserver_core::model::resource::resource_of;
use apiserver_core::storage::cache::CachedObject;
use apiserver_core::storage::client::{health, unavailable};
use pki::Keyring;
use proto::core_v1::{Node, Pod};

use super::Manager;
use super::records::{self, NodeRecord, ServerRecord};

pub(crate) struct ServerState {
    pub name: String,
    pub live: bool,
    pub record: Option<ServerRecord>,
}

pub(super) struct NodeState {
    pub node: Arc<CachedObject>,
    /// `None` for an agent of an earlier release, a simulated node, and the node of `dev`.
    pub record: Option<NodeRecord>,
}

impl ServerState {
    pub fn has_installed(&self, generation: u64) -> bool {
        self.record.as_ref().is_some_and(|record| record.generation >= generation)
    }
}

impl NodeState {
    /// The record, if the node's certificate is from the CA with this name.
    pub fn issued_by(&self, authority: &str) -> Option<&NodeRecord> {
        self.record.as_ref().filter(|record| record.certificate.issuer == authority)
    }

    pub fn is_ready(&self) -> bool {
        let object = self.node.decode();
        let conditions =
            object.downcast_ref::<Node>().and_then(|node| node.status.as_ref()).map(|status| &status.conditions);
        conditions.into_iter().flatten().any(|condition| condition.r#type == "Ready" && condition.status == "True")
    }
}

/// This server and the others, also those that are down.
pub(super) fn servers(manager: &Manager) -> Vec<ServerState> {
    let advertised = apiserver_core::storage::api_servers::list(&manager.registry.caches).into_iter();
    let mut live: BTreeMap<String, bool> = advertised.map(|server| (server.name, server.live)).collect();
    let own = &manager.state.local.name;
    live.insert(own.clone(), true);
    let describe = |(name, live): (String, bool)| {
        let record = if name == *own {
            // The store may not have heard of the latest renewal.
            manager.state.installed.borrow().clone()
        } else {
            server_record(manager, &name)
        };
        ServerState { name, live, record }
    };
    live.into_iter().map(describe).collect()
}

/// Reads the store's members for [`servers_and_members`], and returns their names.
pub(crate) async fn read_members(manager: &Manager) -> Result<Vec<String>, StatusError> {
    let members =
        health::member_names(manager.registry.committer.storage()).await.map_err(|failure| unavailable(&failure))?;
    // The members of an external store are not servers.
    let are_servers = members.contains(&manager.state.local.name);
    *manager.state.members.lock() = if are_servers { members.clone() } else { Vec::new() };
    Ok(members)
}

/// A member in the middle of its join serves no API yet, but already has its copy of the keyring.
pub(crate) fn servers_and_members(manager: &Manager) -> Vec<ServerState> {
    let mut servers = servers(manager);
    for name in manager.state.members.lock().iter() {
        if servers.iter().all(|server| server.name != *name) {
            let record = server_record(manager, name);
            let name = if name.is_empty() { "a member that has not started".to_owned() } else { name.clone() };
            servers.push(ServerState { name, live: false, record });
        }
    }
    servers
}

fn server_record(manager: &Manager, name: &str) -> Option<ServerRecord> {
    let stored =
        apiserver_core::storage::records::get(&manager.registry.caches, &format!("{}{name}", records::SERVERS));
    stored.ok().flatten().map(|stored| stored.value)
}

pub(super) fn nodes(manager: &Manager) -> Vec<NodeState> {
    let nodes = manager.registry.caches.kind(resource_of::<Node>()).view("", 0).objects;
    nodes.into_iter().map(|node| NodeState { record: node_record(manager, &node), node }).collect()
}

/// The record of this Node, and not of an earlier one with its name.
pub(super) fn node_record(manager: &Manager, node: &CachedObject) -> Option<NodeRecord> {
    let stored = apiserver_core::storage::records::get::<NodeRecord>(
        &manager.registry.caches,
        &format!("{}{}", records::NODES, node.name()),
    );
    stored.ok().flatten().map(|stored| stored.value).filter(|record| record.uid == node.uid())
}

/// The unfinished Pods that may have read a `ca.crt` without the CA that signs now, as `NAMESPACE/NAME`.
pub(super) fn pods_with_old_ca(manager: &Manager, keyring: &Keyring, nodes: &[NodeState]) -> Vec<String> {
    let Some(switched_at) = keyring.switched_at() else { return Vec::new() };
    let signer = keyring.api.signer().info().common_name;
    let knows_since = |node: &NodeState| match (node.issued_by(&signer), &node.record) {
        (Some(record), _) => record.issuer_since.max(switched_at),
        (None, Some(_)) => i64::MAX,
        (None, None) => switched_at,
    };
    let since: HashMap<&str, i64> = nodes.iter().map(|node| (node.node.name(), knows_since(node))).collect();
    pods_started_by(manager, |node| since.get(node).copied())
}

/// The unfinished Pods that had started by the `time` of their node.
pub(crate) fn pods_started_by(manager: &Manager, time: impl Fn(&str) -> Option<i64>) -> Vec<String> {
    let is_old = |pod: &CachedObject| {
        let Some(since) = time(pod.field("spec.nodeName")) else { return false };
        if Phase::of(pod.field("status.phase")).has_ended() {
            return false;
        }
        let object = pod.decode();
        let started = object.downcast_ref::<Pod>().and_then(|pod| api::time::opt(&pod.status.as_ref()?.start_time));
        started.is_some_and(|started| started.timestamp() <= since)
    };
    let pods = manager.registry.caches.kind(resource_of::<Pod>()).view("", 0).objects;
    pods.iter().filter(|pod| is_old(pod)).map(|pod| pod.key().to_owned()).collect()
}

/// The first few names, for a message.
pub(crate) fn some_of(names: &[String]) -> String {
    const SHOWN: usize = 5;
    match names.len().saturating_sub(SHOWN) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names[..SHOWN].join(", ")),
    }
}

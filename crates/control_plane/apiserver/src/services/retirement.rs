//! What `raftsman status` shows of retirement.

use api::meta::Object;
use api::retirement::{Limits, NAMESPACE, SINCE};
use apiserver_core::model::resource::{pods, resource_of};
use apiserver_core::storage::cache::Caches;
use apiserver_core::storage::version;
use proto::core_v1::{Namespace, Node};
use proto::raftsman_v1::RetirementState;

/// `None` until the watch cache is loaded.
pub(crate) fn state(caches: &Caches) -> Option<RetirementState> {
    let namespace = caches.kind(resource_of::<Namespace>()).get(NAMESPACE)?.decode().downcast::<Namespace>()?;
    let Some(limits) = Limits::of(&namespace) else { return Some(RetirementState::default()) };
    let is_due = caches.kind(pods()).len() > limits.pods as usize;
    let problem = is_due.then(|| problem(caches)).flatten().unwrap_or_default();
    Some(RetirementState { enabled: true, pods: limits.pods.into(), jobs: limits.jobs.into(), problem })
}

fn problem(caches: &Caches) -> Option<String> {
    if version::current(caches) < SINCE {
        return Some(format!("the cluster version is below {SINCE}; finish the upgrade of the servers"));
    }
    if apiserver_files::log_archive::since(caches).is_none() {
        return Some("the log archive is off, so their logs would be lost; set --log-archive on a server".to_owned());
    }
    let nodes = caches.kind(resource_of::<Node>()).view("", 0).objects;
    let nodes = nodes.iter().filter_map(|node| node.decode().downcast::<Node>());
    let mut held = nodes.filter(|node| !api::log_run::keeps_logs(node));
    let (first, count) = (held.next()?, 1 + held.count());
    let remedy = if api::log_run::has_backlog(&first) {
        "cannot upload its logs; its agent's log says why"
    } else {
        "has an agent older than 0.4.0; upgrade it"
    };
    Some(format!("their logs could be lost on {count} of the nodes. Node {} {remedy}", first.name()))
}

//! Keeps Pods with conflicting ports ([`api::ports`]) from running at the same time. The scheduler does so too, but it has no say
//! over Pods that set `nodeName`, and it takes a force-deleted Pod for gone while its containers still run.

use std::collections::HashMap;

use api::meta::Object;
use api::ports::DeclaredPorts;
use proto::core_v1::Pod;
use tokio::sync::watch;

use crate::types::spec;

/// Clones share their state.
#[derive(Clone, Default)]
pub struct Ports(watch::Sender<State>);

#[derive(Default)]
struct State {
    /// All Pods that an earlier agent started are known.
    is_listed: bool,
    /// By uid.
    holders: HashMap<String, Holder>,
}

struct Holder {
    namespace: String,
    name: String,
    node: String,
    declared: DeclaredPorts,
}

impl Holder {
    fn of(pod: &Pod) -> Option<Holder> {
        let declared = Some(DeclaredPorts::of(spec(pod))).filter(|declared| !declared.ports.is_empty())?;
        let (namespace, name) = (pod.namespace().to_owned(), pod.name().to_owned());
        Some(Holder { namespace, name, node: spec(pod).node_name.clone(), declared })
    }

    /// How an event in `namespace` refers to this Pod. Its readers must not learn of Pods in other namespaces.
    fn described_in(&self, namespace: &str) -> String {
        if self.namespace == namespace {
            format!("Pod {namespace}/{}", self.name)
        } else {
            "a Pod in another namespace".to_owned()
        }
    }
}

/// Why a Pod cannot have its ports now.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum Unavailable {
    #[error("Waiting for the list of this node's Pods")]
    NotListed,
    #[error(
        "Waiting for port {port}/{protocol}, which {holder} uses: a Pod with more than one container cannot share \
         a declared port"
    )]
    InUse { port: i32, protocol: String, holder: String },
}

impl Ports {
    pub fn listed(&self) {
        self.0.send_modify(|state| state.is_listed = true);
    }

    /// Records the ports of a Pod that has started already.
    pub fn hold(&self, pod: &Pod) {
        if let Some(holder) = Holder::of(pod) {
            self.0.send_modify(|state| drop(state.holders.insert(pod.uid().to_owned(), holder)));
        }
    }

    /// Takes the ports of a Pod that is about to start.
    pub fn claim(&self, pod: &Pod) -> Result<(), Unavailable> {
        let Some(wanted) = Holder::of(pod) else { return Ok(()) };
        let mut outcome = Ok(());
        self.0.send_if_modified(|state| {
            outcome = state.check(pod.uid(), &wanted);
            if outcome.is_ok() {
                state.holders.insert(pod.uid().to_owned(), wanted);
            }
            // A claim frees nothing, so nobody needs to wake up.
            false
        });
        outcome
    }

    pub fn release(&self, uid: &str) {
        self.0.send_if_modified(|state| state.holders.remove(uid).is_some());
    }

    /// Completes when a claim that fails after this call is worth repeating.
    pub fn changed(&self) -> impl Future<Output = ()> + use<> {
        let mut state = self.0.subscribe();
        async move { state.changed().await.unwrap_or_default() }
    }
}

impl State {
    fn check(&self, uid: &str, wanted: &Holder) -> Result<(), Unavailable> {
        if !self.is_listed {
            return Err(Unavailable::NotListed);
        }
        for (_, holder) in self.holders.iter().filter(|(other, holder)| *other != uid && holder.node == wanted.node) {
            if let Some((protocol, port)) = wanted.declared.conflict(&holder.declared) {
                let holder = holder.described_in(&wanted.namespace);
                return Err(Unavailable::InUse { port: *port, protocol: protocol.clone(), holder });
            }
        }
        Ok(())
    }
}

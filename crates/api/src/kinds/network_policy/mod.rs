//! NetworkPolicies, and what the API server and the agents share to enforce them.

pub mod limits;
pub mod ranges;
pub mod rules;
mod validate;

use proto::networking_v1::{NetworkPolicy, NetworkPolicyList};
use serde_json::{Value, json};

use crate::columns::{self, AGE, NAME, column};
use crate::field::Errors;
use crate::kind::{Kind, KindInfo};
use crate::meta::{Object, same_content};
use crate::time::Instant;
use rules::Direction;

/// The key of the cluster DNS among the peers in the network view. No Pod has an empty name.
pub const DNS_PEER: &str = "kube-system/";
/// The key of an API server among those peers is this prefix and its name. No Pod has an empty namespace.
pub const API_SERVER_PEERS: &str = "/";

impl Kind for NetworkPolicy {
    const INFO: &'static KindInfo = &KindInfo {
        group: "networking.k8s.io",
        kind: "NetworkPolicy",
        resource: "networkpolicies",
        short_names: &["netpol"],
        columns: &[NAME, column("Pod-Selector", "string", "Selects the Pods to which the policy applies."), AGE],
        ..KindInfo::CORE
    };
    type List = NetworkPolicyList;

    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        spec.pod_selector.get_or_insert_default();
        if spec.policy_types.is_empty() {
            spec.policy_types.push(Direction::Ingress.policy_type().to_owned());
            if !spec.egress.is_empty() {
                spec.policy_types.push(Direction::Egress.policy_type().to_owned());
            }
        }
        let ingress = spec.ingress.iter_mut().flat_map(|rule| &mut rule.ports);
        for port in ingress.chain(spec.egress.iter_mut().flat_map(|rule| &mut rule.ports)) {
            port.protocol.get_or_insert_with(|| "TCP".to_owned());
        }
    }

    fn validate(&self, _old: Option<&Self>, errors: &mut Errors) {
        if let Some(spec) = &self.spec {
            validate::spec(spec, errors);
        }
    }

    fn respecified(&self, old: Option<&Self>) -> bool {
        old.is_none_or(|old| !same_content(self.spec.as_ref(), old.spec.as_ref()))
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        self.spec.as_ref().filter(|_| self.respecified(old)).map(validate::warnings).unwrap_or_default()
    }

    fn cells(&self, now: Instant) -> Vec<Value> {
        let selector = self.spec.as_ref().and_then(|spec| spec.pod_selector.clone());
        vec![columns::name(self.meta()), json!(columns::selector(&selector)), columns::age(self.meta(), now)]
    }
}

#[cfg(test)]
mod tests;

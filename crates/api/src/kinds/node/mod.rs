//! Nodes.

mod columns;

use std::collections::BTreeSet;

use proto::core_v1::{Node, NodeList};
use serde_json::Value;

pub use columns::readiness;

use crate::field::{Error, Errors, Path};
use crate::kind::{Kind, KindInfo, Objects, Right};
use crate::names;
use crate::time::Instant;
use crate::validate::{complain, one_of};

impl Kind for Node {
    const INFO: &'static KindInfo = &KindInfo {
        kind: "Node",
        resource: "nodes",
        short_names: &["no"],
        namespaced: false,
        status: true,
        fields: &["spec.unschedulable"],
        columns: columns::COLUMNS,
        // Deleting a node is for people: a compromised agent must not be able to make room for another.
        agents: &[
            Right {
                subresource: "",
                verbs: &["get", "list", "watch", "create", "update", "patch"],
                objects: Objects::Named(""),
            },
            Right { subresource: "status", verbs: &["update", "patch"], objects: Objects::Named("") },
        ],
        ..KindInfo::CORE
    };
    type List = NodeList;

    /// What it can give is what it has, unless it says less. An agent registers its Node with the status, so a new one keeps it.
    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        crate::maintenance::normalize(spec);
        // As in Kubernetes, podCIDR is the first of podCIDRs, and wins if they disagree.
        match spec.pod_cidrs.first() {
            Some(first) if spec.pod_cidr.is_empty() => spec.pod_cidr = first.clone(),
            first if !spec.pod_cidr.is_empty() && first != Some(&spec.pod_cidr) => {
                spec.pod_cidrs = vec![spec.pod_cidr.clone()];
            }
            _ => {}
        }
        let status = self.status.get_or_insert_default();
        if status.allocatable.is_empty() {
            status.allocatable = status.capacity.clone();
        }
    }

    fn prepare_update(&mut self, old: &Self) {
        self.status = old.status.clone();
    }

    fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
        validate_pod_cidrs(self, old, errors);
        crate::maintenance::validate(self, errors);
        crate::devices::validate(self, errors);
        let taints = self.spec.as_ref().map_or(&[][..], |spec| &spec.taints);
        let at = Path::new("spec.taints");
        let mut seen = BTreeSet::new();
        for (i, taint) in taints.iter().enumerate() {
            let at = at.index(i);
            complain(names::label_key(&taint.key), &taint.key, &at.child("key"), errors);
            complain(names::label_value(&taint.value), &taint.value, &at.child("value"), errors);
            let effects = ["NoSchedule", "PreferNoSchedule", "NoExecute"];
            one_of(&taint.effect, &effects, &at.child("effect"), errors);
            if !seen.insert((taint.key.as_str(), taint.effect.as_str())) {
                let mut error = Error::duplicate(&at, taint.key.as_str());
                error.message.push_str(": taints must be unique by key and effect pair");
                errors.push(error);
            }
        }
    }

    fn prepare_status(&mut self, old: &Self) {
        self.spec = old.spec.clone();
    }

    fn field(&self, _name: &str) -> String {
        self.spec.as_ref().is_some_and(|spec| spec.unschedulable).to_string()
    }

    fn cells(&self, now: Instant) -> Vec<Value> {
        columns::cells(self, now)
    }
}

/// Earlier releases stored any text here, so an unchanged podCIDR is accepted.
fn validate_pod_cidrs(node: &Node, old: Option<&Node>, errors: &mut Errors) {
    let Some(spec) = &node.spec else { return };
    if old.and_then(|old| old.spec.as_ref()).is_some_and(|old| old.pod_cidr == spec.pod_cidr) {
        return;
    }
    let at = Path::new("spec.podCIDRs");
    for (i, cidr) in spec.pod_cidrs.iter().enumerate().filter(|(_, cidr)| cidr.parse::<ipnet::IpNet>().is_err()) {
        let detail = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)";
        errors.push(Error::invalid(&at.index(i), cidr.as_str(), detail));
    }
}

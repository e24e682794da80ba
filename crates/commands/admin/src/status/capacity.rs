//! The part of the report about memory and store space.

use api::capacity::{Resource, Usage};
use api::findings::capacity::{describe, fullest};
use proto::raftsman_v1 as wire;
use serde::Serialize;
use serde_json::{Value, json};

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Capacity {
    uses: Vec<Usage>,
    largest_namespaces: Vec<Value>,
}

impl Capacity {
    pub fn new(capacity: &wire::Capacity) -> Capacity {
        let size = |size: &wire::NamespaceSize| {
            let wire::NamespaceSize { namespace, bytes, jobs, pods, largest_resource } = size;
            json!({"namespace": namespace, "bytes": bytes, "jobs": jobs, "pods": pods, "largestResource": largest_resource})
        };
        Capacity {
            uses: capacity.uses.iter().filter_map(Usage::from_wire).collect(),
            largest_namespaces: capacity.largest_namespaces.iter().map(size).collect(),
        }
    }

    pub fn describe(&self) -> Option<String> {
        let usages =
            [Resource::Memory, Resource::Store].into_iter().filter_map(|resource| fullest(&self.uses, resource));
        usages.map(describe).reduce(|first, second| format!("{first}, {second}"))
    }
}

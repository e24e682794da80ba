//! The resources that the workloads request. A queue has one resource group, so a Job has one flavor.

use serde_json::Value;

use crate::object::Object;

#[derive(Clone, Copy, PartialEq)]
pub enum Resource {
    Cpu,
    Memory,
}

impl Resource {
    pub const ALL: [Resource; 2] = [Resource::Cpu, Resource::Memory];

    pub fn name(self) -> &'static str {
        match self {
            Resource::Cpu => "cpu",
            Resource::Memory => "memory",
        }
    }

    /// The request of a Pod or a Pod template.
    pub fn of(self, pod: &Value) -> i64 {
        match self {
            Resource::Cpu => pod.cpus(),
            Resource::Memory => pod.memory(),
        }
    }

    pub fn per_pod(self, job: &Value) -> i64 {
        self.of(job.at("spec.template"))
    }

    pub fn allocatable(self, node: &Value) -> i64 {
        node.at("status.allocatable")[self.name()].number("")
    }

    /// A queue without resource groups borrows every resource.
    pub fn is_charged_by(self, queue: &Value) -> bool {
        flavors(queue).all(|flavor| !self.in_flavor(flavor).quota(queue).is_null())
    }

    /// The queue's nominal quota in all flavors.
    pub fn owned_by(self, queue: &Value) -> i64 {
        flavors(queue).map(|flavor| self.in_flavor(flavor).nominal(queue)).sum()
    }

    pub fn in_flavor(self, flavor: &str) -> Slot<'_> {
        Slot { resource: self, flavor }
    }
}

/// One resource in one flavor. For usage, the empty flavor means all flavors.
#[derive(Clone, Copy)]
pub struct Slot<'a> {
    pub resource: Resource,
    pub flavor: &'a str,
}

impl Slot<'_> {
    /// `null` if the queue does not list it.
    pub fn quota(self, queue: &Value) -> &Value {
        let flavors = queue.at("spec.resourceGroups")[0].list("flavors").iter();
        let mut quotas = flavors.filter(|it| it["name"] == self.flavor).flat_map(|it| it.list("resources"));
        quotas.find(|it| it["name"] == self.resource.name()).unwrap_or(&Value::Null)
    }

    pub fn nominal(self, queue: &Value) -> i64 {
        self.quota(queue).number("nominalQuota")
    }
}

pub fn flavors(queue: &Value) -> impl Iterator<Item = &str> {
    queue.at("spec.resourceGroups")[0].list("flavors").iter().map(|flavor| flavor.text("name"))
}

pub fn requested(pod: &Value) -> impl Iterator<Item = Resource> {
    Resource::ALL.into_iter().filter(|resource| resource.of(pod) > 0)
}

/// The resources that the queue charges for this Pod.
pub fn charged(queue: &Value, pod: &Value) -> impl Iterator<Item = Resource> {
    requested(pod).filter(|resource| resource.is_charged_by(queue))
}

pub fn held_flavor(job: &Value) -> &str {
    job.hold().at("flavors").as_object().and_then(|flavors| flavors.values().next()?.as_str()).unwrap_or_default()
}

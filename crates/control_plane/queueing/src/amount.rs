//! Amounts of resources as integers: millicores for CPU, and whole units for everything else.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::proto::core_v1::Node;
use api::proto::resource;
use api::quantity::Quantity;
use api::queue::{JOBS, PODS};

/// The name of a queue, cohort, flavor or resource.
pub type Name = Arc<str>;
/// Amounts by resource name.
pub type Amounts = BTreeMap<String, i128>;

/// One resource in one flavor: the unit for which there is quota.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Slot {
    pub flavor: Name,
    pub resource: Name,
}

/// Amounts by slot, without zeros.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Totals(BTreeMap<Slot, i128>);

impl Totals {
    pub fn get(&self, slot: &Slot) -> i128 {
        self.0.get(slot).copied().unwrap_or_default()
    }

    pub fn add(&mut self, slot: &Slot, amount: i128) {
        match self.get(slot) + amount {
            0 => self.0.remove(slot),
            sum => self.0.insert(slot.clone(), sum),
        };
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Slot, i128)> {
        self.0.iter().map(|(slot, amount)| (slot, *amount))
    }
}

/// Rounds up. The API server has rejected text that is not a quantity.
pub(crate) fn parse(resource: &str, text: &str) -> i128 {
    let quantity = Quantity::parse(text).unwrap_or(Quantity::ZERO);
    i128::from(if resource == "cpu" { quantity.millis() } else { quantity.value() }).max(0)
}

pub(crate) fn amounts(list: &BTreeMap<String, resource::Quantity>) -> Amounts {
    list.iter().map(|(name, quantity)| (name.clone(), parse(name, &quantity.string))).collect()
}

/// An amount with the suffixes that are usual for its resource.
pub fn quantity(resource: &str, amount: i128) -> Quantity {
    let amount = i64::try_from(amount).unwrap_or(i64::MAX);
    match resource {
        "cpu" => Quantity::milli(amount),
        "memory" | "ephemeral-storage" => Quantity::bytes(amount),
        _ if resource.starts_with("hugepages-") => Quantity::bytes(amount),
        _ => Quantity::whole(amount),
    }
}

/// What a workload needs of one resource.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Need {
    PerPod(i128),
    PerWorkload(i128),
}

impl Need {
    pub fn for_pods(self, count: i32) -> i128 {
        match self {
            Need::PerPod(amount) => amount * i128::from(count),
            Need::PerWorkload(amount) => amount,
        }
    }
}

/// The needs of a workload whose Pods each request `requests`, including the computed resources.
pub(crate) fn needs(requests: &Amounts) -> impl Iterator<Item = (&str, Need)> {
    let requested = requests.iter().filter(|(name, amount)| **amount > 0 && !is_computed(name));
    let requested = requested.map(|(name, amount)| (name.as_str(), Need::PerPod(*amount)));
    requested.chain([(PODS, Need::PerPod(1)), (JOBS, Need::PerWorkload(1))])
}

pub(crate) fn is_computed(resource: &str) -> bool {
    resource == PODS || resource == JOBS
}

/// What a node adds to the cluster's capacity. A cordoned or unready node counts, because its Pods are still charged.
pub fn capacity_of(node: &Node) -> Amounts {
    node.status.as_ref().map(|status| amounts(&status.allocatable)).unwrap_or_default()
}

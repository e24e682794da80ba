//! What an object uses, under the names that quotas limit.

use std::collections::HashMap;

use proto::core_v1::{PersistentVolumeClaim, Pod, PodSpec, ResourceQuotaSpec, Service};

use super::scope::Traits;
use crate::kind::{self, Kind, KindInfo};
use crate::quantity::Quantity;
use crate::resources::{Amounts, add_amounts, pod_limits, pod_requests};
use crate::validate::resources::{COUNTS, is_huge_page, is_native, is_standard_for_containers};
use crate::volumes;

const ONE: Quantity = Quantity::whole(1);
/// Larger amounts count as this much, so that sums never saturate and can be taken apart again.
const AMOUNT_MAX: Quantity = Quantity::whole(i64::MAX);
/// Joins a StorageClass to the name of a claim's resource.
const OF_CLASS: &str = ".storageclass.storage.k8s.io/";

/// The kind whose objects use the quota's limit `name`; `None` if none does.
pub fn kind_of(name: &str) -> Option<&'static KindInfo> {
    if let Some(counted) = name.strip_prefix("count/").or(COUNTS.contains(&name).then_some(name)) {
        if matches!(name, "services.loadbalancers" | "services.nodeports") {
            return Some(Service::INFO);
        }
        let (resource, group) = counted.split_once('.').unwrap_or((counted, ""));
        // As in Kubernetes, events are never counted.
        let is_counted = |info: &&KindInfo| info.namespaced && info.resource != "events";
        return kind::ALL
            .iter()
            .copied()
            .filter(is_counted)
            .find(|info| (info.resource, info.group) == (resource, group));
    }
    // Searching for a long pattern is slow, and most names have no slash.
    let of_class = name.contains('/').then(|| name.split_once(OF_CLASS)).flatten().map(|(_, name)| name);
    if name == "requests.storage" || matches!(of_class, Some("requests.storage" | "persistentvolumeclaims")) {
        return Some(PersistentVolumeClaim::INFO);
    }
    let is_of_pods = match name.split_once('.') {
        Some(("requests", resource)) => is_standard_for_containers(resource) || !is_native(resource),
        Some(("limits", resource)) => is_standard_for_containers(resource) && !is_huge_page(resource),
        _ => is_standard_for_containers(name),
    };
    is_of_pods.then_some(Pod::INFO)
}

/// What one object uses.
#[derive(Clone, Debug, PartialEq)]
pub struct Usage {
    traits: Traits,
    amounts: Amounts,
}

impl Usage {
    /// An object of a kind that is only counted.
    pub fn of_object(info: &KindInfo) -> Usage {
        let mut amounts = Amounts::from([(["count/", &info.group_resource()].concat(), ONE)]);
        if info.group.is_empty() && COUNTS.contains(&info.resource) {
            amounts.insert(info.resource.to_owned(), ONE);
        }
        Usage { traits: Traits::Other, amounts }
    }

    /// A Pod that has ended uses only `count/pods`.
    pub fn of_pod(spec: &PodSpec, has_ended: bool) -> Usage {
        let mut amounts = Usage::of_object(Pod::INFO).amounts;
        if has_ended {
            amounts.remove(Pod::INFO.resource);
            return Usage { traits: Traits::of_pod(spec), amounts };
        }
        let mut add = |name: String, amount: Quantity| {
            if kind_of(&name).is_some_and(|info| info.kind == Pod::INFO.kind) {
                amounts.insert(name, amount.min(AMOUNT_MAX));
            }
        };
        for (name, request) in pod_requests(spec) {
            add(["requests.", &name].concat(), request);
            if is_standard_for_containers(&name) {
                add(name, request);
            }
        }
        for (name, limit) in pod_limits(spec) {
            add(["limits.", &name].concat(), limit);
        }
        Usage { traits: Traits::of_pod(spec), amounts }
    }

    pub fn of_claim(claim: &PersistentVolumeClaim) -> Usage {
        let mut amounts = Usage::of_object(PersistentVolumeClaim::INFO).amounts;
        let request = volumes::request(claim).min(AMOUNT_MAX);
        let request = if request.is_whole() { request } else { Quantity::whole(request.value()) };
        amounts.insert("requests.storage".to_owned(), request);
        if let Some(class) = volumes::claim_class(claim).filter(|class| !class.is_empty()) {
            amounts.insert(format!("{class}{OF_CLASS}requests.storage"), request);
            amounts.insert(format!("{class}{OF_CLASS}persistentvolumeclaims"), ONE);
        }
        Usage { traits: Traits::of_claim(claim), amounts }
    }

    pub fn of_service(service: &Service) -> Usage {
        let mut usage = Usage::of_object(Service::INFO);
        let Some(spec) = &service.spec else { return usage };
        let is_balancer = spec.r#type == "LoadBalancer";
        if is_balancer {
            usage.amounts.insert("services.loadbalancers".to_owned(), ONE);
        }
        if is_balancer || spec.r#type == "NodePort" {
            let allocates = !is_balancer || spec.allocate_load_balancer_node_ports != Some(false);
            let ports = spec.ports.iter().filter(|port| allocates || port.node_port != 0).count();
            usage.amounts.insert("services.nodeports".to_owned(), Quantity::whole(ports as i64));
        }
        usage
    }

    /// Whether the object is in the quota's scopes.
    pub fn is_in(&self, quota: &ResourceQuotaSpec) -> bool {
        self.traits.are_in(quota)
    }

    /// What the object uses of the quota's limits, without zeros.
    pub fn charged_to(&self, quota: &ResourceQuotaSpec) -> Amounts {
        if self.is_in(quota) { limited_by(quota, &self.amounts) } else { Amounts::new() }
    }
}

fn limited_by(quota: &ResourceQuotaSpec, amounts: &Amounts) -> Amounts {
    let limited = amounts.iter().filter(|(name, amount)| amount.signum() > 0 && quota.hard.contains_key(*name));
    limited.map(|(name, amount)| (name.clone(), *amount)).collect()
}

/// What many objects use together. It does not depend on any quota, so it stays valid when quotas change.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Totals(HashMap<Traits, Amounts>);

impl Totals {
    pub fn add(&mut self, usage: &Usage) {
        let sums = self.0.entry(usage.traits.clone()).or_default();
        add_amounts(sums, &usage.amounts);
        sums.retain(|_, sum| sum.signum() > 0);
    }

    /// Takes back what [`Totals::add`] has added.
    pub fn remove(&mut self, usage: &Usage) {
        let Some(sums) = self.0.get_mut(&usage.traits) else { return };
        sums.retain(|name, sum| {
            *sum = sum.minus(usage.amounts.get(name).copied().unwrap_or(Quantity::ZERO));
            sum.signum() > 0
        });
        if sums.is_empty() {
            self.0.remove(&usage.traits);
        }
    }

    /// What the objects use of the quota's limits, without zeros.
    pub fn charged_to(&self, quota: &ResourceQuotaSpec) -> Amounts {
        let mut used = Amounts::new();
        for (_, sums) in self.0.iter().filter(|(traits, _)| traits.are_in(quota)) {
            add_amounts(&mut used, &limited_by(quota, sums));
        }
        // Servers add up in different orders, and must still write the same text.
        for (name, amount) in &mut used {
            let is_bytes = ["memory", "storage"].iter().any(|unit| name.ends_with(unit)) || name.contains("hugepages-");
            *amount = if is_bytes { amount.shortest() } else { Quantity::ZERO.plus(*amount) };
        }
        used
    }
}

//! Allocates the cluster IPs of Services, and keeps them immutable.
//!
//! An address is in use while a Service has it, so there is no bitmap to repair. Two servers that choose the same address
//! both compare and write that address's guard key in the Service's own Txn: one of them loses, and chooses again.

use std::collections::HashSet;
use std::net::Ipv4Addr;

use api::field::{Error, Path};
use api::kind::Kind;
use api::kinds::service::{API_SERVICE, DNS_SERVICE, is_external_name, lacks_cluster_ip};
use api::meta::key_of;
use api::network::Settings;
use api::status;
use apiserver_core::model::keys;
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::{Part, Target, services};
use apiserver_core::storage::cache::{CachedObject, Caches};
use apiserver_core::storage::commit::{Change, Condition};
use proto::core_v1::{Service, ServiceSpec};

use super::{Effects, Plugin, Request};
use crate::registry::StatusError;

/// Services in a namespace, so that one tenant cannot take the whole range. It is Kubernetes' scalability threshold.
const NAMESPACE_SERVICES_MAX: usize = 5000;

pub(super) struct ClusterIp;

impl Plugin for ClusterIp {
    /// Concurrent requests can exceed the limit slightly.
    fn admit(&self, request: &Request<'_>, object: &mut dyn Object, _: &mut Effects) -> Result<(), StatusError> {
        if request.old.is_some() || object.downcast_ref::<Service>().is_none() {
            return Ok(());
        }
        let (cache, target) = (request.registry.caches.kind(services()), request.target);
        if cache.view(target.namespace, 0).objects.len() < NAMESPACE_SERVICES_MAX {
            return Ok(());
        }
        let cause = format!("a namespace may have at most {NAMESPACE_SERVICES_MAX} Services; delete unused ones");
        Err(status::forbidden(Service::INFO, target.name, &cause))
    }

    fn mutate(&self, request: &Request<'_>, object: &mut dyn Object, _: &mut Effects) -> Result<(), StatusError> {
        let Some(service) = object.downcast_mut::<Service>().filter(|_| request.part == Part::Main) else {
            return Ok(());
        };
        let Some(spec) = service.spec.as_mut().filter(|spec| lacks_cluster_ip(spec)) else { return Ok(()) };
        let (caches, target) = (&request.registry.caches, request.target);
        let settings = apiserver_core::storage::network::settings(caches);
        let chosen = reserved_for(&settings, &key_of(target.namespace, target.name))
            .or_else(|| choose(&settings, &in_use(caches), rand::random()));
        match chosen {
            Some(address) => {
                spec.cluster_ip = address.to_string();
                spec.cluster_ips = vec![address.to_string()];
            }
            // A Service that was stored without an address must stay writable.
            None if old_spec(request).is_some_and(lacks_cluster_ip) => {}
            None => {
                return Err(status::internal_error(format!(
                    "failed to allocate a serviceIP for Service {:?}: range is full; delete Services, make this one \
                     headless, or widen --service-cidr (now {})",
                    target.name, settings.service_cidr
                )));
            }
        }
        Ok(())
    }

    fn validate(&self, request: &Request<'_>, object: &dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
        let service = object.downcast_ref::<Service>().filter(|_| request.part == Part::Main);
        let Some(spec) = service.and_then(|service| service.spec.as_ref()) else { return Ok(()) };
        let (caches, target) = (&request.registry.caches, request.target);
        let (settings, key) =
            (apiserver_core::storage::network::settings(caches), key_of(target.namespace, target.name));
        let before = old_spec(request).filter(|old| !is_external_name(old)).map_or("", |old| old.cluster_ip.as_str());
        let address = spec.cluster_ip.parse::<Ipv4Addr>().ok();
        if is_external_name(spec) || spec.cluster_ip == before {
            let problem = address.and_then(|address| misplaced(&settings, &key, address));
            effects.warnings.extend(problem.map(|problem| {
                format!("spec.clusterIP is not routed: {problem}; recreate the Service without this field")
            }));
            return Ok(());
        }
        let at = Path::new("spec.clusterIPs");
        let reject = |at: &Path<'_>, detail: &str| {
            Err(status::invalid(Service::INFO, target.name, &[Error::invalid(at, &spec.cluster_ips, detail)]))
        };
        let is_reserved = address.is_some() && address == reserved_for(&settings, &key);
        if !before.is_empty() && !is_reserved {
            return reject(&at.index(0), "may not change once set");
        }
        let Some(address) = address.filter(|_| !is_reserved) else { return Ok(()) };
        if let Some(problem) = misplaced(&settings, &key, address) {
            return reject(&at, &format!("failed to allocate IP {address}: {problem}"));
        }
        // The guard is read first: a reader that sees its revision also sees the Service that was written with it.
        for key in [guard(address), api::network::SETTINGS_KEY.to_owned()] {
            effects.conditions.push(Condition { revision: caches.side.revision(&key), key });
        }
        let has_it = |other: &CachedObject| other.key() != key && other.field("spec.clusterIP") == spec.cluster_ip;
        if caches.kind(services()).any("", has_it) {
            return reject(&at, &format!("failed to allocate IP {address}: provided IP is already allocated"));
        }
        Ok(())
    }
}

/// The guard keys that a write changes. `stored` is the object as it will be stored; `None` if it is removed.
pub(in crate::registry) fn guard_changes(
    caches: &Caches,
    target: Target<'_>,
    stored: Option<&dyn Object>,
) -> Vec<Change> {
    if target.resource.info.kind != Service::INFO.kind {
        return Vec::new();
    }
    let key = key_of(target.namespace, stored.map_or(target.name, |stored| stored.metadata().name.as_str()));
    let old = caches.kind(target.resource).get(&key).and_then(|old| address_of(&old));
    let new = stored.and_then(|stored| stored.downcast_ref::<Service>()?.spec.as_ref()?.cluster_ip.parse().ok());
    if old == new {
        return Vec::new();
    }
    // With the holder as its value, two Services of one group cannot share the write.
    let taken = new.map(|address| Change::Put { key: guard(address), value: key.into(), lease: 0 });
    taken.into_iter().chain(old.map(|address| Change::Delete { key: guard(address) })).collect()
}

/// The address that only the Service with this key may have.
pub(crate) fn reserved_for(settings: &Settings, key: &str) -> Option<Ipv4Addr> {
    match key {
        API_SERVICE => Some(settings.api_address()),
        DNS_SERVICE => Some(settings.dns_address()),
        _ => None,
    }
}

/// Why the Service with this key cannot have `address`, even if no other Service has it.
pub(crate) fn misplaced(settings: &Settings, key: &str, address: Ipv4Addr) -> Option<String> {
    let range = settings.service_cidr;
    if reserved_for(settings, key) == Some(address) {
        None
    } else if address <= range.network() || address >= range.broadcast() {
        Some(format!("the provided IP ({address}) is not in the valid range. The range of valid IPs is {range}"))
    } else {
        [settings.api_address(), settings.dns_address()]
            .contains(&address)
            .then(|| "provided IP is already allocated".into())
    }
}

fn old_spec<'a>(request: &Request<'a>) -> Option<&'a ServiceSpec> {
    request.old?.downcast_ref::<Service>()?.spec.as_ref()
}

fn guard(address: Ipv4Addr) -> String {
    format!("{}service-ips/{address}", keys::SIDE)
}

fn address_of(service: &CachedObject) -> Option<Ipv4Addr> {
    service.field("spec.clusterIP").parse().ok()
}

fn in_use(caches: &Caches) -> HashSet<Ipv4Addr> {
    caches.kind(services()).view("", 0).objects.iter().filter_map(|service| address_of(service)).collect()
}

/// A free address, searching from a random one. As in Kubernetes, the lowest sixteenth of the range (16 to 256 addresses) is
/// used last, which keeps it free for Services that request an address.
fn choose(settings: &Settings, in_use: &HashSet<Ipv4Addr>, random: u32) -> Option<Ipv4Addr> {
    let (first, end) = (settings.service_cidr.network().to_bits() + 1, settings.service_cidr.broadcast().to_bits());
    let split = (first + ((end - first + 2) / 16).clamp(16, 256)).min(end);
    let band = |from: u32, to: u32| {
        let start = from + random % (to - from).max(1);
        (start..to).chain(from..start)
    };
    let reserved = [settings.api_address(), settings.dns_address()];
    let mut candidates = band(split, end).chain(band(first, split)).map(Ipv4Addr::from_bits);
    candidates.find(|address| !in_use.contains(address) && !reserved.contains(address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_usable_address_is_chosen_once_and_the_low_ones_last() {
        let settings = Settings { service_cidr: "10.9.0.0/24".parse().unwrap(), ..Settings::default() };
        let (mut in_use, mut order) = (HashSet::new(), Vec::new());
        while let Some(address) = choose(&settings, &in_use, u32::MAX - 77 * in_use.len() as u32) {
            assert_eq!(misplaced(&settings, "a/b", address), None);
            assert!(in_use.insert(address));
            order.push(address.octets()[3]);
        }
        assert_eq!(order.len(), 252, "all but the network, broadcast, API and DNS addresses");
        assert!(order[..238].iter().all(|last| *last > 16), "{order:?}");
    }
}

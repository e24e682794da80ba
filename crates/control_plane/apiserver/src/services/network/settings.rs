//! The settings record, and how a starting server's flags change it.
//!
//! A server without network flags uses what is stored. One with flags stores them, unless that would take an address from a Pod
//! or a Service: then it does not start.

use std::net::Ipv4Addr;
use std::time::Duration;

use api::network::{Invalid, SETTINGS_KEY, Settings};
use api::pod_phase::Phase;
use api::status::StatusError;
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::cache::CachedObject;
use apiserver_core::storage::records::Update;
use ipnet::Ipv4Net;
use proto::core_v1::{Pod, Service};

use crate::registry::Registry;

const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// These follow the Service range by themselves.
const BUILT_IN_SERVICES: [&str; 2] = ["default/kubernetes", "kube-system/kube-dns"];

/// The network flags of a server. `None` keeps the cluster's value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Requested {
    /// This start creates the cluster with `--init`, which turns the Pod network on by default.
    pub is_init: bool,
    pub pod_network: Option<bool>,
    pub pod_cidr: Option<Ipv4Net>,
    pub node_prefix_length: Option<u8>,
    pub service_cidr: Option<Ipv4Net>,
    pub vxlan_port: Option<u16>,
}

/// Why the flags cannot be applied.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Invalid(#[from] Invalid),
    #[error(
        "cannot change {flag} from {old} to {new} while {user} uses that range; remove the flag, or first delete everything \
         that uses the range"
    )]
    InUse { flag: &'static str, old: Ipv4Net, new: Ipv4Net, user: String },
}

impl Requested {
    /// The settings that result from these flags.
    pub fn over(&self, stored: Option<Settings>) -> Settings {
        let old = stored.unwrap_or(Settings { pod_network: self.is_init, ..Settings::default() });
        Settings {
            pod_network: self.pod_network.unwrap_or(old.pod_network),
            pod_cidr: self.pod_cidr.unwrap_or(old.pod_cidr),
            node_prefix_length: self.node_prefix_length.unwrap_or(old.node_prefix_length),
            service_cidr: self.service_cidr.unwrap_or(old.service_cidr),
            vxlan_port: self.vxlan_port.unwrap_or(old.vxlan_port),
        }
    }
}

/// Stores what the flags ask for. Call it before the first Service is created.
pub(crate) async fn initialize(registry: &Registry, requested: Requested) -> Result<(), Error> {
    if requested == Requested::default() {
        return Ok(());
    }
    let decide = |stored: Option<Settings>| -> Result<_, StatusError> {
        let (old, new) = (stored.unwrap_or_default(), requested.over(stored));
        Ok(match check(registry, &old, &new) {
            Ok(()) if new != old => (Update::Put(new), Ok(Some(new))),
            checked => (Update::Keep, checked.map(|()| None)),
        })
    };
    let (records, reconciler) = (registry.records(), Reconciler::new("store the network settings", RETRY_PAUSE));
    if let Some(settings) = reconciler.until_done(|| records.update(SETTINGS_KEY, decide)).await? {
        tracing::info!(?settings, "stored the cluster's network settings");
    }
    Ok(())
}

fn check(registry: &Registry, old: &Settings, new: &Settings) -> Result<(), Error> {
    new.validate()?;
    let find = |plural: &str, uses: &dyn Fn(&CachedObject) -> bool| {
        let resource = registry.resource("", "v1", plural).expect("the core kinds are served");
        let found = registry.caches.kind(resource).view("", 0).objects.into_iter().find(|object| uses(object))?;
        Some(format!("{} {}", resource.info.kind, found.key()))
    };
    if !new.pod_cidr.contains(&old.pod_cidr)
        && let Some(user) = find("pods", &is_attached)
    {
        return Err(Error::InUse { flag: "--pod-cidr", old: old.pod_cidr, new: new.pod_cidr, user });
    }
    if new.service_cidr == old.service_cidr {
        return Ok(());
    }
    let loses_address = |service: &CachedObject| {
        let is_lost = |ip: Ipv4Addr| {
            let is_reserved = [new.api_address(), new.dns_address()].contains(&ip);
            old.service_cidr.contains(&ip) && (!new.service_cidr.contains(&ip) || is_reserved)
        };
        !BUILT_IN_SERVICES.contains(&service.key()) && cluster_ip(service).is_some_and(is_lost)
    };
    // Running Pods have the DNS address in their resolv.conf.
    let loses_dns = || find("pods", &is_attached).filter(|_| new.dns_address() != old.dns_address());
    match find("services", &loses_address).or_else(loses_dns) {
        Some(user) => Err(Error::InUse { flag: "--service-cidr", old: old.service_cidr, new: new.service_cidr, user }),
        None => Ok(()),
    }
}

/// Whether the Pod is unfinished and has an address of its own.
fn is_attached(pod: &CachedObject) -> bool {
    if Phase::of(pod.field("status.phase")).has_ended() || pod.field("status.podIP").is_empty() {
        return false;
    }
    let status = pod.decode().downcast::<Pod>().and_then(|pod| pod.status).unwrap_or_default();
    status.pod_ip != status.host_ip
}

fn cluster_ip(service: &CachedObject) -> Option<Ipv4Addr> {
    service.decode().downcast::<Service>()?.spec?.cluster_ip.parse().ok()
}

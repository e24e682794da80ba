//! Endpoints: the backends of the Service of the same name, in the API that preceded EndpointSlices.

use std::net::{IpAddr, Ipv4Addr};

use proto::core_v1::{EndpointAddress, EndpointPort, Endpoints, EndpointsList};
use serde_json::{Value, json};

use crate::columns::{self, AGE, NAME, column};
use crate::defaults::text;
use crate::field::{Error, Errors, Path};
use crate::kind::{Kind, KindInfo};
use crate::meta::Object;
use crate::names;
use crate::time::Instant;
use crate::validate::{address, complain, one_of, port_number};

/// The label, and its value, of the Endpoints that the controller writes.
pub const MANAGED_BY: (&str, &str) = ("endpoints.kubernetes.io/managed-by", "endpoint-controller");
/// With the value `true`, this label keeps an Endpoints object from being mirrored to EndpointSlices and from being routed.
pub const SKIP_MIRROR: &str = "endpointslice.kubernetes.io/skip-mirror";

/// Entries that a table cell lists.
const LISTED: usize = 3;

impl Kind for Endpoints {
    const INFO: &'static KindInfo = &KindInfo {
        kind: "Endpoints",
        resource: "endpoints",
        short_names: &["ep"],
        columns: &[NAME, column("Endpoints", "string", "Addresses and ports of the ready backends."), AGE],
        create_on_update: true,
        ..KindInfo::CORE
    };
    type List = EndpointsList;

    fn set_defaults(&mut self) {
        self.subsets.iter_mut().flat_map(|subset| &mut subset.ports).for_each(|port| text(&mut port.protocol, "TCP"));
    }

    fn validate(&self, _old: Option<&Self>, errors: &mut Errors) {
        let subsets = Path::new("subsets");
        for (i, subset) in self.subsets.iter().enumerate() {
            let at = subsets.index(i);
            if subset.addresses.is_empty() && subset.not_ready_addresses.is_empty() {
                errors.push(Error::required(&at, "must specify `addresses` or `notReadyAddresses`"));
            }
            for (j, port) in subset.ports.iter().enumerate() {
                validate_port(port, subset.ports.len() > 1, &at.child("ports").index(j), errors);
            }
        }
        each_address(self, |backend, at| validate_address(backend, at, errors));
    }

    fn cells(&self, now: Instant) -> Vec<Value> {
        let mut backends = Vec::new();
        let mut count = 0;
        for subset in &self.subsets {
            count += subset.addresses.len() * subset.ports.len().max(1);
            let ips = || subset.addresses.iter().map(|address| &address.ip);
            if subset.ports.is_empty() {
                backends.extend(ips().take(LISTED).cloned());
            }
            let pairs = subset.ports.iter().flat_map(|port| ips().map(move |ip| (ip, port.port)));
            backends.extend(
                pairs
                    .take(LISTED)
                    .map(|(ip, port)| if ip.contains(':') { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") }),
            );
        }
        let cell = if self.subsets.is_empty() { columns::NONE.to_owned() } else { abridged(backends, count) };
        vec![columns::name(self.meta()), json!(cell), columns::age(self.meta(), now)]
    }
}

/// Whether the controller wrote these Endpoints, and no user has added a backend since.
pub fn is_generated(endpoints: &Endpoints) -> bool {
    let mut all =
        endpoints.subsets.iter().flat_map(|subset| subset.addresses.iter().chain(&subset.not_ready_addresses));
    endpoints.label(MANAGED_BY.0) == Some(MANAGED_BY.1) && all.all(|address| address.target_ref.is_some())
}

/// Whether these Endpoints define the backends of a Service without a selector.
pub fn is_mirrored(endpoints: &Endpoints) -> bool {
    endpoints.label(SKIP_MIRROR) != Some("true") && !is_generated(endpoints)
}

/// A Pod's address, if it can be a backend.
pub fn backend_address(pod_ip: &str) -> Option<Ipv4Addr> {
    pod_ip.parse().ok().filter(|ip| address::backend_problem(IpAddr::V4(*ip)).is_none())
}

/// An error for each loopback address. They are not part of [`Kind::validate`], because the control plane may write them: a
/// Pod on the host's network has its node's address, which may be a loopback address in a development cluster.
pub fn loopback_errors(endpoints: &Endpoints) -> Errors {
    let mut errors = Errors::new();
    each_address(endpoints, |backend, at| errors.extend(loopback_error(&backend.ip, &at.child("ip"))));
    errors
}

pub(super) fn loopback_error(ip: &str, at: &Path<'_>) -> Option<Error> {
    let is_loopback = ip.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    is_loopback.then(|| Error::invalid(at, ip, "may not be in the loopback range (127.0.0.0/8, ::1/128)"))
}

/// The first of `count` entries: `a,b,c + 2 more...`.
pub(super) fn abridged(entries: impl IntoIterator<Item = String>, count: usize) -> String {
    let listed = entries.into_iter().take(LISTED).collect::<Vec<_>>().join(",");
    if count > LISTED { format!("{listed} + {} more...", count - LISTED) } else { listed }
}

fn each_address(endpoints: &Endpoints, mut visit: impl FnMut(&EndpointAddress, &Path<'_>)) {
    let subsets = Path::new("subsets");
    for (i, subset) in endpoints.subsets.iter().enumerate() {
        for (field, addresses) in [("addresses", &subset.addresses), ("notReadyAddresses", &subset.not_ready_addresses)]
        {
            for (j, address) in addresses.iter().enumerate() {
                visit(address, &subsets.index(i).child(field).index(j));
            }
        }
    }
}

fn validate_address(backend: &EndpointAddress, at: &Path<'_>, errors: &mut Errors) {
    address::backend(&backend.ip, &at.child("ip"), errors);
    if !backend.hostname.is_empty() {
        complain(names::dns_label(&backend.hostname), &backend.hostname, &at.child("hostname"), errors);
    }
    if let Some(node) = &backend.node_name {
        complain(names::dns_subdomain(node), node, &at.child("nodeName"), errors);
    }
}

fn validate_port(port: &EndpointPort, needs_name: bool, at: &Path<'_>, errors: &mut Errors) {
    if !port.name.is_empty() {
        complain(names::dns_label(&port.name), &port.name, &at.child("name"), errors);
    } else if needs_name {
        errors.push(Error::required(&at.child("name"), ""));
    }
    port_number(port.port, &at.child("port"), errors);
    one_of(&port.protocol, &["SCTP", "TCP", "UDP"], &at.child("protocol"), errors);
    address::app_protocol(port.app_protocol.as_deref(), at, errors);
}

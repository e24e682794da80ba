//! EndpointSlices: the backends of the Service that a label names.

use std::collections::BTreeSet;

use proto::discovery_v1::{Endpoint, EndpointHints, EndpointPort, EndpointSlice, EndpointSliceList};
use serde_json::{Value, json};

use super::endpoints::{abridged, loopback_error};
use crate::columns::{self, AGE, NAME, column};
use crate::field::{Error, Errors, Path};
use crate::kind::{Kind, KindInfo};
use crate::meta::Object;
use crate::names;
use crate::time::Instant;
use crate::validate::{address, complain, immutable, one_of};

/// The label that names the slice's Service.
pub const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// The label that names the slice's writer.
pub const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
/// The value of [`MANAGED_BY`] for slices that list the Pods of a selector.
pub const BY_SELECTOR: &str = "endpointslice-controller.k8s.io";
/// The value of [`MANAGED_BY`] for slices that mirror an Endpoints object.
pub const BY_MIRRORING: &str = "endpointslicemirroring-controller.k8s.io";

const ENDPOINTS_MAX: usize = 1000;
const ADDRESSES_MAX: usize = 100;
const PORTS_MAX: usize = 20_000;
const HINTS_MAX: usize = 8;

impl Kind for EndpointSlice {
    const INFO: &'static KindInfo = &KindInfo {
        group: "discovery.k8s.io",
        kind: "EndpointSlice",
        resource: "endpointslices",
        columns: &[
            NAME,
            column("AddressType", "string", "Type of the addresses in the slice."),
            column("Ports", "string", "Ports of the backends."),
            column("Endpoints", "string", "Addresses of the backends."),
            AGE,
        ],
        ..KindInfo::CORE
    };
    type List = EndpointSliceList;

    fn set_defaults(&mut self) {
        for port in &mut self.ports {
            port.name.get_or_insert_default();
            port.protocol.get_or_insert_with(|| "TCP".to_owned());
        }
        for endpoint in &mut self.endpoints {
            endpoint.conditions.get_or_insert_default();
            endpoint.deprecated_topology.clear();
        }
    }

    fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
        let at = Path::new("addressType");
        one_of(&self.address_type, &["FQDN", "IPv4", "IPv6"], &at, errors);
        if let Some(old) = old {
            immutable(&self.address_type, &old.address_type, &at, String::clone, errors);
        }
        validate_ports(&self.ports, errors);
        let at = Path::new("endpoints");
        if self.endpoints.len() > ENDPOINTS_MAX {
            return errors.push(Error::too_many(&at, self.endpoints.len(), ENDPOINTS_MAX));
        }
        for (i, endpoint) in self.endpoints.iter().enumerate() {
            validate_endpoint(endpoint, &self.address_type, &at.index(i), errors);
        }
    }

    fn respecified(&self, old: Option<&Self>) -> bool {
        old.is_none_or(|old| {
            self.endpoints != old.endpoints || self.ports != old.ports || self.meta().labels != old.meta().labels
        })
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.address_type != "IPv4" {
            warnings.push(format!(
                "addressType: {} endpoints are stored but ignored; use IPv4 addresses, or an ExternalName Service for a \
                 DNS name",
                self.address_type
            ));
        }
        if self.label(SERVICE_NAME).is_none() {
            warnings.push(format!("metadata.labels: no Service uses this slice; set the label {SERVICE_NAME}"));
        }
        warnings
    }

    fn cells(&self, now: Instant) -> Vec<Value> {
        let cell = |entries: Vec<String>| {
            let count = entries.len();
            json!(if count == 0 { "<unset>".to_owned() } else { abridged(entries, count) })
        };
        let port =
            |port: &EndpointPort| port.port.map_or_else(|| port.name.clone().unwrap_or_default(), |n| n.to_string());
        vec![
            columns::name(self.meta()),
            json!(self.address_type),
            cell(self.ports.iter().map(port).collect()),
            cell(self.endpoints.iter().flat_map(|endpoint| endpoint.addresses.clone()).collect()),
            columns::age(self.meta(), now),
        ]
    }
}

/// The key of the slice's Service.
pub fn service_key(slice: &EndpointSlice) -> Option<String> {
    slice.label(SERVICE_NAME).map(|name| crate::meta::key_of(slice.namespace(), name))
}

/// As [`super::endpoints::loopback_errors`].
pub fn loopback_errors(slice: &EndpointSlice) -> Errors {
    let (at, mut errors) = (Path::new("endpoints"), Errors::new());
    for (i, endpoint) in slice.endpoints.iter().enumerate().filter(|_| slice.address_type != "FQDN") {
        for (j, address) in endpoint.addresses.iter().enumerate() {
            errors.extend(loopback_error(address, &at.index(i).child("addresses").index(j)));
        }
    }
    errors
}

fn validate_ports(ports: &[EndpointPort], errors: &mut Errors) {
    let at = Path::new("ports");
    if ports.len() > PORTS_MAX {
        return errors.push(Error::too_many(&at, ports.len(), PORTS_MAX));
    }
    let mut seen = BTreeSet::new();
    for (i, port) in ports.iter().enumerate() {
        let (at, name) = (at.index(i), port.name.as_deref().unwrap_or_default());
        if !name.is_empty() {
            complain(names::dns_label(name), name, &at.child("name"), errors);
        }
        if !seen.insert(name) {
            errors.push(Error::duplicate(&at.child("name"), name));
        }
        let (protocol, protocols) = (port.protocol.as_deref().unwrap_or_default(), ["SCTP", "TCP", "UDP"]);
        if !protocols.contains(&protocol) {
            errors.push(Error::not_supported(&at.child("protocol"), protocol, &protocols));
        }
        address::app_protocol(port.app_protocol.as_deref(), &at, errors);
    }
}

fn validate_endpoint(endpoint: &Endpoint, address_type: &str, at: &Path<'_>, errors: &mut Errors) {
    let (addresses, count) = (at.child("addresses"), endpoint.addresses.len());
    if count == 0 {
        errors.push(Error::required(&addresses, "must contain at least 1 address"));
    } else if count > ADDRESSES_MAX {
        errors.push(Error::too_many(&addresses, count, ADDRESSES_MAX));
    }
    for (i, text) in endpoint.addresses.iter().enumerate() {
        let at = addresses.index(i);
        match address_type {
            "FQDN" => validate_domain(text, &at, errors),
            "IPv4" | "IPv6" => match address::backend(text, &at, errors) {
                Some(ip) if ip.is_ipv4() != (address_type == "IPv4") => {
                    errors.push(Error::invalid(&addresses, text, &format!("must be an {address_type} address")));
                }
                Some(ip) if ip.to_string() != *text => {
                    errors.push(Error::invalid(&at, text, &format!("must be in canonical form (\"{ip}\")")));
                }
                _ => {}
            },
            _ => {}
        }
    }
    if let Some(node) = &endpoint.node_name {
        complain(names::dns_subdomain(node), node, &at.child("nodeName"), errors);
    }
    if let Some(hostname) = &endpoint.hostname {
        complain(names::dns_label(hostname), hostname, &at.child("hostname"), errors);
    }
    if let Some(hints) = &endpoint.hints {
        validate_hints(hints, &at.child("hints"), errors);
    }
}

fn validate_domain(text: &str, at: &Path<'_>, errors: &mut Errors) {
    let name = text.strip_suffix('.').unwrap_or(text);
    if text.is_empty() {
        errors.push(Error::required(at, ""));
    } else if name.contains('.') {
        complain(names::dns_subdomain(name), name, at, errors);
    } else {
        errors.push(Error::invalid(at, name, "should be a domain with at least two segments separated by dots"));
    }
}

fn validate_hints(hints: &EndpointHints, at: &Path<'_>, errors: &mut Errors) {
    let mut check = |field, names: Vec<&str>, problems: fn(&str) -> Vec<String>| {
        let at = at.child(field);
        if names.len() > HINTS_MAX {
            return errors.push(Error::too_many(&at, names.len(), HINTS_MAX));
        }
        for (i, name) in names.iter().enumerate() {
            let at = at.index(i);
            if names[..i].contains(name) {
                errors.push(Error::duplicate(&at.child("name"), name));
            }
            complain(problems(name), name, &at.child("name"), errors);
        }
    };
    check("forZones", hints.for_zones.iter().map(|zone| zone.name.as_str()).collect(), names::label_value);
    check("forNodes", hints.for_nodes.iter().map(|node| node.name.as_str()).collect(), names::dns_subdomain);
}

//! Validation of a NetworkPolicy, and warnings about parts that have no effect.

use std::net::IpAddr;

use ipnet::IpNet;
use proto::networking_v1::{IpBlock, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec};

use super::limits::Usage;
use super::rules::Direction;
use crate::field::{Error, Errors, Path};
use crate::validate::meta::label_selector;
use crate::validate::{self, port_number};

pub(super) fn spec(spec: &NetworkPolicySpec, errors: &mut Errors) {
    let at = Path::new("spec");
    if let Err(limit) = Usage::default().add(spec) {
        errors.push(Error::forbidden(&at, &format!("the NetworkPolicies of a namespace may have {limit}")));
        return;
    }
    if let Some(selector) = &spec.pod_selector {
        label_selector(selector, &at.child("podSelector"), errors);
    }
    for direction in Direction::BOTH {
        let rules = at.child(direction.field());
        for (index, rule) in direction.rules(spec).into_iter().enumerate() {
            let at = rules.index(index);
            for (index, one) in rule.ports.iter().enumerate() {
                port(one, &at.child("ports").index(index), errors);
            }
            for (index, one) in rule.peers.iter().enumerate() {
                peer(one, &at.child(direction.peers_field()).index(index), errors);
            }
        }
    }
    let (at, supported) = (at.child("policyTypes"), Direction::BOTH.map(Direction::policy_type));
    if spec.policy_types.len() > supported.len() {
        errors.push(Error::invalid(&at, &spec.policy_types, "may not specify more than two policyTypes"));
        return;
    }
    for (index, name) in spec.policy_types.iter().enumerate() {
        if !supported.contains(&name.as_str()) {
            errors.push(Error::not_supported(&at.index(index), name, &supported));
        }
    }
}

fn port(port: &NetworkPolicyPort, at: &Path<'_>, errors: &mut Errors) {
    const PROTOCOLS: &[&str] = &["TCP", "UDP", "SCTP"];
    if let Some(protocol) = port.protocol.as_deref().filter(|protocol| !PROTOCOLS.contains(protocol)) {
        errors.push(Error::not_supported(&at.child("protocol"), protocol, PROTOCOLS));
    }
    if port.port.is_some() {
        validate::port(port.port.as_ref(), &at.child("port"), errors);
    }
    let Some(last) = port.end_port else { return };
    let at = at.child("endPort");
    match &port.port {
        None => errors.push(Error::invalid(&at, last, "may not be specified when `port` is not specified")),
        Some(first) if first.r#type != 0 => {
            errors.push(Error::invalid(&at, last, "may not be specified when `port` is non-numeric"));
        }
        Some(first) => {
            if last < first.int_val {
                // Kubernetes shows the value of `port` here.
                errors.push(Error::invalid(&at, first.int_val, "must be greater than or equal to `port`"));
            }
            port_number(last, &at, errors);
        }
    }
}

fn peer(peer: &NetworkPolicyPeer, at: &Path<'_>, errors: &mut Errors) {
    for (selector, field) in [(&peer.pod_selector, "podSelector"), (&peer.namespace_selector, "namespaceSelector")] {
        if let Some(selector) = selector {
            label_selector(selector, &at.child(field), errors);
        }
    }
    if let Some(block) = &peer.ip_block {
        ip_block(block, &at.child("ipBlock"), errors);
    }
    let has_selector = peer.pod_selector.is_some() || peer.namespace_selector.is_some();
    match (has_selector, &peer.ip_block) {
        (false, None) => errors.push(Error::required(at, "must specify a peer")),
        (true, Some(_)) => errors.push(Error::forbidden(at, "may not specify both ipBlock and another peer")),
        _ => {}
    }
}

fn ip_block(block: &IpBlock, at: &Path<'_>, errors: &mut Errors) {
    if block.cidr.is_empty() {
        errors.push(Error::required(&at.child("cidr"), ""));
        return;
    }
    let Some(outer) = cidr(&block.cidr, &at.child("cidr"), errors) else { return };
    let exceptions = at.child("except");
    for (index, text) in block.except.iter().enumerate() {
        let at = exceptions.index(index);
        if let Some(inner) = cidr(text, &at, errors)
            && !(outer.contains(&inner) && inner.prefix_len() > outer.prefix_len())
        {
            errors.push(Error::invalid(&at, text, "must be a strict subset of `cidr`"));
        }
    }
}

/// Applies Kubernetes' strict CIDR validation. Returns the block if it can be read at all.
fn cidr(text: &str, at: &Path<'_>, errors: &mut Errors) -> Option<IpNet> {
    let mut reject = |detail: &str| errors.push(Error::invalid(at, text, detail));
    let Ok(net) = text.parse::<IpNet>() else {
        reject("must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)");
        return None;
    };
    // `ipnet` accepts leading zeros, and the standard library does not.
    let (address, length) = text.split_once('/')?;
    if address.parse::<IpAddr>().is_err() || length != net.prefix_len().to_string() {
        reject("must not have leading 0s in IP or prefix length");
    } else if net.addr().to_canonical() != net.addr() {
        reject("must not have an IPv4-mapped IPv6 address");
    } else if net != net.trunc() {
        reject("must not have bits set beyond the prefix length");
    }
    Some(net)
}

pub(super) fn warnings(spec: &NetworkPolicySpec) -> Vec<String> {
    let mut warnings = Vec::new();
    for direction in Direction::BOTH {
        let (field, rules) = (direction.field(), direction.rules(spec));
        if !rules.is_empty() && !direction.is_isolated_by(spec) {
            let name = direction.policy_type();
            warnings.push(format!("spec.{field}: these rules have no effect; add {name} to spec.policyTypes"));
        }
        let is_ipv6 = |peer: &NetworkPolicyPeer| peer.ip_block.as_ref().is_some_and(|block| block.cidr.contains(':'));
        let mut rules = rules.iter().enumerate();
        if let Some((rule, peer)) = rules.find_map(|(index, rule)| Some((index, rule.peers.iter().position(is_ipv6)?)))
        {
            let at = format!("spec.{field}[{rule}].{}[{peer}].ipBlock.cidr", direction.peers_field());
            warnings.push(format!("{at}: IPv6 blocks match nothing, because the Pod network is IPv4 only"));
        }
    }
    warnings
}

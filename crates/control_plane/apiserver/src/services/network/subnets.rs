//! Decides which subnet each node gets; pure.
//!
//! A subnet is reserved under the node's name before it is written to the Node. The reservation outlives the Node, so that a node
//! that registers again keeps its addresses, and it is released only when the range has no other room.

use std::collections::{BTreeMap, BTreeSet};

use api::network::{Settings, overlaps};
use ipnet::Ipv4Net;

/// Reservations made or released in one transaction. A stock etcd allows 128 operations.
const BATCH: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub uid: String,
    /// It declares the feature `PodNetwork`.
    pub needs_subnet: bool,
    pub pod_cidr: Option<Ipv4Net>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reservation {
    pub subnet: Ipv4Net,
    /// The store revision that made it.
    pub revision: i64,
}

/// Each entry names a node.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan<'a> {
    pub reserve: Vec<(&'a str, Ipv4Net)>,
    /// Reservations of deleted nodes to give up.
    pub release: Vec<&'a str>,
    /// Reserved subnets to write to `spec.podCIDR`.
    pub assign: Vec<(&'a str, Ipv4Net)>,
    /// Nodes for which the range has no room.
    pub starved: Vec<&'a str>,
}

pub fn decide<'a>(
    settings: &Settings,
    nodes: &'a BTreeMap<String, Node>,
    reservations: &'a BTreeMap<String, Reservation>,
) -> Plan<'a> {
    let (mut plan, mut waiting) = (Plan::default(), Vec::new());
    for (name, node) in nodes.iter().filter(|(_, node)| node.needs_subnet) {
        match reservations.get(name).filter(|reservation| settings.admits(reservation.subnet)) {
            Some(reservation) if node.pod_cidr == Some(reservation.subnet) => {}
            Some(reservation) => plan.assign.push((name.as_str(), reservation.subnet)),
            None => waiting.push((name.as_str(), node)),
        }
    }
    if waiting.is_empty() {
        return plan;
    }
    let reserved: Vec<Ipv4Net> = reservations.values().map(|reservation| reservation.subnet).collect();
    let in_use = nodes.values().filter_map(|node| node.pod_cidr).filter(|subnet| settings.admits(*subnet));
    let mut free = free_subnets(settings, reserved.iter().copied().chain(in_use));
    for (name, node) in waiting {
        if plan.reserve.len() == BATCH {
            break;
        }
        // An admin may have set it.
        let preset = node.pod_cidr.filter(|subnet| {
            let mut others = reserved.iter().chain(plan.reserve.iter().map(|(_, other)| other));
            settings.admits(*subnet) && !others.any(|other| overlaps(*other, *subnet))
        });
        match preset.or_else(|| free.next()) {
            Some(subnet) => plan.reserve.push((name, subnet)),
            None => plan.starved.push(name),
        }
    }
    let mut orphans: Vec<_> = reservations.iter().filter(|(name, _)| !nodes.contains_key(*name)).collect();
    orphans.sort_by_key(|(_, reservation)| reservation.revision);
    plan.release = orphans.iter().take(plan.starved.len().min(BATCH)).map(|(name, _)| name.as_str()).collect();
    if !plan.release.is_empty() {
        plan.starved.clear();
    }
    plan
}

/// The subnets of the range that overlap nothing in `taken`, in order.
fn free_subnets<I: Iterator<Item = Ipv4Net>>(settings: &Settings, taken: I) -> impl Iterator<Item = Ipv4Net> + use<I> {
    let (range, length) = (settings.pod_cidr, settings.node_prefix_length);
    let mut used = BTreeSet::new();
    for subnet in taken.filter(|subnet| overlaps(*subnet, range)) {
        match subnet.subnets(length) {
            Ok(parts) => used.extend(parts),
            Err(_) => used.extend(Ipv4Net::new(subnet.network(), length).map(|around| around.trunc())),
        }
    }
    range.subnets(length).into_iter().flatten().filter(move |subnet| !used.contains(subnet))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn net(text: &str) -> Ipv4Net {
        text.parse().unwrap()
    }

    fn nodes(list: &[(&str, &str)]) -> BTreeMap<String, Node> {
        let node = |cidr: &str| Node { uid: String::new(), needs_subnet: true, pod_cidr: cidr.parse().ok() };
        list.iter().map(|(name, cidr)| (name.to_string(), node(cidr))).collect()
    }

    fn reserved(list: &[(&str, &str)]) -> BTreeMap<String, Reservation> {
        let entries = list.iter().zip(1..);
        entries
            .map(|((name, cidr), revision)| (name.to_string(), Reservation { subnet: net(cidr), revision }))
            .collect()
    }

    fn range(text: &str) -> Settings {
        Settings { pod_cidr: net(text), ..Settings::default() }
    }

    #[test]
    fn a_deleted_node_keeps_its_subnet_until_the_range_is_full() {
        let reservations = reserved(&[("old", "10.0.1.0/24"), ("gone", "10.0.0.0/24")]);
        let (new, back) = (nodes(&[("new", "")]), nodes(&[("gone", "")]));
        assert_eq!(decide(&range("10.0.0.0/22"), &new, &reservations).reserve, [("new", net("10.0.2.0/24"))]);
        assert_eq!(decide(&range("10.0.0.0/23"), &back, &reservations).assign, [("gone", net("10.0.0.0/24"))]);
        let plan = decide(&range("10.0.0.0/23"), &new, &reservations);
        assert_eq!(plan, Plan { release: vec!["old"], ..Plan::default() });
        let all = nodes(&[("gone", "10.0.0.0/24"), ("old", "10.0.1.0/24"), ("new", "")]);
        assert_eq!(
            decide(&range("10.0.0.0/23"), &all, &reservations),
            Plan { starved: vec!["new"], ..Plan::default() }
        );
    }

    #[test]
    fn preset_subnets_of_any_size_are_kept_unless_they_collide_or_leave_the_range() {
        let nodes = nodes(&[("a", "10.0.0.0/23"), ("b", "10.0.1.0/24"), ("c", "10.9.0.0/24"), ("d", "10.0.2.128/25")]);
        let none = BTreeMap::new();
        let expected = [("a", "10.0.0.0/23"), ("b", "10.0.3.0/24"), ("c", "10.0.4.0/24"), ("d", "10.0.2.128/25")];
        assert_eq!(
            decide(&range("10.0.0.0/16"), &nodes, &none).reserve,
            expected.map(|(name, cidr)| (name, net(cidr)))
        );
    }
}

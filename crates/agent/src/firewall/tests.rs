//! The computed table. The `firewall` suite sends packets through it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use proto::raftsman_v1::{PolicyPod, ResolvedPolicy, ResolvedPort, ResolvedRange, ResolvedRule};

use super::inputs::{LocalPod, LocalPods, Settings};
use super::table::{Table, compute};
use crate::cluster_view::View;

const SERVER: Ipv4Addr = Ipv4Addr::new(10, 48, 0, 2);
const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 48, 0, 3);

fn table(view: &View, pods: &[(Ipv4Addr, &str, &str)]) -> Table {
    let pod_cidr = "10.48.0.0/24".parse().expect("a subnet");
    let settings = Settings { node: "n1".into(), pod_cidr, gateway: Ipv4Addr::new(10, 48, 0, 1) };
    let local = |&(address, namespace, uid): &(Ipv4Addr, &str, &str)| {
        (address, Arc::new(LocalPod { uid: uid.into(), namespace: namespace.into(), ..LocalPod::default() }))
    };
    compute(&settings, view, &pods.iter().map(local).collect::<LocalPods>())
}

/// One ingress policy for all Pods of each namespace.
fn view(policies: Vec<(&str, Vec<ResolvedRule>)>, peers: Vec<PolicyPod>) -> View {
    let policy = |(namespace, ingress)| {
        (format!("{namespace}/p"), Arc::new(ResolvedPolicy { isolates_ingress: true, ingress, ..Default::default() }))
    };
    let peers: BTreeMap<_, _> = peers.into_iter().map(|peer| (format!("a/{}", peer.uid), Arc::new(peer))).collect();
    View {
        policies: Arc::new(policies.into_iter().map(policy).collect()),
        policy_pods: Arc::new(peers),
        ..View::default()
    }
}

fn peer(uid: &str, address: u32, peer_sets: Vec<u64>) -> PolicyPod {
    PolicyPod { uid: uid.into(), address, peer_sets, ..PolicyPod::default() }
}

fn from_set(id: u64) -> ResolvedRule {
    ResolvedRule { peer_sets: vec![id], ..ResolvedRule::default() }
}

#[test]
fn a_pod_that_nothing_refers_to_does_not_change_the_table() {
    let view = view(vec![("b", vec![from_set(1)])], vec![peer("remote", 0x0a30_0102, vec![1])]);
    let before = table(&view, &[(SERVER, "b", "server")]);
    assert_eq!(table(&view, &[(SERVER, "b", "server"), (CLIENT, "a", "new")]).ruleset, before.ruleset);
    assert_ne!(table(&view, &[(SERVER, "b", "server"), (CLIENT, "b", "new")]).ruleset, before.ruleset);
}

#[test]
fn a_local_address_is_a_peer_only_while_the_same_pod_has_it() {
    let view = view(vec![("b", vec![from_set(1)])], vec![peer("old", CLIENT.to_bits(), vec![1])]);
    let allows =
        |uid| table(&view, &[(SERVER, "b", "server"), (CLIENT, "a", uid)]).ruleset.script(None).contains("10.48.0.3");
    assert!(allows("old") && !allows("new"));
}

#[test]
fn an_orphan_is_isolated_if_there_is_any_policy() {
    let is_isolated =
        |view| table(&view, &[(SERVER, "", "orphan")]).ruleset.script(None).contains("goto egress_group_0");
    assert!(is_isolated(view(vec![("a", Vec::new())], Vec::new())) && !is_isolated(View::default()));
}

#[test]
fn strings_from_the_view_do_not_reach_the_script() {
    let text = "marker }; flush ruleset";
    let port =
        |protocol: &str, name: &str| ResolvedPort { protocol: protocol.into(), first: 1, last: 1, name: name.into() };
    let blocks = vec![ResolvedRange { first: 0, last: 9 }];
    let rule = ResolvedRule { blocks, ports: vec![port(text, ""), port("TCP", text)], ..ResolvedRule::default() };
    let script = table(&view(vec![(text, vec![rule])], Vec::new()), &[(SERVER, text, text)]).ruleset.script(None);
    assert!(script.contains("ip daddr { 10.48.0.2 } goto ingress_group_0"), "{script}");
    assert!(!script.contains("marker") && !script.contains('$') && !script.contains("ingress_policy_0"), "{script}");
}

#[test]
fn a_namespace_over_the_address_limit_loses_only_its_own_rules() {
    let peers = (0..1000).map(|index| peer(&index.to_string(), 0x0a31_0000 + index, (0..200).collect())).collect();
    let view = view(vec![("a", (0..200).map(from_set).collect()), ("b", vec![from_set(199)])], peers);
    let table = table(&view, &[(SERVER, "a", "greedy"), (CLIENT, "b", "modest")]);
    let script = table.ruleset.script(None);
    assert_eq!(script.matches("ip saddr @peers_0_").count(), 100);
    assert_eq!(script.matches("ip saddr @peers_1_").count(), 1);
    assert!(table.warnings.len() == 1 && table.warnings.iter().all(|warning| warning.contains("namespace a ")));
}

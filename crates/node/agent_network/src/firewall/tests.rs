//! The computed table. The `firewall` suite sends packets through it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use proto::raftsman_v1::{PolicyPod, ResolvedPolicy, ResolvedPort, ResolvedRange, ResolvedRule};

use super::inputs::{LocalPod, LocalPods, Settings};
use super::state::{Loaded, Outcome, Requirement, Versions, Wanted};
use super::table::{Table, compute};
use crate::cluster_view::{Address, Port, Protocol, Service, View};

const SERVER: Ipv4Addr = Ipv4Addr::new(10, 48, 0, 2);
const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 48, 0, 3);

fn settings() -> Settings {
    let pod_cidr = "10.48.0.0/24".parse().expect("a subnet");
    Settings { node: "n1".into(), pod_cidr, gateway: Ipv4Addr::new(10, 48, 0, 1) }
}

fn table(view: &View, pods: &[(Ipv4Addr, &str, &str)]) -> Table {
    let local = |&(address, namespace, uid): &(Ipv4Addr, &str, &str)| {
        (address, Arc::new(LocalPod { uid: uid.into(), namespace: namespace.into(), ..LocalPod::default() }))
    };
    compute(&settings(), view, &pods.iter().map(local).collect::<LocalPods>(), None, None)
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

#[test]
fn named_ports_of_pods_that_are_not_peers_do_not_count_against_the_limit() {
    let http = vec![ResolvedPort { protocol: "TCP".into(), first: 80, last: 80, name: "http".into() }];
    let pod = |index: u32| PolicyPod {
        named_ports: http.clone(),
        ..peer(&index.to_string(), 0x0a31_0000 + index, vec![index.into()])
    };
    let egress = (0..200).map(|id| ResolvedRule { ports: http.clone(), ..from_set(id) }).collect();
    let policy = Arc::new(ResolvedPolicy { isolates_egress: true, egress, ..Default::default() });
    let policies = Arc::new(BTreeMap::from([("b/p".to_owned(), policy)]));
    let view = View { policies, ..view(Vec::new(), (0..1000).map(pod).collect()) };
    let table = table(&view, &[(CLIENT, "b", "client")]);
    assert!(table.warnings.is_empty() && table.ruleset.script(None).contains("{ 10.49.0.199 . tcp . 80 }"));
}

#[test]
fn service_rules_are_limited_per_namespace_and_reused() {
    let service = |namespace: &str, last: u8, ports: u16| {
        let service = Service {
            namespace: namespace.into(),
            name: last.to_string(),
            address: Address::ClusterIp(Ipv4Addr::new(10, 47, 1, last)),
            ports: (1..=ports).map(|port| Port { name: String::new(), protocol: Protocol::Tcp, port }).collect(),
            affinity_seconds: None,
            node_local: false,
            slices: BTreeMap::new(),
        };
        (format!("{namespace}/{last}"), Arc::new(service))
    };
    let services = Arc::new(BTreeMap::from([service("a", 1, 20_001), service("a", 2, 1), service("b", 3, 1)]));
    let view = View { services, ..View::default() };
    let first = table(&view, &[]);
    let script = first.ruleset.script(None);
    assert_eq!([1, 2, 3].map(|last| script.contains(&format!("10.47.1.{last} . tcp"))), [false, false, true]);
    let next = |view: &View| compute(&settings(), view, &LocalPods::new(), None, Some(&first));
    assert!(Arc::ptr_eq(&next(&view).services, &first.services));
    assert!(!next(&View::default()).ruleset.script(None).contains("10.47.1.3"));
}

#[test]
fn a_retry_waits_for_the_same_version() {
    let pod = |uid: &str| LocalPod { uid: uid.into(), ..LocalPod::default() };
    let mut wanted = Wanted::default();
    let first = wanted.insert(SERVER, pod("server"));
    wanted.insert(CLIENT, pod("client"));
    assert_eq!((wanted.insert(SERVER, pod("server")), wanted.version), (first, 2));
    assert!(wanted.remove("server"));
    assert_eq!(wanted.insert(SERVER, pod("heir")), Versions { added: 4, cleared: 3 });
}

#[test]
fn only_a_pod_without_rules_starts_on_an_earlier_table() {
    let view = Arc::new(View::default());
    let loaded = Loaded { view: view.clone(), version: 5, generation: 7 };
    let outcome = Outcome { version: 5, error: None, loaded: Some(loaded) };
    let versions = Versions { added: 9, cleared: 5 };
    let plain = || Requirement { revision: 1, view: view.clone(), versions, needs_rules: false, generation: 7 };
    assert_eq!(outcome.admits(&plain()), Some(Ok(())));
    let waiting = [
        Requirement { needs_rules: true, ..plain() },
        Requirement { versions: Versions { cleared: 6, ..versions }, ..plain() },
        Requirement { generation: 8, ..plain() },
        Requirement { view: Arc::new(View { services: Arc::default(), ..View::clone(&view) }), ..plain() },
        Requirement { view: Arc::new(View { policies: Arc::default(), ..View::clone(&view) }), ..plain() },
    ];
    assert_eq!(waiting.map(|pod| outcome.admits(&pod)), [None, None, None, None, None]);
}

use proptest::prelude::*;
use proto::networking_v1::IpBlock;

use super::limits::{Exceeded, admit, excess};
use super::*;
use crate::kind::validate_create;

fn policy(name: &str, spec: Value) -> NetworkPolicy {
    let json = json!({"metadata": {"name": name, "namespace": "a"}, "spec": spec}).to_string();
    let mut policy = proto::json::decode::<NetworkPolicy>(json.as_bytes()).expect("valid JSON").value;
    policy.set_defaults();
    policy
}

#[test]
fn egress_is_a_default_type_only_with_egress_rules() {
    let types = |spec| policy("p", spec).spec.expect("a spec").policy_types;
    assert_eq!(types(json!({})), ["Ingress"]);
    assert_eq!(types(json!({"egress": [{}]})), ["Ingress", "Egress"]);
    assert_eq!(types(json!({"policyTypes": ["Egress"]})), ["Egress"]);
}

#[test]
fn invalid_rules_are_reported_with_their_paths() {
    let block = |cidr: &str, except: &[&str]| json!({"to": [{"ipBlock": {"cidr": cidr, "except": except}}]});
    let cases = [
        (json!({"to": [{}]}), "to[0]: Required value: must specify a peer"),
        (json!({"to": [{"podSelector": {}, "ipBlock": {"cidr": "::/0"}}]}), "to[0]: Forbidden"),
        (json!({"ports": [{"protocol": "ICMP"}]}), "ports[0].protocol: Unsupported value"),
        (json!({"ports": [{"port": 0}]}), "ports[0].port: Invalid value: 0"),
        (json!({"ports": [{"port": 9, "endPort": 8}]}), "ports[0].endPort: Invalid value: 9"),
        (json!({"ports": [{"port": "web", "endPort": 8}]}), "ports[0].endPort: Invalid value: 8"),
        (json!({"ports": [{"endPort": 8}]}), "ports[0].endPort: Invalid value: 8"),
        (block("", &[]), "to[0].ipBlock.cidr: Required value"),
        (block("10.0.0.1", &[]), "to[0].ipBlock.cidr: Invalid value: \"10.0.0.1\": must be a valid CIDR"),
        (block("10.0.0.1/8", &[]), "to[0].ipBlock.cidr: Invalid value: \"10.0.0.1/8\": must not have bits"),
        (block("10.0.0.0/08", &[]), "to[0].ipBlock.cidr: Invalid value: \"10.0.0.0/08\": must not have leading"),
        (block("10.0.0.0/8", &["10.0.0.0/8"]), "to[0].ipBlock.except[0]: Invalid value"),
        (block("10.0.0.0/8", &["11.0.0.0/9"]), "to[0].ipBlock.except[0]: Invalid value"),
    ];
    for (rule, expected) in cases {
        let errors = validate_create(&policy("p", json!({"egress": [rule]})));
        let expected = format!("spec.egress[0].{expected}");
        assert!(matches!(&errors[..], [only] if only.to_string().starts_with(&expected)), "{expected}: {errors:?}");
    }
}

#[test]
fn a_policy_that_does_not_fit_leaves_room_for_smaller_ones() {
    let with_rules = |name, count| policy(name, json!({"ingress": vec![json!({}); count]}));
    let policies = [with_rules("a", 600), with_rules("b", 600), with_rules("c", 400)];
    assert_eq!(excess(&policies), [("b", Exceeded::Rules)]);
}

#[test]
fn a_full_namespace_accepts_updates_but_no_new_policy() {
    let one = policy("p", json!({}));
    let others = vec![one.clone(); 1000];
    assert_eq!(admit(&one, None, &others[1..]), Ok(()));
    assert_eq!(admit(&one, None, &others), Err(Exceeded::Policies));
    assert_eq!(admit(&one, Some(&one), &others), Ok(()));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(29), ..ProptestConfig::default() })]

    #[test]
    fn a_block_has_the_addresses_that_no_exception_has(
        base in prop::sample::select(vec![0u32, 0x0a00_0000, 0xffff_ff00]),
        holes in prop::collection::vec((0u32..256, 25u8..=32), 0..6),
    ) {
        let net = |offset: u32, length| ipnet::Ipv4Net::new_assert((base + offset).into(), length).trunc();
        let holes: Vec<_> = holes.into_iter().map(|(offset, length)| net(offset, length)).collect();
        let block = IpBlock { cidr: net(0, 24).to_string(), except: holes.iter().map(ToString::to_string).collect() };
        let found = ranges::of_block(&block);
        prop_assert_eq!(&ranges::merge(found.clone()), &found);
        let is_kept = |address: &u32| !holes.iter().any(|hole| hole.contains(&std::net::Ipv4Addr::from(*address)));
        let expected: Vec<u32> = (base..=base + 255).filter(is_kept).collect();
        prop_assert_eq!(found.into_iter().flat_map(|(first, last)| first..=last).collect::<Vec<_>>(), expected);
    }
}

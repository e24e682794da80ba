//! Replays the decisions of kube-apiserver 1.34, which `crates/control_plane/console/web/e2e/record-oidc.ts` has recorded.

use serde_json::{Value, json};

use crate::{Algorithm, KeySet, Rules, parse_algorithm};

fn recording() -> (Value, Vec<Value>) {
    let mut lines = include_str!("kubernetes.jsonl").lines().map(|line| serde_json::from_str(line).unwrap());
    (lines.next().unwrap(), lines.collect())
}

fn defaults(setup: &Value) -> Rules {
    Rules {
        issuer: setup["issuer"].as_str().unwrap().into(),
        audiences: vec!["console".into(), "app".into()],
        algorithms: vec![Algorithm::RS256],
        username_claim: "sub".into(),
        ..Rules::default()
    }
}

fn configured(setup: &Value) -> Rules {
    let algorithms = "RS256,RS384,RS512,PS256,PS384,PS512,ES256,ES384".split(',');
    Rules {
        algorithms: algorithms.map(|name| parse_algorithm(name).unwrap()).collect(),
        username_claim: "email".into(),
        groups_claim: Some("groups".into()),
        groups_prefix: "g:".into(),
        required_claims: vec![("org".into(), "x".into())],
        ..defaults(setup)
    }
}

fn decide(rules: &Rules, setup: &Value, case: &Value) -> Value {
    let user = rules.verify(&KeySet::parse(setup), case["token"].as_str().unwrap(), setup["now"].as_i64().unwrap());
    let Ok(mut user) = user else { return Value::Null };
    user.groups.push("system:authenticated".into());
    json!({"username": user.name, "groups": user.groups})
}

#[test]
fn every_decision_is_that_of_kubernetes() {
    let (setup, cases) = recording();
    assert!(cases.len() > 50);
    for (name, rules) in [("defaults", defaults(&setup)), ("configured", configured(&setup))] {
        let different: Vec<_> =
            cases.iter().filter(|case| decide(&rules, &setup, case) != case[name]).map(|case| &case["name"]).collect();
        assert!(different.is_empty(), "{name}: {different:?}");
    }
}

#[test]
fn no_claim_yields_a_system_name() {
    let (setup, cases) = recording();
    let case = cases.iter().find(|case| case["name"] == r#"groups "a""#).unwrap();
    let in_groups = Rules { groups_prefix: "system:".into(), ..configured(&setup) };
    assert_eq!(decide(&in_groups, &setup, case)["groups"], json!(["system:authenticated"]));
    assert_eq!(decide(&Rules { username_prefix: "system:".into(), ..in_groups }, &setup, case), Value::Null);
    assert!(parse_algorithm("HS256").is_err() && parse_algorithm("none").is_err());
}

use proptest::prelude::*;
use proto::core_v1::Pod;
use serde_json::{Value, json};

use super::*;

fn quota(spec: &Value, used: &Value) -> ResourceQuota {
    let json = json!({"metadata": {"name": "q"}, "spec": spec, "status": {"used": used}}).to_string();
    proto::json::decode(json.as_bytes()).unwrap().value
}

fn pod(spec: &Value) -> PodSpec {
    proto::json::decode::<Pod>(json!({"spec": spec}).to_string().as_bytes()).unwrap().value.spec.unwrap()
}

fn requesting(requests: &Value) -> PodSpec {
    pod(&json!({"containers": [{"name": "c", "resources": {"requests": requests}}]}))
}

#[test]
fn each_limit_belongs_to_one_kind() {
    for (name, kind) in [
        ("pods", "Pod"),
        ("count/pods", "Pod"),
        ("cpu", "Pod"),
        ("limits.memory", "Pod"),
        ("hugepages-2Mi", "Pod"),
        ("requests.nvidia.com/gpu", "Pod"),
        ("count/jobs.batch", "Job"),
        ("count/roles.rbac.authorization.k8s.io", "Role"),
        ("secrets", "Secret"),
        ("services.nodeports", "Service"),
        ("requests.storage", "PersistentVolumeClaim"),
        ("gold.storageclass.storage.k8s.io/requests.storage", "PersistentVolumeClaim"),
        ("nvidia.com/gpu", ""),
        ("limits.nvidia.com/gpu", ""),
        ("count/jobs", ""),
        ("count/events", ""),
        ("count/nodes", ""),
    ] {
        assert_eq!(kind_of(name).map_or("", |info| info.kind), kind, "{name}");
    }
}

#[test]
fn the_tightest_limit_says_how_many_pods_fit() {
    let quotas =
        [quota(&json!({"hard": {"pods": "10", "requests.cpu": "4"}}), &json!({"pods": "1", "requests.cpu": "500m"}))];
    let spec = requesting(&json!({"cpu": "1"}));
    assert_eq!(check_pods(&quotas, &spec, 3), Ok(()));
    let shortage = check_pods(&quotas, &spec, 5).unwrap_err();
    assert_eq!((shortage.fit, shortage.missing, &*shortage.resource), (3, 2, "requests.cpu"));
    assert_eq!(
        shortage.message,
        "exceeded quota: q, requested: requests.cpu=1, used: requests.cpu=3500m, limited: requests.cpu=4"
    );
    let shortage = check_pods(&quotas, &requesting(&json!({})), 1).unwrap_err();
    assert_eq!(shortage.message, "failed quota: q: must specify requests.cpu for: c");
}

#[test]
fn a_limit_that_is_exceeded_already_stops_only_what_uses_it() {
    let quotas = [quota(&json!({"hard": {"requests.a.io/gpu": "1"}}), &json!({"requests.a.io/gpu": "3"}))];
    assert_eq!(check_pods(&quotas, &requesting(&json!({"cpu": "1"})), 100), Ok(()));
    assert_eq!(check_pods(&quotas, &requesting(&json!({"a.io/gpu": "1"})), 1).unwrap_err().fit, 0);
}

#[test]
fn scopes_select_pods() {
    let is_in = |scope: &str, operator: &str, spec: Value| {
        let values = if operator.ends_with("In") { json!(["high"]) } else { json!([]) };
        let rule = json!({"scopeName": scope, "operator": operator, "values": values});
        let quota = quota(&json!({"scopeSelector": {"matchExpressions": [rule]}}), &json!({}));
        Usage::of_pod(&pod(&spec), false).is_in(&quota.spec.unwrap())
    };
    let class =
        |named: &str, resolved: &str| json!({"priorityClassName": named, "resolvedPriorityClass": {"name": resolved}});
    assert!(is_in("PriorityClass", "In", class("high", "high")));
    assert!(is_in("PriorityClass", "In", class("made-up", "high")), "the default class applies");
    assert!(!is_in("PriorityClass", "In", json!({"priority": 100})));
    assert!(is_in("PriorityClass", "NotIn", json!({})) && !is_in("PriorityClass", "NotIn", class("high", "high")));
    assert!(is_in("PriorityClass", "DoesNotExist", json!({"priorityClassName": "made-up"})));
    assert!(
        is_in("Terminating", "Exists", json!({"activeDeadlineSeconds": 5}))
            && is_in("NotTerminating", "Exists", json!({}))
    );
    assert!(is_in("BestEffort", "Exists", json!({})) && !is_in("NotBestEffort", "Exists", json!({})));
    let term = json!({"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "a", "namespaces": ["b"]}]});
    assert!(is_in("CrossNamespacePodAffinity", "Exists", json!({"affinity": {"podAntiAffinity": term}})));
    assert!(!is_in("CrossNamespacePodAffinity", "Exists", json!({})));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn totals_depend_only_on_the_objects_that_remain(pods in prop::collection::vec((0_usize..5, any::<bool>(), any::<bool>()), 0..20)) {
        let spec = quota(&json!({"hard": {"pods": "1", "count/pods": "1", "memory": "1Gi"}}), &json!({})).spec.unwrap();
        let usage = |size: usize, has_ended| {
            Usage::of_pod(&requesting(&json!({"memory": (["0", "1Gi", "100M", "1500m", "9e25"][size])})), has_ended)
        };
        let (mut all, mut remaining) = (Totals::default(), Totals::default());
        pods.iter().for_each(|(size, has_ended, _)| all.add(&usage(*size, *has_ended)));
        for (size, has_ended, remains) in pods {
            if remains { remaining.add(&usage(size, has_ended)) } else { all.remove(&usage(size, has_ended)) }
        }
        prop_assert_eq!(status(&spec, &all.charged_to(&spec)), status(&spec, &remaining.charged_to(&spec)));
        prop_assert_eq!(all, remaining);
    }
}

use proto::kueue_v1beta1 as v1beta1;
use proto::kueue_v1beta2::{ClusterQueue, Cohort, LocalQueue, ResourceFlavor, WorkloadPriorityClass};
use serde_json::{Value, json};

use crate::kind::{Kind, validate_create, validate_update};
use crate::view::View;

fn decode<T: proto::json::Json>(mut value: Value) -> T {
    value["metadata"]["name"] = json!("q");
    let decoded = proto::json::decode::<T>(value.to_string().as_bytes()).unwrap();
    assert_eq!(decoded.problems, [""; 0]);
    decoded.value
}

fn defaulted<K: Kind>(value: Value) -> K {
    let mut object: K = decode(value);
    object.set_defaults();
    object
}

/// The invalid fields, without the prefix `spec.`.
fn invalid<K: Kind>(value: Value) -> Vec<String> {
    let errors = validate_create(&defaulted::<K>(value));
    errors.into_iter().map(|error| error.field.trim_start_matches("spec.").to_owned()).collect()
}

fn group(flavor: &str, quota: Value) -> Value {
    json!({"coveredResources": ["cpu"], "flavors": [{"name": flavor, "resources": [quota]}]})
}

#[test]
fn a_cluster_queue_gets_kueues_defaults() {
    let queue: ClusterQueue = defaulted(json!({"spec": {"namespaceSelector": {}, "fairSharing": {}}}));
    let shown: Value = serde_json::from_slice(&proto::json::to_vec(&queue)).unwrap();
    let expected = json!({
        "namespaceSelector": {}, "queueingStrategy": "BestEffortFIFO", "stopPolicy": "None", "fairSharing": {"weight": "1"},
        "flavorFungibility": {"whenCanBorrow": "MayStopSearch", "whenCanPreempt": "TryNextFlavor"},
        "preemption": {"reclaimWithinCohort": "Never", "withinClusterQueue": "Never", "borrowWithinCohort": {"policy": "Never"}},
    });
    assert_eq!(shown["spec"], expected);
    assert_eq!(shown["status"]["pendingWorkloads"], 0);
    assert_eq!(queue.warnings(None), [""; 0]);
}

#[test]
fn quotas_are_validated() {
    const QUOTA: &str = "resourceGroups[0].flavors[0].resources[0]";
    for (cohort, quota, field) in [
        ("", json!({"name": "cpu", "nominalQuota": 0}), ""),
        ("c", json!({"name": "cpu", "nominalQuota": 2, "borrowingLimit": 9, "lendingLimit": 2}), ""),
        ("", json!({"name": "cpu"}), "nominalQuota"),
        ("", json!({"name": "cpu", "nominalQuota": -1}), "nominalQuota"),
        ("", json!({"name": "memory", "nominalQuota": 1}), "name"),
        ("", json!({"name": "cpu", "nominalQuota": 1, "borrowingLimit": 1}), "borrowingLimit"),
        ("c", json!({"name": "cpu", "nominalQuota": 1, "lendingLimit": 2}), "lendingLimit"),
    ] {
        let found =
            invalid::<ClusterQueue>(json!({"spec": {"cohortName": cohort, "resourceGroups": [group("f", quota)]}}));
        assert_eq!(found, Vec::from_iter((!field.is_empty()).then(|| format!("{QUOTA}.{field}"))));
    }
    let one = group("f", json!({"name": "cpu", "nominalQuota": 1}));
    assert_eq!(
        invalid::<Cohort>(json!({"spec": {"resourceGroups": [one, one]}})),
        ["resourceGroups[1].coveredResources[0]", "resourceGroups[1].flavors[0].name"]
    );
    assert_eq!(invalid::<Cohort>(json!({"spec": {"resourceGroups": vec![one; 17]}})), ["resourceGroups"]);
}

#[test]
fn policies_are_validated() {
    for (spec, field) in [
        (json!({"queueingStrategy": "FIFO"}), "queueingStrategy"),
        (json!({"stopPolicy": "hold"}), "stopPolicy"),
        (json!({"cohortName": "A b"}), "cohortName"),
        (json!({"fairSharing": {"weight": -1}}), "fairSharing.weight"),
        (json!({"preemption": {"withinClusterQueue": "Any"}}), "preemption.withinClusterQueue"),
        (json!({"preemption": {"borrowWithinCohort": {"policy": "LowerPriority"}}}), "preemption"),
        (json!({"flavorFungibility": {"whenCanBorrow": "Borrow"}}), "flavorFungibility.whenCanBorrow"),
        (json!({"flavorFungibility": {"preference": "PreemptionOverBorrowing"}}), "flavorFungibility.preference"),
    ] {
        assert_eq!(invalid::<ClusterQueue>(json!({"spec": spec})), [field]);
    }
    for length in ["0", "-1", "ten", "", "1e3", "99999999999"] {
        let found = invalid::<ClusterQueue>(json!({"metadata": {"annotations": {"raftsman.io/max-length": length}}}));
        assert_eq!(found, ["metadata.annotations[raftsman.io/max-length]"]);
    }
    assert_eq!(invalid::<WorkloadPriorityClass>(json!({})), ["value"]);
    assert_eq!(invalid::<WorkloadPriorityClass>(json!({"value": 0})), [""; 0]);
    assert_eq!(invalid::<ResourceFlavor>(json!({"spec": {"nodeTaints": [{"key": "a"}]}})), ["nodeTaints[0].effect"]);
}

#[test]
fn a_local_queue_keeps_its_cluster_queue() {
    let to =
        |name: &str| defaulted::<LocalQueue>(json!({"metadata": {"namespace": "n"}, "spec": {"clusterQueue": name}}));
    assert!(validate_update(&to("b"), &to("a")).iter().any(|error| error.field == "spec.clusterQueue"));
    assert!(validate_create(&to("a")).is_empty());
}

#[test]
fn v1beta1_names_are_converted() {
    let fungibility = json!({"whenCanBorrow": "Borrow", "whenCanPreempt": "Preempt"});
    let sent = json!({"spec": {"cohort": "c", "admissionChecks": ["x"], "flavorFungibility": fungibility}});
    let stored = decode::<v1beta1::ClusterQueue>(sent).into_stored();
    let expected = json!({"spec": {
        "cohortName": "c", "admissionChecksStrategy": {"admissionChecks": [{"name": "x"}]},
        "flavorFungibility": {"whenCanBorrow": "MayStopSearch", "whenCanPreempt": "MayStopSearch"},
    }});
    assert_eq!(stored, decode(expected));
    assert_eq!(v1beta1::ClusterQueue::from_stored(stored.clone()).into_stored(), stored);
    let local: LocalQueue = decode(json!({"status": {"flavorsUsage": [{"name": "f"}]}}));
    assert_eq!(v1beta1::LocalQueue::from_stored(local), decode(json!({"status": {"flavorUsage": [{"name": "f"}]}})));
}

fn with_settings(settings: &[(&str, &str)]) -> ClusterQueue {
    let annotations: Value = settings.iter().map(|(key, value)| (format!("raftsman.io/{key}"), *value)).collect();
    let metadata = json!({"annotations": annotations, "resourceVersion": "1"});
    defaulted(json!({"metadata": metadata, "spec": {"namespaceSelector": {}}}))
}

#[test]
fn settings_are_validated_when_they_change() {
    for (settings, errors) in [
        (&[("requeue-after", "never"), ("default-run-time", "1d"), ("max-run-time", "24h")][..], 0),
        (&[("max-run-time", "never"), ("min-run-time", "0"), ("usage-half-life", "3651d"), ("fair-users", "yes")], 4),
        (&[("default-run-time", "2h"), ("max-run-time", "1h")], 2),
    ] {
        let queue = with_settings(settings);
        assert_eq!(validate_update(&queue, &with_settings(&[])).len(), errors, "{settings:?}");
        assert!(validate_update(&queue, &queue).is_empty(), "{settings:?}");
    }
}

#[test]
fn settings_without_effect_get_a_warning() {
    for (setting, words) in [
        (("max-runtime", "1h"), "max-run-time"),
        (("max-run-time", "long"), "must be a duration"),
        (("fair-preemption", "true"), "without a cohort"),
        (("usage-half-life", "1d"), "or fair-users"),
    ] {
        assert!(with_settings(&[setting]).warnings(None).concat().contains(words), "{setting:?}");
    }
    let effective = [("usage-half-life", "1d"), ("fair-users", "true"), ("quota-check", "BlockUndeclared")];
    assert_eq!(with_settings(&effective).warnings(None), [""; 0]);
    let misplaced = json!({"metadata": {"annotations": {"raftsman.io/max-run-time": "1h"}}});
    assert_eq!(defaulted::<LocalQueue>(misplaced.clone()).warnings(None).len(), 1);
    assert_eq!(defaulted::<Cohort>(misplaced).warnings(None).len(), 1);
}

//! The stored kinds, in both versions.

use serde_json::{Value, json};
use tests::cluster::Client;

use super::{cluster_queue, flavor, has, kubectl, list, local_queue, object, send, warnings, with};

const V1BETA1: &str = "kueue.x-k8s.io/v1beta1";

fn earlier(kind: &str, name: &str, spec: Value) -> Value {
    with(object(kind, name, spec), json!({"apiVersion": V1BETA1}))
}

fn columns(client: &Client, resource: &str) -> String {
    let table = kubectl(client, &format!("get {resource}")).ok();
    table.lines().next().unwrap().split_whitespace().collect::<Vec<_>>().join(" ")
}

pub fn kinds_are_validated_and_listed(client: &Client) {
    let queue = with(
        cluster_queue("shown", 1),
        json!({"spec": {"admissionScope": {"admissionMode": "UsageBasedAdmissionFairSharing"}}}),
    );
    let class = json!({"apiVersion": super::V1BETA2, "kind": "WorkloadPriorityClass", "metadata": {"name": "shown"}, "value": 7});
    let cohort = object("Cohort", "shown", json!({"parentName": "root"}));
    let warned =
        warnings(send(client, "apply", &list([local_queue("shown", "shown"), queue, cohort, class, flavor()])));
    for words in [
        "ClusterQueue \"shown\" does not exist",
        "ResourceFlavor \"any\" does not exist",
        "admissionScope",
        "parentName",
    ] {
        has(&warned, words);
    }
    assert_eq!(columns(client, "cq"), "NAME COHORT PENDING WORKLOADS");
    assert_eq!(columns(client, "queues"), "NAME CLUSTERQUEUE PENDING WORKLOADS ADMITTED WORKLOADS");
    assert_eq!(columns(client, "wpc"), "NAME VALUE");
    assert_eq!(client.get("cq", "shown")["spec"]["queueingStrategy"], "BestEffortFIFO");
    has(&send(client, "apply", &local_queue("shown", "other")).fails(1), "spec.clusterQueue: Invalid value");
    let bad = with(cluster_queue("bad", 1), json!({"spec": {"stopPolicy": "Pause"}}));
    has(&send(client, "create", &bad).fails(1), "spec.stopPolicy: Unsupported value: \"Pause\"");
}

pub fn v1beta1_is_converted(client: &Client) {
    let spec = |cohort: &str| json!({"cohort": cohort, "namespaceSelector": {}, "flavorFungibility": {"whenCanBorrow": "Borrow"}});
    for (name, apply) in [("client-side", "apply"), ("server-side", "apply --server-side")] {
        for cohort in ["first", "second"] {
            assert_eq!(warnings(send(client, apply, &earlier("ClusterQueue", name, spec(cohort)))), "");
        }
        let stored = client.get("clusterqueue", name)["spec"].clone();
        assert_eq!((&stored["cohortName"], &stored["namespaceSelector"]), (&json!("second"), &json!({})));
        assert_eq!(stored["flavorFungibility"]["whenCanBorrow"], "MayStopSearch");
    }
    // Field managers see each other across versions.
    let later = object("ClusterQueue", "server-side", json!({"cohortName": "third"}));
    has(&send(client, "apply --server-side --field-manager=other", &later).fails(1), ".spec.cohortName");
    let without = earlier("ClusterQueue", "server-side", json!({"namespaceSelector": {}}));
    send(client, "apply --server-side", &without).ok();
    assert_eq!(client.get("clusterqueue", "server-side")["spec"]["cohortName"], Value::Null);

    let resource = "clusterqueues.v1beta1.kueue.x-k8s.io";
    kubectl(client, &format!(r#"patch {resource} client-side --type=merge -p {{"spec":{{"cohort":"patched"}}}}"#)).ok();
    let shown = kubectl(client, &format!("get {resource} client-side -o json")).ok();
    let shown: Value = serde_json::from_str(&shown).unwrap();
    assert_eq!((&shown["apiVersion"], &shown["spec"]["cohort"]), (&json!(V1BETA1), &json!("patched")));
    let watch =
        format!("/apis/{V1BETA1}/clusterqueues?watch=1&timeoutSeconds=1&fieldSelector=metadata.name=client-side");
    has(&client.kubectl_anywhere(&["get", "--raw", &watch]).ok(), r#""cohort":"patched""#);

    let file = client.data().join("v1beta1.json");
    let checked = earlier("ClusterQueue", "submitted", json!({"cohort": "c", "admissionChecks": ["x"]}));
    std::fs::write(
        &file,
        list([checked, earlier("LocalQueue", "submitted", json!({"clusterQueue": "submitted"}))]).to_string(),
    )
    .unwrap();
    has(&warnings(client.raftsman(&["job", "submit", "-f", file.to_str().unwrap()])), "admissionChecksStrategy");
    assert_eq!(client.get("clusterqueue", "submitted")["spec"]["cohortName"], "c");
    assert_eq!(client.get("localqueue", "submitted")["spec"]["clusterQueue"], "submitted");
}

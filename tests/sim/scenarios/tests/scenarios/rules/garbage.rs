//! Garbage collection of dependents, in every propagation mode.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster, run_cases};
use tests::jobs::create_all;
use tests::objects::Selector;
use tests::sim::scenario;
use tests::simulated::job;

use crate::rules::{SOON, delete_with};

const HOLD: &str = "example.com/hold";

/// The cases share a cluster, each in a namespace of its name.
#[test]
fn dependents_follow_their_owners() {
    scenario(|| {
        let cluster = Cluster::start(&["--runtime", "simulated", "--nodes", "2"]);
        let cases = [
            ("lingering", all_pods_stop_while_finalizers_hold_them_and_their_job as fn(&Client)),
            ("scopes", references_across_namespaces_are_reported),
            ("shared", other_owners_keep_a_dependent),
            ("cycles", cycles_do_not_hang),
            ("many", many_dependents_are_orphaned_and_deleted_with_their_namespace),
        ];
        run_cases(&cluster, &cases);
    });
}

fn config_map(name: &str, owners: &[Value], finalizers: &[&str]) -> Value {
    let metadata = json!({"name": name, "ownerReferences": owners, "finalizers": finalizers});
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
}

/// A blocking reference to an object that exists.
fn reference(client: &Client, kind: &str, name: &str) -> Value {
    let owner = client.get(kind, name);
    let (version, kind, uid) = (&owner["apiVersion"], &owner["kind"], &owner["metadata"]["uid"]);
    json!({"apiVersion": version, "kind": kind, "name": name, "uid": uid, "blockOwnerDeletion": true})
}

/// Waits until the objects of a kind have these values at a JSON pointer, in the order of their names.
#[track_caller]
fn wait_for<T: Clone + Into<Value>>(client: &Client, kind: &str, fields: &str, pointer: &str, expected: &[T]) {
    let expected = Value::from(expected);
    client.wait_for_all(kind, Selector::Fields(fields), SOON, |objects| {
        let found: Value = objects.iter().filter_map(|object| object.pointer(pointer).cloned()).collect();
        if found == expected { Ok(()) } else { Err(found.to_string()) }
    });
}

#[track_caller]
fn wait_for_config_maps(client: &Client, expected: &[&str]) {
    wait_for(client, "configmaps", "metadata.name!=kube-root-ca.crt", "/metadata/name", expected);
}

fn all_pods_stop_while_finalizers_hold_them_and_their_job(client: &Client) {
    let mut wide = job("wide", "run=1h", json!({"completions": 100, "parallelism": 100}));
    wide["metadata"]["finalizers"] = json!([HOLD]);
    wide["spec"]["template"]["metadata"]["finalizers"] = json!([HOLD]);
    client.create(&wide);
    wait_for(client, "pods", "", "/status/phase", &["Running"; 100]);
    delete_with(client, "job", "wide", "Foreground");
    wait_for(client, "pods", "", "/status/phase", &["Failed"; 100]);
    assert_eq!(client.get("job", "wide")["metadata"]["finalizers"], json!([HOLD, "foregroundDeletion"]));
}

fn references_across_namespaces_are_reported(client: &Client) {
    client.create(&job("owner", "run=1h", json!({})));
    let owner = reference(client, "job", "owner");
    client.create(
        &json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "scratch", "ownerReferences": [owner]}}),
    );
    let scratch = Client::at(client.data(), "scratch");
    let namespace = reference(client, "namespace", "scopes");
    create_all(&scratch, [config_map("across", &[owner], &[]), config_map("below", &[namespace], &[])]);
    for (namespace, object) in [("default", "scratch"), ("scratch", "across")] {
        let client = Client::at(client.data(), namespace);
        wait_for(&client, "events", "reason=OwnerRefInvalidNamespace", "/involvedObject/name", &[object]);
    }
    wait_for_config_maps(&scratch, &["below"]);
    delete_with(client, "job", "owner", "Foreground");
    client.wait_until_gone("job", "owner", SOON);
    client.delete("namespace", "scopes");
    wait_for_config_maps(&scratch, &[]);
    assert_eq!(client.get("namespace", "scratch")["status"]["phase"], "Active");
}

fn other_owners_keep_a_dependent(client: &Client) {
    create_all(client, [config_map("goes", &[], &[HOLD]), config_map("stays", &[], &[])]);
    let [goes, stays] = ["goes", "stays"].map(|name| reference(client, "configmap", name));
    let unserved = json!({"apiVersion": "example.com/v1", "kind": "Workflow", "name": "w", "uid": "w"});
    let (mut loose, mut former) = (goes.clone(), stays.clone());
    loose["blockOwnerDeletion"] = json!(false);
    former["uid"] = json!("former");
    let dependents = [
        config_map("both", &[goes.clone(), stays], &[]),
        config_map("unserved", &[goes, unserved], &[]),
        config_map("loose", &[loose], &[]),
        config_map("mismatched", &[former], &[]),
    ];
    create_all(client, dependents);
    delete_with(client, "configmap", "goes", "Foreground");
    client.wait_for("configmap", "goes", SOON, |goes| goes["metadata"]["finalizers"] == json!([HOLD]));
    wait_for_config_maps(client, &["both", "goes", "stays", "unserved"]);
    wait_for(client, "configmaps", "", "/metadata/ownerReferences/0/name", &["stays", "w"]);
    wait_for::<&str>(client, "configmaps", "", "/metadata/ownerReferences/1/name", &[]);
}

fn cycles_do_not_hang(client: &Client) {
    create_all(client, ["a", "b", "c", "self"].map(|name| config_map(name, &[], &[])));
    for (dependent, owner) in [("a", "b"), ("b", "c"), ("c", "a"), ("self", "self")] {
        let owners = json!({"ownerReferences": [reference(client, "configmap", owner)]});
        client.patch("configmap", dependent, &json!({"metadata": owners}));
    }
    delete_with(client, "configmap", "a", "Foreground");
    delete_with(client, "configmap", "self", "Foreground");
    wait_for_config_maps(client, &[]);
}

fn many_dependents_are_orphaned_and_deleted_with_their_namespace(client: &Client) {
    client.create(&config_map("owner", &[], &[]));
    let owner = [reference(client, "configmap", "owner")];
    // More than a batch of them linger, and come first.
    let finalizers = |index| if index < 85 { &[HOLD][..] } else { &[] };
    create_all(client, (0..100).map(|index| config_map(&format!("d{index:02}"), &owner, finalizers(index))));
    delete_with(client, "configmap", "owner", "Orphan");
    client.wait_until_gone("configmap", "owner", SOON);
    let left = client.list("configmaps", "");
    assert_eq!(left.len(), 101);
    assert!(
        left.iter()
            .all(|one| one["metadata"]["ownerReferences"].is_null() && one["metadata"]["deletionTimestamp"].is_null())
    );
    client.start_delete("namespace", "many");
    wait_for(client, "configmaps", "", "/metadata/deletionGracePeriodSeconds", &[0; 85]);
    wait_for(client, "configmaps", "", "/kind", &["ConfigMap"; 85]);
}

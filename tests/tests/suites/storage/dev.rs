//! Storage on a `dev` cluster.

use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::patience::seconds;

use super::{assert_has, bound_volume, claim, create, pod, try_create, volume, wait_for};

#[test]
fn a_claim_needs_no_set_up_and_goes_with_its_namespace() {
    let client = Cluster::shared("claim");
    wait_for(&client, "get sc local", "local (default) raftsman.io/local Delete WaitForFirstConsumer true");
    assert_eq!(create(&client, &claim("c", &json!({}))), "");
    wait_for(&client, "describe pvc c", "waiting for first consumer");
    client.create(&pod("p", "c", "sleep 600", &json!({})));
    let name = bound_volume(&client, "c");
    client.wait_for_pod("p", "Running");
    wait_for(&client, "get pvc c", &format!("c Bound {name} 1Gi RWO local <unset>"));
    wait_for(&client, &format!("get pv {name}"), &format!("1Gi RWO Delete Bound {}/c local", client.namespace));
    wait_for(&client, &format!("describe pv {name}"), "kubernetes.io/hostname in [");
    wait_for(&client, "describe pvc c", "Used By: p");
    wait_for(&client, "describe pvc c", "its capacity is not enforced");

    let resize = |size: &str| {
        let patch = json!({"spec": {"resources": {"requests": {"storage": size}}}});
        client.kubectl(&["patch", "pvc", "c", "-p", &patch.to_string()])
    };
    resize("3Gi").ok();
    wait_for(&client, "get pvc c", "3Gi RWO");
    assert_has(&resize("2Gi").fails(1), "field can not be less than status.capacity");

    client.kubectl(&["delete", "pvc", "c", "--wait=false"]).ok();
    // No node matches, so a scheduler that has not yet seen the deletion cannot bind it.
    let mut late = pod("late", "c", "true", &json!({}));
    late["spec"]["nodeSelector"] = json!({"exists": "nowhere"});
    client.create(&late);
    client.wait_for_event("late", "persistentvolumeclaim \"c\" is being deleted");
    wait_for(&client, "get pvc c", "c Terminating");
    client.kubectl(&["delete", "namespace", &client.namespace, "--wait=false"]).ok();
    client.wait_until_gone("pv", &name, seconds(90));
    client.wait_until_gone("namespace", &client.namespace, seconds(90));
}

#[test]
fn dev_maps_every_class_to_local_and_says_so() {
    let client = Cluster::shared("fallback");
    let warnings =
        create(&client, &claim("c", &json!({"storageClassName": "longhorn", "accessModes": ["ReadWriteMany"]})));
    assert_has(&warnings, "storage class longhorn is mapped to the fallback class local");
    assert_has(&warnings, "all Pods that use this claim run on one node");
    client.create(&pod("p", "c", "echo mapped > /srv/f; cat /srv/f", &json!({})));
    assert_eq!(client.output("p"), "mapped\n");
    assert_has(&create(&client, &claim("block", &json!({"volumeMode": "Block"}))), "Block is not supported");
    let source = json!({"dataSource": {"kind": "PersistentVolumeClaim", "name": "c"}});
    assert_has(&create(&client, &claim("clone", &source)), "will stay Pending: dataSource is not supported");
}

#[test]
fn static_volumes_are_matched_released_and_never_handed_to_a_namesake() {
    let client = Cluster::shared("static");
    let (class, directory) = (client.namespace.as_str(), tempfile::tempdir().unwrap());
    let name = |suffix: &str| format!("{class}-{suffix}");
    for (suffix, size) in [("small", "1Mi"), ("fitting", "2Gi"), ("large", "9Gi")] {
        let spec =
            json!({"storageClassName": class, "capacity": {"storage": size}, "hostPath": {"path": directory.path()}});
        let mut volume = volume(&name(suffix), &spec);
        volume["metadata"]["labels"] = json!({"size": suffix});
        client.create(&volume);
    }
    assert_eq!(create(&client, &claim("c", &json!({"storageClassName": class}))), "");
    assert_eq!(bound_volume(&client, "c"), name("fitting"));
    let grow = r#"{"spec":{"resources":{"requests":{"storage":"5Gi"}}}}"#;
    assert_has(&client.kubectl(&["patch", "pvc", "c", "-p", grow]).fails(1), "only dynamically provisioned pvc");

    client.kubectl(&["delete", "pvc", "c"]).ok();
    wait_for(&client, &format!("get pv {}", name("fitting")), "Retain Released");
    let namesake = claim("c", &json!({"storageClassName": class, "volumeName": name("fitting")}));
    assert_has(&create(&client, &namesake), "already bound to a different claim");
    wait_for(&client, "describe pvc c", "FailedBinding");
    let reserve = r#"[{"op":"remove","path":"/spec/claimRef/uid"}]"#;
    client.kubectl(&["patch", "pv", &name("fitting"), "--type=json", "-p", reserve]).ok();
    assert_eq!(bound_volume(&client, "c"), name("fitting"));

    create(
        &client,
        &claim("picky", &json!({"storageClassName": class, "selector": {"matchLabels": {"size": "large"}}})),
    );
    assert_eq!(bound_volume(&client, "picky"), name("large"));
    client.kubectl(&["delete", "pv", &name("large"), "--wait=false"]).ok();
    wait_for(&client, &format!("get pv {}", name("large")), "Terminating");
    client.kubectl(&["patch", "pv", &name("large"), "--type=merge", "-p", r#"{"metadata":{"finalizers":null}}"#]).ok();
    wait_for(&client, "get pvc picky", "picky Lost");
    client.create(&pod("p", "picky", "true", &json!({})));
    client.wait_for_event("p", "bound to non-existent persistentvolume");
}

#[test]
fn inline_nfs_needs_the_allow_list_of_a_baseline_namespace() {
    let client = Cluster::shared("nfs");
    let namespace = client.namespace.as_str();
    client.kubectl(&["label", "namespace", namespace, "pod-security.kubernetes.io/enforce=baseline"]).ok();
    // No scheduler has this name, so nothing is ever mounted.
    let mounting = |path: &str| -> Value {
        let volumes = json!([{"name": "data", "nfs": {"server": "files.invalid", "path": path}}]);
        pod("p", "", "true", &json!({"schedulerName": "none", "volumes": volumes}))
    };
    assert_has(&try_create(&client, &mounting("/a")).fails(1), "raftsman.io/allowed-nfs-exports");
    let template = json!({"spec": mounting("/a")["spec"]});
    let job =
        json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j"}, "spec": {"template": template}});
    assert_has(&create(&client, &job), "its Pods will be rejected");
    wait_for(&client, "describe job j", "mounts the NFS export");

    let allow = |list: &str| {
        client.kubectl(&["annotate", "namespace", namespace, &format!("raftsman.io/allowed-nfs-exports={list}")])
    };
    assert_has(&allow("files.invalid").fails(1), "must be SERVER:/PATH");
    allow("files.invalid:/a").ok();
    assert_has(&try_create(&client, &mounting("/a/b")).fails(1), "does not allow");
    client.create(&mounting("/a"));
}

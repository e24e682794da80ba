use std::sync::Arc;

use proto::core_v1::{PersistentVolume, PersistentVolumeClaim, Pod, PodSpec};
use proto::storage_v1::StorageClass;
use serde_json::{Value, json};

use super::*;
use crate::kind::{Kind, validate_create};
use crate::meta::Object;

fn object<K: Kind>(value: &Value) -> K {
    let mut object = proto::json::decode::<K>(value.to_string().as_bytes()).unwrap().value;
    object.set_defaults();
    object
}

fn merged(mut base: Value, more: &Value) -> Value {
    base.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    base
}

fn claim(more: &Value) -> PersistentVolumeClaim {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}});
    object(&json!({"metadata": {"namespace": "n", "name": "c", "uid": "u"}, "spec": merged(spec, more)}))
}

fn volume(name: &str, more: &Value) -> PersistentVolume {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "2Gi"}, "hostPath": {"path": "/d"}});
    object(&json!({"metadata": {"name": name}, "spec": merged(spec, more)}))
}

fn class(name: &str, provisioner: &str, annotations: &Value) -> Arc<StorageClass> {
    let metadata = json!({"name": name, "annotations": annotations});
    Arc::new(object(&json!({"metadata": metadata, "provisioner": provisioner, "parameters": {"path": "/mnt"}})))
}

#[test]
fn each_mismatch_is_named() {
    let reserved = json!({"namespace": "n", "name": "c"});
    let selector = json!({"matchLabels": {"a": "b"}});
    for (offered, wanted, expected) in [
        (json!({}), json!({}), Ok(())),
        (json!({"capacity": {"storage": "2G"}}), json!({}), Err(Mismatch::Size)),
        (json!({"volumeMode": "Block"}), json!({}), Err(Mismatch::VolumeMode)),
        (json!({}), json!({"accessModes": ["ReadWriteMany"]}), Err(Mismatch::AccessMode)),
        (json!({}), json!({"storageClassName": "fast"}), Err(Mismatch::Class(String::new()))),
        (json!({}), json!({"selector": selector}), Err(Mismatch::Selector)),
        (json!({}), json!({"selector": selector, "volumeName": "v"}), Ok(())),
        (json!({"claimRef": reserved}), json!({"storageClassName": "fast", "selector": selector}), Ok(())),
        (json!({"claimRef": {"namespace": "other", "name": "c"}}), json!({}), Err(Mismatch::Taken)),
        (json!({"claimRef": {"namespace": "n", "name": "c", "uid": "earlier"}}), json!({}), Err(Mismatch::Taken)),
    ] {
        assert_eq!(check_match(&volume("v", &offered), &claim(&wanted)), expected, "{offered} {wanted}");
    }
}

#[test]
fn a_reserved_volume_is_preferred_and_then_the_smallest() {
    let sized = |name, size: &str| volume(name, &json!({"capacity": {"storage": size}}));
    let mut volumes = vec![sized("large", "9Gi"), sized("small", "1Gi"), sized("fitting", "3Gi")];
    assert_eq!(best_match(&claim(&json!({})), &volumes).unwrap().name(), "fitting");
    volumes.push(volume(
        "reserved",
        &json!({"capacity": {"storage": "1Ti"}, "claimRef": {"namespace": "n", "name": "c"}}),
    ));
    assert_eq!(best_match(&claim(&json!({})), &volumes).unwrap().name(), "reserved");
}

#[test]
fn naming_a_volume_does_not_bind_it() {
    let named = claim(&json!({"volumeName": "v"}));
    assert!(!is_bound(&named, &volume("v", &json!({}))));
    assert!(!is_bound(&named, &volume("v", &json!({"claimRef": {"namespace": "n", "name": "c"}}))));
    let binding = bind(&named, &volume("v", &json!({})));
    assert!(is_bound(&binding.claim, &binding.volume));
}

#[test]
fn the_fallback_class_serves_only_classes_without_a_backend() {
    let classes = [
        class("local", LOCAL_PROVISIONER, &json!({FALLBACK_CLASS: "true"})),
        class("longhorn", "driver.longhorn.io", &json!({})),
        class("manual", NO_PROVISIONER, &json!({})),
    ];
    let served_by = |name: &str, classes, has_static| {
        let policy = policy(&claim(&json!({"storageClassName": name})), classes, has_static);
        policy.provisioner.map(|provisioner| provisioner.class.name().to_owned())
    };
    assert_eq!(served_by("unknown", &classes, false).as_deref(), Ok("local"));
    assert_eq!(served_by("longhorn", &classes, false).as_deref(), Ok("local"));
    assert_eq!(served_by("manual", &classes, false), Err(Obstacle::StaticOnly("manual".into())));
    assert_eq!(served_by("", &classes, false), Err(Obstacle::NoClass));
    assert_eq!(served_by("unknown", &classes, true), Err(Obstacle::UnknownClass("unknown".into())));
    assert_eq!(served_by("unknown", &classes[1..], false), Err(Obstacle::UnknownClass("unknown".into())));
}

#[test]
fn a_lasting_local_volume_goes_on_a_temporary_node_only_if_its_class_says_so() {
    let hostname = "kubernetes.io/hostname";
    let labels: std::collections::BTreeMap<String, String> =
        [(hostname.to_owned(), "spot".to_owned()), ("zone".to_owned(), "a".to_owned())].into();
    let only = |key: &str, value: &str| json!({"allowedTopologies": [{"matchLabelExpressions": [{"key": key, "values": [value]}]}]});
    let refused = Err(Unsuitable::TemporaryNode);
    for (settings, owner, is_temporary, expected) in [
        (json!({}), None, false, Ok(())),
        (json!({}), None, true, refused),
        (json!({}), Some("Job"), true, refused),
        (json!({}), Some("Pod"), true, Ok(())),
        (json!({"reclaimPolicy": "Retain"}), Some("Pod"), true, refused),
        (json!({"provisioner": SHARED_PROVISIONER}), None, true, Ok(())),
        (only(hostname, "spot"), None, true, Ok(())),
        (only(hostname, "other"), None, true, Err(Unsuitable::Topology)),
        (only("zone", "a"), None, true, refused),
        (json!({"metadata": {"annotations": {ALLOW_TEMPORARY_NODES: "true"}}}), None, true, Ok(())),
    ] {
        let class: StorageClass = object(&merged(json!({"provisioner": LOCAL_PROVISIONER}), &settings));
        let owners: Vec<Value> = owner.iter().map(|kind| json!({"kind": kind, "controller": true})).collect();
        let claim: PersistentVolumeClaim = object(&json!({"metadata": {"ownerReferences": owners}, "spec": {}}));
        let checked = Provisioner::of(&class).unwrap().check_node(&claim, &labels, is_temporary);
        assert_eq!(checked, expected, "{settings} {owner:?}");
    }
}

#[test]
fn provisioned_volumes_are_valid_and_name_their_backend() {
    let long = "n.".repeat(40) + "n";
    for (provisioner, expected) in [
        (LOCAL_PROVISIONER, Backend::Local { id: "pvc-u", node: &long, root: Some("/mnt") }),
        (SHARED_PROVISIONER, Backend::Shared { id: "pvc-u", root: "/mnt" }),
    ] {
        let class = class("c", provisioner, &json!({}));
        let binding = Provisioner::of(&class).unwrap().provision(&claim(&json!({})), &long, &Default::default());
        assert!(validate_create(&binding.volume).is_empty(), "{:?}", validate_create(&binding.volume));
        assert_eq!(backend(&binding.volume), Ok(expected));
        assert!(admits_named(&binding.volume, &long, &Default::default()));
        assert_eq!(admits_named(&binding.volume, "other", &Default::default()), provisioner == SHARED_PROVISIONER);
    }
}

#[test]
fn a_handle_or_root_cannot_leave_its_directory() {
    for (handle, path) in
        [("..", "/mnt"), ("a/b", "/mnt"), ("a", "mnt"), ("a", "/mnt/../etc"), ("a", "//."), ("a", "/a\n")]
    {
        let csi = json!({"driver": "shared.raftsman.io", "volumeHandle": handle, "volumeAttributes": {"path": path}});
        let volume = volume("v", &json!({"hostPath": null, "csi": csi}));
        assert!(matches!(backend(&volume), Err(Unsupported::Invalid { .. })), "{handle} {path}");
    }
}

#[test]
fn an_exclusive_volume_is_mounted_only_with_its_grant() {
    let pod: Pod = object(&json!({"metadata": {"uid": "p1"}, "spec": {"nodeName": "n1"}}));
    for (mode, granted, expected) in [
        (READ_WRITE_MANY, None, Ok(())),
        (READ_WRITE_ONCE, None, Err(InUse::NotGranted)),
        (READ_WRITE_ONCE, Some("n1"), Ok(())),
        (READ_WRITE_ONCE, Some("n2"), Err(InUse::OnNode("n2".into()))),
        (READ_WRITE_ONCE_POD, Some("n1/p1"), Ok(())),
        (READ_WRITE_ONCE_POD, Some("n1/p2"), Err(InUse::ByPod("n1".into()))),
    ] {
        let mut volume = volume("v", &json!({}));
        volume.metadata.as_mut().unwrap().annotations.extend(granted.map(|it| (IN_USE_BY.to_owned(), it.to_owned())));
        assert_eq!(
            check_access(&volume, &claim(&json!({"accessModes": [mode]})), &pod),
            expected,
            "{mode} {granted:?}"
        );
    }
}

#[test]
fn the_nfs_allow_list_matches_whole_exports() {
    let is_allowed = |server: &str, path: &str| {
        let spec = json!({"volumes": [{"name": "v", "nfs": {"server": server, "path": path}}]});
        let spec = proto::json::decode::<PodSpec>(spec.to_string().as_bytes()).unwrap().value;
        nfs::disallowed(&spec, "files:/team-a/, 10.0.0.1:/").is_empty()
    };
    assert!(is_allowed("FILES", "/team-a") && is_allowed("10.0.0.1", "/"));
    for (server, path) in
        [("files", "/team-ab"), ("files", "/team-a/../b"), ("files", "/team-a/link"), ("10.0.0.1", "/x")]
    {
        assert!(!is_allowed(server, path), "{server}:{path}");
    }
    assert_eq!(nfs::invalid_entry("a:/x, ,files"), Some("files"));
}

//! PriorityClass, LimitRange and ResourceQuota.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod limit_ranges;
mod priority;
mod resource_quotas;
mod servers;

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::members::Members;
use tests::process::Ran;
use tests::quotas::{object, quota, wait_for_usage};
use tests::simulated;

/// The cases share one server without nodes, so their Pods stay Pending.
#[test]
fn admission_through_kubectl() {
    let members = server();
    limit_ranges::defaults_and_bounds_apply(&namespace(&members, "ranges"));
    limit_ranges::invalid_ranges_are_rejected(&namespace(&members, "invalid-ranges"));
    resource_quotas::compute_is_charged_and_released(&namespace(&members, "compute"));
    resource_quotas::storage_and_objects_are_counted(&namespace(&members, "objects"));
    resource_quotas::scopes_select_pods(&namespace(&members, "scopes"));
    resource_quotas::invalid_quotas_are_rejected(&namespace(&members, "invalid-quotas"));
    resource_quotas::tenants_only_read_limits(&namespace(&members, "tenant"));
    priority::classes_are_validated(&members.admin(0, "default"));
    priority::pods_get_their_class(&namespace(&members, "classes"));
}

fn server() -> Members {
    let mut members = simulated::prepare(1);
    members.launch(0);
    members.wait_ready(0);
    members
}

fn namespace(members: &Members, name: &str) -> Client {
    let client = members.admin(0, name);
    client.create_namespace();
    client
}

fn kubectl(client: &Client, line: &str) -> Ran {
    client.kubectl(&line.split(' ').collect::<Vec<_>>())
}

/// Creates the objects in order, and goes on after a rejection.
fn create(client: &Client, objects: &[Value]) -> Ran {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
    client.kubectl_with(&["create", "--validate=false", "-f", "-"], &list.to_string())
}

/// A Pod whose one container has these resources. `spec` has its other fields.
fn pod(name: &str, resources: Value, mut spec: Value) -> Value {
    spec["containers"] = json!([{"name": "main", "image": "none", "resources": resources}]);
    object("Pod", name, spec)
}

fn claim(name: &str, class: &str, size: &str) -> Value {
    let spec = json!({"storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}});
    object("PersistentVolumeClaim", name, spec)
}

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    let squeezed = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in parts {
        assert!(squeezed(text).contains(&squeezed(part)), "{part:?} is not in:\n{text}");
    }
}

//! PriorityClasses and Priority admission.

use serde_json::{Value, json};
use tests::cluster::Client;

use super::{create, has, kubectl, pod};

fn class(name: &str, value: i32, is_default: bool) -> Value {
    let metadata = json!({"name": name});
    json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": metadata, "value": value, "globalDefault": is_default})
}

pub fn classes_are_validated(client: &Client) {
    kubectl(client, "create priorityclass polite --value=50 --preemption-policy=Never").ok();
    let classes = [
        class("high", 100, false),
        class("usual", 10, true),
        class("second", 20, true),
        class("huge", 1_000_000_001, false),
        class("system-mine", 1, false),
    ];
    has(
        &create(client, &classes).fails(1),
        &[
            "PriorityClass usual is already marked as default. Only one default can exist",
            "value: Forbidden: maximum allowed value of a user defined priority is 1000000000",
            "system-mine is not a known system priority class",
        ],
    );
    has(
        &kubectl(client, "get pc").ok(),
        &[
            "NAME VALUE GLOBAL-DEFAULT AGE PREEMPTIONPOLICY",
            "usual 10 true",
            "system-cluster-critical 2000000000 false",
            "system-node-critical 2000001000 false",
        ],
    );
    has(&kubectl(client, r#"patch pc high -p {"value":1}"#).fails(1), &["may not be changed in an update"]);
    has(&kubectl(client, "delete pc system-node-critical").fails(1), &["system priority class and cannot be deleted"]);
}

/// Uses the classes of [`classes_are_validated`].
pub fn pods_get_their_class(client: &Client) {
    kubectl(client, "label namespace classes pod-security.kubernetes.io/enforce=baseline").ok();
    let forged = json!({"priority": 9000, "resolvedPriorityClass": {"name": "high", "value": 9000}});
    // The spec, and then the stored class name, priority, preemption policy and resolved class.
    let cases = [
        (
            "both",
            json!({"priorityClassName": "high", "priority": 7}),
            json!(["high", 100, "PreemptLowerPriority", "high"]),
        ),
        ("default", json!({}), json!(["usual", 10, "PreemptLowerPriority", "usual"])),
        ("forged", forged, json!(["usual", 9000, "PreemptLowerPriority", "usual"])),
        ("polite", json!({"priorityClassName": "polite"}), json!(["polite", 50, "Never", "polite"])),
        (
            "system",
            json!({"priorityClassName": "system-node-critical"}),
            json!(["system-node-critical", 10, "PreemptLowerPriority", "usual"]),
        ),
        (
            "unknown",
            json!({"priorityClassName": "absent", "priority": 7}),
            json!(["absent", 7, "PreemptLowerPriority", "usual"]),
        ),
    ];
    let created = create(client, &cases.clone().map(|(name, spec, _)| pod(name, json!({}), spec)));
    has(
        &created.stderr,
        &[
            r#"Warning: spec.priority: 7 is replaced by 100, the value of PriorityClass "high""#,
            r#"Warning: spec.priorityClassName: "system-node-critical" is ignored"#,
            r#"Warning: spec.priorityClassName: PriorityClass "absent" does not exist"#,
        ],
    );
    created.ok();
    let pods = client.list("pods", "");
    let stored = |pod: &Value| {
        let spec = &pod["spec"];
        json!([
            spec["priorityClassName"],
            spec["priority"],
            spec["preemptionPolicy"],
            spec["resolvedPriorityClass"]["name"]
        ])
    };
    assert_eq!(pods.iter().map(stored).collect::<Vec<_>>(), cases.map(|(.., expected)| expected));

    // An update can neither forge the class nor lose it, also after the class is gone.
    kubectl(client, "delete pc high usual").ok();
    kubectl(client, r#"patch pod forged -p {"spec":{"resolvedPriorityClass":{"value":9000}}}"#).ok();
    kubectl(client, r#"patch pod both -p {"spec":{"resolvedPriorityClass":null}}"#).ok();
    let values: Vec<_> =
        client.list("pods", "").iter().map(|pod| pod["spec"]["resolvedPriorityClass"]["value"].clone()).collect();
    assert_eq!(values, [100, 10, 10, 50, 10, 10]);

    kubectl(client, "label namespace classes pod-security.kubernetes.io/enforce-").ok();
    client.create(&pod("critical", json!({}), json!({"priorityClassName": "system-node-critical"})));
    assert_eq!(client.get("pod", "critical")["spec"]["priority"], 2_000_001_000);
}

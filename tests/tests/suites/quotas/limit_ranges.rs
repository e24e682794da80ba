//! LimitRange admission.

use serde_json::json;
use tests::cluster::{Client, Cluster};
use tests::patience::{eventually, seconds};
use tests::simulated;

use super::{claim, create, has, kubectl, object, pod};

pub fn defaults_and_bounds_apply(client: &Client) {
    let limits = json!([
        {"type": "Container", "defaultRequest": {"cpu": "1"}, "min": {"cpu": "100m"}, "max": {"cpu": "4"}},
        {"type": "Pod", "max": {"cpu": "6"}},
        {"type": "PersistentVolumeClaim", "min": {"storage": "1Gi"}, "max": {"storage": "2Gi"}},
    ]);
    let mut greedy = simulated::job("greedy", "", json!({"suspend": true}));
    greedy["spec"]["template"]["spec"]["containers"][0]["resources"] = json!({"limits": {"cpu": "5"}});
    let mut pair = pod("pair", json!({}), json!({}));
    pair["spec"]["containers"].as_array_mut().unwrap().push(json!({"name": "second", "image": "none"}));
    let objects = [
        claim("older", "local", "9Gi"),
        object("LimitRange", "range", json!({"limits": limits})),
        pod("bare", json!({}), json!({})),
        pod("limited", json!({"limits": {"cpu": "3"}}), json!({})),
        pod("large", json!({"limits": {"cpu": "5"}}), json!({})),
        pod("small", json!({"requests": {"cpu": "10m"}}), json!({})),
        pair,
        claim("fits", "local", "1Gi"),
        claim("huge", "local", "3Gi"),
        greedy,
    ];
    let rejected = create(client, &objects).fails(1);
    has(
        &rejected,
        &[
            r#"pods "large" is forbidden: maximum cpu usage per Container is 4, but limit is 5"#,
            r#"pods "small" is forbidden: minimum cpu usage per Container is 100m, but request is 10m"#,
            r#"pods "pair" is forbidden: maximum cpu usage per Pod is 6, but limit is 8"#,
            "maximum storage usage per PersistentVolumeClaim is 2Gi, but request is 3Gi",
            "Warning: its Pods will be rejected: maximum cpu usage per Container is 4",
        ],
    );
    assert_eq!(rejected.matches("is forbidden").count(), 4, "{rejected}");
    let pods = client.list("pods", "");
    let resources: Vec<_> = pods.iter().map(|pod| pod["spec"]["containers"][0]["resources"].clone()).collect();
    let expected = [("1", "4"), ("3", "3")]
        .map(|(request, limit)| json!({"requests": {"cpu": request}, "limits": {"cpu": limit}}));
    assert_eq!(resources, expected);
    assert_eq!(
        pods[0]["metadata"]["annotations"]["kubernetes.io/limit-ranger"],
        "LimitRanger plugin set: cpu request for container main; cpu limit for container main"
    );
    let raise = r#"patch pod bare -p {"spec":{"containers":[{"name":"main","resources":{"limits":{"cpu":"9"}}}]}}"#;
    has(&kubectl(client, raise).fails(1), &["pod updates may not change fields"]);
    kubectl(client, "label pvc older still=writable").ok();
    has(&kubectl(client, "describe limits").ok(), &["Container cpu 100m 4 1 4 -"]);
}

#[test]
fn an_ephemeral_container_has_the_limit_of_its_pod() {
    let client = Cluster::shared("limited-debug");
    let range = object("LimitRange", "range", json!({"limits": [{"type": "Container", "max": {"memory": "64Mi"}}]}));
    let mut target = pod("target", json!({}), json!({"terminationGracePeriodSeconds": 1}));
    target["spec"]["containers"][0]["command"] = json!(["sleep", "600"]);
    create(&client, &[range, target]).ok();
    client.wait_for_pod("target", "Running");
    let script = "cd /sys/fs/cgroup; cat memory.max 2>/dev/null || cat memory/memory.limit_in_bytes";
    client
        .kubectl(&["debug", "target", "--image=any", "-c", "look", "--profile=baseline", "--", "sh", "-c", script])
        .ok();
    let limit = eventually(seconds(120), || match client.logs("target", Some("look"))? {
        log if log.ends_with('\n') => Ok(log),
        log => Err(log),
    });
    assert_eq!(limit, "67108864\n");
    client.start_delete("pod", "target");
}

pub fn invalid_ranges_are_rejected(client: &Client) {
    let limits = json!([
        {"type": "Container", "min": {"cpu": "2"}, "max": {"cpu": "1", "pods": "1"}, "maxLimitRequestRatio": {"memory": "500m"}},
        {"type": "Pod", "default": {"cpu": "1"}},
        {"type": "Pod"},
        {"type": "PersistentVolumeClaim"},
        {"type": "Node"},
    ]);
    has(
        &create(client, &[object("LimitRange", "range", json!({"limits": limits}))]).fails(1),
        &[
            "min value 2 is greater than max value 1",
            r#"spec.limits[0].max[pods]: Invalid value: "pods": must be a standard resource for containers"#,
            "ratio 500m is less than 1",
            "spec.limits[1].default: Forbidden: may not be specified when `type` is 'Pod'",
            r#"spec.limits[2].type: Duplicate value: "Pod""#,
            "spec.limits[3].limits: Required value",
            "must be a standard limit type or fully qualified",
        ],
    );
}

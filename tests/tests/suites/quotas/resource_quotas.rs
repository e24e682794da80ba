//! ResourceQuota admission and status, on one server.

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::simulated;

use super::{claim, create, has, kubectl, object, pod, quota, wait_for_usage};

pub fn compute_is_charged_and_released(client: &Client) {
    let sized = |name, cpu: &str, gpus: &str| {
        pod(name, json!({"requests": {"cpu": cpu}, "limits": {"memory": "512Mi", "example.com/gpu": gpus}}), json!({}))
    };
    client.create(&sized("older", "500m", "1"));
    kubectl(
        client,
        "create quota compute --hard=requests.cpu=2,limits.memory=2Gi,requests.example.com/gpu=1,count/pods=9",
    )
    .ok();
    let evasive =
        pod("evasive", json!({"requests": {"cpu": "0"}}), json!({"resources": {"limits": {"memory": "1Mi"}}}));
    let pods = [sized("fits", "1", "0"), sized("large", "1", "1"), pod("vague", json!({}), json!({})), evasive];
    has(
        &create(client, &pods).fails(1),
        &[
            r#"(Forbidden): error when creating "STDIN": pods "large" is forbidden: exceeded quota: compute,
           requested: requests.cpu=1,requests.example.com/gpu=1, used: requests.cpu=1500m,requests.example.com/gpu=1,
           limited: requests.cpu=2,requests.example.com/gpu=1"#,
            r#"pods "vague" is forbidden: failed quota: compute: must specify limits.memory for: main; requests.cpu for: main"#,
            r#"pods "evasive" is forbidden: failed quota: compute: must specify limits.memory for: main"#,
        ],
    );
    let used = |pods, memory, cpu, gpus| json!({"count/pods": pods, "limits.memory": memory, "requests.cpu": cpu, "requests.example.com/gpu": gpus});
    wait_for_usage(client, "compute", &used("2", "1Gi", "1500m", "1"));
    has(
        &kubectl(client, "get quota").ok(),
        &[
            "NAME REQUEST LIMIT AGE",
            "compute count/pods: 2/9, requests.cpu: 1500m/2, requests.example.com/gpu: 1/1 limits.memory: 1Gi/2Gi",
        ],
    );
    has(&kubectl(client, "describe quota compute").ok(), &["requests.cpu 1500m 2"]);
    has(&kubectl(client, "describe namespace compute").ok(), &["limits.memory 1Gi 2Gi", "No LimitRange resource."]);

    // The status only reports: forging it frees nothing, and it is repaired.
    kubectl(client, r#"patch quota compute --subresource=status -p {"status":{"used":{"requests.cpu":"0"}}}"#).ok();
    has(&create(client, &[sized("large", "1", "0")]).fails(1), &["exceeded quota"]);
    wait_for_usage(client, "compute", &used("2", "1Gi", "1500m", "1"));

    kubectl(client, r#"patch pod older --subresource=status -p {"status":{"phase":"Succeeded"}}"#).ok();
    client.create(&sized("large", "1", "1"));
    kubectl(client, "delete pod fits").ok();
    wait_for_usage(client, "compute", &used("2", "512Mi", "1", "1"));
    kubectl(client, "delete namespace compute --timeout=120s").ok();
}

pub fn storage_and_objects_are_counted(client: &Client) {
    let gold = "gold.storageclass.storage.k8s.io/requests.storage";
    let hard = json!({"requests.storage": "5Gi", gold: "2Gi", "count/jobs.batch": "1", "configmaps": "2", "services.nodeports": "0"});
    let map = |name: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
    let job = |name| simulated::job(name, "", json!({"suspend": true}));
    let service = object("Service", "web", json!({"clusterIP": "None", "ports": [{"port": 80}]}));
    let claims =
        [claim("a", "gold", "2Gi"), claim("b", "gold", "1Gi"), claim("c", "local", "3Gi"), claim("d", "local", "1Gi")];
    let objects = [&[quota("q", hard), job("one"), job("two"), map("one"), map("two"), service][..], &claims].concat();
    let rejected = create(client, &objects).fails(1);
    has(
        &rejected,
        &[
            r#"jobs.batch "two" is forbidden: exceeded quota: q, requested: count/jobs.batch=1, used: count/jobs.batch=1"#,
            r#"configmaps "two" is forbidden: exceeded quota: q, requested: configmaps=1, used: configmaps=2"#,
            &format!(r#""b" is forbidden: exceeded quota: q, requested: {gold}=1Gi, used: {gold}=2Gi"#),
            r#""d" is forbidden: exceeded quota: q, requested: requests.storage=1Gi, used: requests.storage=5Gi"#,
        ],
    );
    assert_eq!(rejected.matches("is forbidden").count(), 4, "{rejected}");
    let used = json!({"requests.storage": "5Gi", gold: "2Gi", "count/jobs.batch": "1", "configmaps": "2", "services.nodeports": "0"});
    wait_for_usage(client, "q", &used);

    // A quota below the usage stops only additions.
    kubectl(client, r#"patch quota q -p {"spec":{"hard":{"requests.storage":"1Gi"}}}"#).ok();
    kubectl(client, "label pvc c still=writable").ok();
}

pub fn scopes_select_pods(client: &Client) {
    kubectl(client, "create priorityclass urgent --value=1000").ok();
    let scoped = |name, pods: &str, mut spec: Value| {
        spec["hard"] = json!({"pods": pods});
        object("ResourceQuota", name, spec)
    };
    let rule = json!({"scopeName": "PriorityClass", "operator": "In", "values": ["urgent"]});
    let urgent = |name| pod(name, json!({}), json!({"priorityClassName": "urgent"}));
    let objects = [
        scoped("urgent", "1", json!({"scopeSelector": {"matchExpressions": [rule]}})),
        scoped("timed", "0", json!({"scopes": ["Terminating"]})),
        urgent("first"),
        urgent("second"),
        pod("ordinary", json!({}), json!({})),
    ];
    let rejected = create(client, &objects).fails(1);
    has(&rejected, &[r#"pods "second" is forbidden: exceeded quota: urgent"#]);
    wait_for_usage(client, "urgent", &json!({"pods": "1"}));
    let enter_scope = r#"patch pod ordinary -p {"spec":{"activeDeadlineSeconds":60}}"#;
    has(&kubectl(client, enter_scope).fails(1), &["exceeded quota: timed"]);
    has(
        &kubectl(client, r#"patch quota timed -p {"spec":{"scopes":["BestEffort"]}}"#).fails(1),
        &["field is immutable"],
    );
    kubectl(client, "delete priorityclass urgent").ok();
}

pub fn invalid_quotas_are_rejected(client: &Client) {
    let rule = json!({"scopeName": "PriorityClass", "operator": "In"});
    let spec = json!({
        "hard": {"pods": "1500m", "cpu": "-1", "gpus": "1"},
        "scopes": ["BestEffort", "NotBestEffort", "Weekend"],
        "scopeSelector": {"matchExpressions": [rule]},
    });
    let objects = [object("ResourceQuota", "invalid", spec), quota("useless", json!({"nvidia.com/gpu": "1"}))];
    has(
        &create(client, &objects).fails(1),
        &[
            r#"spec.hard[pods]: Invalid value: "1500m": must be an integer"#,
            r#"spec.hard[cpu]: Invalid value: "-1": must be greater than or equal to 0"#,
            "must be a standard resource for quota",
            "unsupported scope applied to resource",
            "conflicting scopes",
            "spec.scopeSelector.matchExpressions.values: Required value",
            "Warning: spec.hard[nvidia.com/gpu]: limits nothing",
        ],
    );
}

pub fn tenants_only_read_limits(client: &Client) {
    let limits = [quota("q", json!({"pods": "0"})), object("LimitRange", "range", json!({"limits": []}))];
    create(client, &limits).ok();
    kubectl(client, "create rolebinding tenant --clusterrole=admin --user=tenant").ok();
    has(&kubectl(client, "--as=tenant get quota,limits -o name").ok(), &["resourcequota/q", "limitrange/range"]);
    for line in [
        "delete quota/q limits/range",
        r#"patch quota q -p {"spec":{"hard":{"pods":"9"}}}"#,
        "create priorityclass mine --value=1000",
    ] {
        has(&kubectl(client, &format!("--as=tenant {line}")).fails(1), &[r#"User "tenant" cannot"#]);
    }
    assert_eq!(client.list("quota", "").len() + client.list("limits", "").len(), 2);
}

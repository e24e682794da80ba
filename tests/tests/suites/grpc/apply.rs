//! `ManifestService/Apply` with ordinary manifests.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::process::Ran;

use super::{ABORTED, INVALID_ARGUMENT, RESOURCE_EXHAUSTED, messages, rpc};

/// Every namespaced kind, and what a typed request would need translated.
const MANIFEST: &str = "\
apiVersion: batch/v1
kind: Job
metadata: {name: job, labels: {tier: a, old: b}}
spec:
  suspend: true
  template: &template
    spec:
      restartPolicy: Never
      schedulerName: none
      volumes: [{name: host, hostPath: {path: /tmp}}, {name: files, csi: {driver: files}}]
      containers:
      - name: main
        image: busybox
        env: [{name: A, value: '1'}, {name: A, value: '2'}]
        resources: {limits: {cpu: 0.5}}
        readinessProbe: {tcpSocket: {port: web}}
---
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: ConfigMap, metadata: {name: map}, data: {k: v}}
- {apiVersion: v1, kind: Secret, metadata: {name: secret}, stringData: {k: v}}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: account}}
- {apiVersion: v1, kind: Service, metadata: {name: service}, spec: {clusterIP: None, ports: [{port: 80}]}}
- {apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: lease}}
- apiVersion: v1
  kind: PodTemplate
  metadata: {name: template}
  template: &pod
    spec: {restartPolicy: Never, schedulerName: none, containers: [{name: main, image: busybox}]}
- {apiVersion: v1, kind: Pod, metadata: {name: pod}, <<: *pod}
- apiVersion: batch/v1
  kind: CronJob
  metadata: {name: cron}
  spec: {schedule: '@yearly', jobTemplate: {spec: {template: *pod}}}
- apiVersion: events.k8s.io/v1
  kind: Event
  metadata: {name: event}
  eventTime: '2026-01-01T00:00:00.000000Z'
  reportingController: test
  reportingInstance: test
  action: Tested
  reason: Tested
  type: Normal
  regarding: {kind: Pod, name: pod, namespace: NAMESPACE}
- {apiVersion: v1, kind: Namespace, metadata: {name: NAMESPACE-other}}
";
const OBJECTS: usize = 11;

fn apply(client: &Client, manifest: &str, mut request: Value) -> Ran {
    request["manifest"] = json!(manifest.replace("NAMESPACE", &client.namespace));
    request["namespace"] = json!(client.namespace);
    rpc(client, "ManifestService/Apply", &request)
}

fn actions(stdout: &str) -> Vec<String> {
    messages(stdout).iter().map(|result| result["action"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_manifest_is_applied_like_kubectl_applies_it() {
    let client = Cluster::shared("grpc-apply");
    assert_eq!(actions(&apply(&client, MANIFEST, json!({"dry_run": ["All"]})).ok()), ["created"; OBJECTS]);
    client.kubectl(&["get", "job", "job"]).fails(1);
    let created = apply(&client, MANIFEST, json!({})).ok();
    assert_eq!(actions(&created), ["created"; OBJECTS]);
    assert!(messages(&created)[0]["warnings"].to_string().contains("will not start"), "{created}");
    let pod = &client.get("job", "job")["spec"]["template"]["spec"];
    assert_eq!(
        [&pod["volumes"][0]["hostPath"]["path"], &pod["containers"][0]["resources"]["limits"]["cpu"]],
        ["/tmp", "500m"]
    );
    assert_eq!(actions(&apply(&client, MANIFEST, json!({})).ok()), ["unchanged"; OBJECTS]);

    client.kubectl(&["label", "--overwrite", "job", "job", "tier=edited", "foreign=c"]).ok();
    let job = MANIFEST.split("---").next().unwrap().replace(", old: b", "");
    apply(&client, &job, json!({"fail_on_conflict": true})).fails(ABORTED);
    assert_eq!(actions(&apply(&client, &job, json!({})).ok()), ["configured"]);
    assert_eq!(client.get("job", "job")["metadata"]["labels"], json!({"tier": "a", "foreign": "c"}));

    let exported = client.kubectl(&["get", "configmap", "map", "-o", "json", "--show-managed-fields"]).ok();
    client.kubectl(&["delete", "configmap", "map"]).ok();
    assert_eq!(actions(&apply(&client, &exported, json!({})).ok()), ["created"]);
}

#[test]
fn a_failure_is_reported_for_its_object_and_for_the_call() {
    let client = Cluster::shared("grpc-apply-errors");
    let map =
        |metadata: &str, more: &str| format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{{metadata}}}\n{more}\n");
    let documents = [
        map("name: first", "dta: {}"),
        map("name: Bad_Name", ""),
        map("name: elsewhere, namespace: kube-system", ""),
        "apiVersion: apps/v1\nkind: Deployment\n".to_owned(),
        map("generateName: last-", ""),
    ];
    let ran = apply(&client, &documents.join("---\n"), json!({}));
    assert_eq!(actions(&ran.stdout), ["created", "failed", "failed", "failed", "created"], "{ran}");
    let results = messages(&ran.stdout);
    assert_eq!(results[0]["warnings"], json!(["unknown field \"dta\""]));
    assert_eq!(results[1]["error"]["details"]["causes"][0]["field"], "metadata.name");
    assert!(ran.stdout.contains("does not match") && ran.stdout.contains("is not served"), "{ran}");
    client.get("configmap", results[4]["name"].as_str().unwrap());
    assert!(ran.fails(INVALID_ARGUMENT).contains("3 of 5 objects failed, 2 applied; first failure at line 6"));

    let never = map("name: never", "");
    let cases = [
        (map("name: never", "dta: {}"), json!({"field_validation": "Strict"}), INVALID_ARGUMENT, "unknown field"),
        (format!("{never}---\na: [\n"), json!({}), INVALID_ARGUMENT, "nothing was applied"),
        ("# nothing\n".to_owned(), json!({}), INVALID_ARGUMENT, "no objects"),
        (vec![never.as_str(); 1001].join("---\n"), json!({}), RESOURCE_EXHAUSTED, "1001 objects"),
        (format!("{never}#{}", "x".repeat(3 << 20)), json!({}), RESOURCE_EXHAUSTED, "split it"),
    ];
    for (manifest, request, code, words) in cases {
        let error = apply(&client, &manifest, request).fails(code);
        assert!(error.contains(words), "{error}");
    }
    client.kubectl(&["get", "configmap", "never"]).fails(1);
}

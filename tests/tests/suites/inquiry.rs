//! What people ask before they do something: what is this field, may I, who am I. And tokens for those who ask later.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use serde_json::Value;
use tests::cluster::{Cluster, job};

#[test]
fn explain_tells_our_comments() {
    let client = Cluster::shared("explain");
    let explained = client.kubectl_anywhere(&["explain", "job.spec.dependsOn"]).ok();
    let words = explained.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in [
        "GROUP: batch KIND: Job VERSION: v1",
        "FIELD: dependsOn <[]JobDependency>",
        "The Jobs in the same namespace that must finish before this Job starts.",
        "name <string> The name of a Job in the same namespace. The Job does not need to exist yet.",
        "whenFailed <string>",
    ] {
        assert!(words.contains(part), "{part} is not in\n{explained}");
    }
    let whole = client.kubectl_anywhere(&["explain", "cronjob", "--recursive"]).ok();
    for part in
        ["schedule\t<string>", "dependsOn\t<[]JobDependency>", "runAsUser\t<integer>", "limits\t<map[string]Quantity>"]
    {
        assert!(whole.contains(part), "{part} is not in\n{whole}");
    }
    let old = client.kubectl_anywhere(&["explain", "job.spec.dependsOn", "--output=plaintext-openapiv2"]).ok();
    assert!(old.contains("RESOURCE: dependsOn <[]Object>") && old.contains("must finish"), "{old}");
    for kind in ["pod.spec.containers.livenessProbe", "configmap", "events", "lease.spec", "node.status"] {
        client.kubectl_anywhere(&["explain", kind]).ok();
    }
    let unknown = client.kubectl_anywhere(&["explain", "job.spec.nothing"]).fails(1);
    assert!(unknown.contains(r#"field "nothing" does not exist"#), "{unknown}");
}

/// kubectl compares what was applied with what is there by the schema that the server tells, so our own fields merge like others.
#[test]
fn our_own_fields_can_be_applied_again() {
    let client = Cluster::shared("own-fields");
    let waiting = |names: &[&str]| {
        let on: Vec<Value> = names.iter().map(|name| serde_json::json!({"name": name})).collect();
        job("j", "true", &format!(r#""suspend": true, "dependsOn": {}"#, Value::Array(on)))
    };
    client.kubectl_with(&["apply", "-f", "-"], &waiting(&["a", "b"])).ok();
    let again = client.kubectl_with(&["apply", "-f", "-"], &waiting(&["c", "b"]));
    assert!(!again.stderr.contains("warning"), "{again}");
    assert_eq!(again.ok(), "job.batch/j configured\n");
    let on = client.get("job", "j")["spec"]["dependsOn"].as_array().unwrap().clone();
    let mut names: Vec<&str> = on.iter().map(|on| on["name"].as_str().unwrap()).collect();
    names.sort_unstable();
    assert_eq!(names, ["b", "c"]);
}

#[test]
fn pages_of_the_server_are_read_by_hand() {
    let client = Cluster::shared("raw");
    let raw = |path: &str| client.kubectl_anywhere(&["get", "--raw", path]).ok();
    assert!(raw("/metrics").contains("apiserver_request_total"));
    assert_eq!(raw("/livez?verbose"), "[+]ping ok\nlivez check passed\n");
    assert!(raw("/readyz?verbose").contains("[+]etcd ok"));
    for (path, field) in [("/version", "gitVersion"), ("/openapi/v2", "definitions"), ("/openapi/v3", "paths")] {
        let page: Value = serde_json::from_str(&raw(path)).unwrap();
        assert!(!page[field].is_null(), "{path}");
    }
}

#[test]
fn one_may_ask_what_one_may() {
    let client = Cluster::shared("may");
    let list = client.kubectl(&["auth", "can-i", "--list"]).ok();
    assert!(list.contains("*.*") && list.contains("[*]"), "{list}");
    assert_eq!(client.kubectl(&["auth", "can-i", "create", "jobs.batch"]).ok(), "yes\n");

    let token = client.kubectl(&["create", "token", "default", "--duration=10m"]).ok();
    let token = token.trim();
    let account = format!("system:serviceaccount:{}:default", client.namespace);
    let who = client.kubectl_as(token, &["auth", "whoami", "-o", "json"]).ok();
    let who: Value = serde_json::from_str(&who).unwrap();
    assert_eq!(who["status"]["userInfo"]["username"], account);
    let refused =
        client.kubectl_as(token, &["auth", "can-i", "create", "jobs.batch", "--namespace", &client.namespace]);
    assert_eq!((refused.code, refused.stdout.as_str()), (Some(1), "no\n"), "{refused}");
    let list = client.kubectl_as(token, &["auth", "can-i", "--list"]).ok();
    assert!(list.contains("selfsubjectaccessreviews.authorization.k8s.io") && !list.contains("*.*"), "{list}");
    assert!(list.contains("/healthz") && list.contains("/apis/*"), "{list}");
    let as_other = client.kubectl(&["auth", "can-i", "delete", "pods", &format!("--as={account}")]);
    assert_eq!((as_other.code, as_other.stdout.as_str()), (Some(1), "no\n"), "{as_other}");
}

#[test]
fn tokens_are_for_somebody_and_end_with_something() {
    let client = Cluster::shared("tokens");
    let whoami = |token: &str| client.kubectl_as(token.trim(), &["auth", "whoami"]);
    let elsewhere = client.kubectl(&["create", "token", "default", "--audience=vault"]).ok();
    assert!(whoami(&elsewhere).fails(1).contains("Unauthorized"), "it is for vault");
    let short = client.kubectl(&["create", "token", "default", "--duration=1m"]).fails(1);
    assert!(short.contains("may not specify a duration less than 10 minutes"), "{short}");
    let long = client.kubectl(&["create", "token", "default", "--duration=48h"]);
    assert!(long.stderr.contains("of 172800 seconds shortened to 86400 seconds"), "{long}");
    whoami(&long.ok()).ok();

    client.kubectl(&["create", "secret", "generic", "s", "--from-literal=a=b"]).ok();
    let bound = ["create", "token", "default", "--bound-object-kind=Secret", "--bound-object-name=s"];
    let token = client.kubectl(&bound).ok();
    whoami(&token).ok();
    client.kubectl(&["delete", "secret", "s"]).ok();
    assert!(whoami(&token).fails(1).contains("Unauthorized"), "it has ended with the Secret");

    let nodes = client.kubectl_anywhere(&["get", "nodes", "-o", "json"]).ok();
    let nodes: Value = serde_json::from_str(&nodes).unwrap();
    let (name, uid) = (&nodes["items"][0]["metadata"]["name"], &nodes["items"][0]["metadata"]["uid"]);
    let name = format!("--bound-object-name={}", name.as_str().unwrap());
    let of_node = |uid: &str| {
        let uid = format!("--bound-object-uid={uid}");
        client.kubectl(&["create", "token", "default", "--bound-object-kind=Node", &name, &uid])
    };
    whoami(&of_node(uid.as_str().unwrap()).ok()).ok();
    assert!(of_node("another").fails(1).contains("UID"), "another node of that name");
}

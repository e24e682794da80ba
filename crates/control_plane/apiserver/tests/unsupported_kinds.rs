//! Deployments and the other kinds that list as empty, in the forms that informers, k9s and typed clients request.

use serde_json::{Value, json};

use crate::face::{JSON, get, send};
use crate::plane;

const INITIAL: &str = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";

#[tokio::test(flavor = "multi_thread")]
async fn every_form_of_a_list_is_empty_and_writes_are_rejected() {
    let plane = plane::start().await;
    let server = plane.address;
    for kind in api::unsupported_kinds::ALL {
        let info = &kind.info;
        let root = format!("/{}/{}", if info.group.is_empty() { "api" } else { "apis" }, info.api_version());
        let discovery = get(server, &root).await.json();
        let entry = discovery["resources"].as_array().unwrap().iter().find(|entry| entry["kind"] == info.kind);
        assert_eq!(entry.expect(info.kind)["verbs"], json!(["get", "list", "watch"]));

        let in_namespace = format!("{root}/namespaces/default/{}", info.resource);
        assert_eq!(get(server, &in_namespace).await.code, if info.namespaced { 200 } else { 404 });
        let path = if info.namespaced { in_namespace } else { format!("{root}/{}", info.resource) };
        let list = get(server, &format!("{root}/{}?limit=500&resourceVersion=0", info.resource)).await.json();
        assert_eq!((&list["kind"], &list["items"]), (&json!(format!("{}List", info.kind)), &json!([])));
        assert!(list["metadata"]["resourceVersion"].as_str().unwrap().parse::<i64>().unwrap() > 0);
        for (view, field) in [("Table", "rows"), ("PartialObjectMetadataList", "items")] {
            let accept = format!("application/json;as={view};v=v1;g=meta.k8s.io");
            let list = send(server, "GET", &path, &[("accept", &accept)], "").await.json();
            assert_eq!((&list["kind"], &list[field]), (&json!(view), &json!([])));
        }
        let binary = send(server, "GET", &path, &[("accept", "application/vnd.kubernetes.protobuf")], "").await;
        assert!(binary.body.starts_with(b"k8s\0"));
        assert_eq!(get(server, &format!("{path}?labelSelector=a%20b%20c")).await.code, 400);

        let object = format!("{path}/web");
        for (method, path, code) in [("GET", &object, 404), ("DELETE", &object, 404), ("DELETE", &path, 200)] {
            assert_eq!(send(server, method, path, JSON, "").await.code, code, "{method} {path}");
        }
        for (method, path) in [("POST", &path), ("PUT", &object), ("PATCH", &object)] {
            let rejected = send(server, method, path, JSON, "{}").await.status();
            assert_eq!(rejected, (405, "MethodNotAllowed".to_owned(), kind.explanation()));
        }
    }
    let watched = get(server, &format!("/apis/apps/v1/deployments?watch=true&timeoutSeconds=1&{INITIAL}")).await;
    let event: Value = serde_json::from_slice(&watched.body).expect("one event");
    assert_eq!((&event["type"], &event["object"]["kind"]), (&json!("BOOKMARK"), &json!("Deployment")));
    assert_eq!(event["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"], "true");
}

//! The calls that k9s makes (0.50): at its start, and for its views of Pods, Jobs, CronJobs, nodes and events. It lists and watches
//! by client-go's informers, and takes events as a Table.

use serde_json::{Value, json};

use crate::face::{JSON, get, post, send};
use crate::plane;

const DISCOVERY: &[(&str, &str)] = &[(
    "accept",
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList,application/json",
)];
const TABLE: &[(&str, &str)] = &[(
    "accept",
    "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json",
)];

#[tokio::test(flavor = "multi_thread")]
async fn k9s_gets_what_it_asks_for() {
    let plane = plane::start().await;
    let server = plane.address;
    let namespace = plane::namespace(&plane, "k9s").await;
    let container = json!({"name": "c", "image": "i"});
    let template = json!({"spec": {"restartPolicy": "Never", "containers": [container]}});
    let job = json!({"metadata": {"name": "j"}, "spec": {"template": template}});
    let made = post(server, &format!("/apis/batch/v1/namespaces/{namespace}/jobs"), &job).await;
    assert_eq!(made.code, 201, "{}", made.text());

    assert_eq!(get(server, "/version").await.json()["major"], "1");
    for path in ["/api", "/apis"] {
        let groups = send(server, "GET", path, DISCOVERY, "").await.json();
        assert_eq!(groups["kind"], "APIGroupDiscoveryList");
    }
    let groups = get(server, "/apis").await.json();
    let named = |group: &Value| group["name"] == "metrics.k8s.io" && group["versions"][0]["version"] == "v1beta1";
    assert!(groups["groups"].as_array().expect("groups").iter().any(named), "it shows what Pods use");

    // It has no custom resources to show, and goes on without.
    let asked = "limit=500&resourceVersion=0";
    let custom = get(server, &format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions?{asked}")).await;
    assert_eq!(custom.json()["items"], json!([]));

    let views = [
        ("", "v1", "namespaces"),
        ("", "v1", "nodes"),
        ("", "v1", "pods"),
        ("batch", "v1", "jobs"),
        ("batch", "v1", "cronjobs"),
        ("events.k8s.io", "v1", "events"),
    ];
    for (group, version, resource) in views {
        for verb in ["list", "watch"] {
            let attributes = json!({"verb": verb, "group": group, "version": version, "resource": resource});
            let review =
                json!({"metadata": {}, "spec": {"resourceAttributes": attributes}, "status": {"allowed": false}});
            let may = post(server, "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", &review).await;
            assert_eq!((may.code, &may.json()["status"]["allowed"]), (201, &json!(true)), "{verb} {resource}");
        }
        let path = match group {
            "" => format!("/api/{version}/{resource}"),
            group => format!("/apis/{group}/{version}/{resource}"),
        };
        let list = get(server, &format!("{path}?{asked}")).await.json();
        let revision = list["metadata"]["resourceVersion"].as_str().expect("a revision").to_string();
        let watch = "allowWatchBookmarks=true&watch=true&timeoutSeconds=1";
        let watched = get(server, &format!("{path}?{watch}&resourceVersion={revision}")).await;
        assert_eq!((watched.code, watched.content_type()), (200, "application/json"), "{resource}");
        let table = send(server, "GET", &format!("{path}?includeObject=Metadata"), TABLE, "").await.json();
        assert_eq!(table["kind"], "Table", "{resource}");
    }

    // The job's own view: its manifest, its Pods by the labels that it selects, and what they use.
    let shown = get(server, &format!("/apis/batch/v1/namespaces/{namespace}/jobs/j")).await.json();
    let uid = shown["spec"]["selector"]["matchLabels"]["batch.kubernetes.io/controller-uid"].as_str().expect("a label");
    let pods =
        format!("/api/v1/namespaces/{namespace}/pods?labelSelector=batch.kubernetes.io%2Fcontroller-uid%3D{uid}");
    assert_eq!(get(server, &pods).await.json()["kind"], "PodList");
    for path in ["nodes".to_string(), format!("namespaces/{namespace}/pods")] {
        let usage = get(server, &format!("/apis/metrics.k8s.io/v1beta1/{path}?limit=500")).await;
        assert_eq!((usage.code, usage.json()["items"].is_array()), (200, true), "{path}");
    }
    let gone = send(server, "DELETE", &format!("/apis/batch/v1/namespaces/{namespace}/jobs/j"), JSON, "{}").await;
    assert_eq!(gone.code, 200);
}

//! `POST jobs/NAME/retry`, and its twin in gRPC. No controller runs here: the tests say how Jobs have ended.

use proto::raftsman_v1 as pb;
use proto::raftsman_v1::job_service_client::JobServiceClient;
use serde_json::{Value, json};

use crate::face::{Answer, get, post, send};
use crate::plane::{self, Plane, namespace};

/// The URL path of a new namespace's Jobs.
async fn jobs(plane: &Plane) -> String {
    format!("/apis/batch/v1/namespaces/{}/jobs", namespace(plane, "retry").await)
}

async fn create(plane: &Plane, jobs: &str, name: &str, on: &[&str]) -> String {
    let on: Vec<Value> = on.iter().map(|name| json!({"name": name})).collect();
    let pod = json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]});
    let spec = json!({"completions": 3, "dependsOn": on, "template": {"spec": pod}});
    let made = post(plane.address, jobs, &json!({"metadata": {"name": name}, "spec": spec})).await;
    assert_eq!(made.code, 201, "{}", made.text());
    made.json()["metadata"]["uid"].as_str().expect("it has one").to_string()
}

/// The Job has failed. `because_of`: name and uid of the Job that brought it down.
async fn fail(plane: &Plane, jobs: &str, name: &str, because_of: Option<(&str, &str)>) {
    let reason = if because_of.is_some() { "DependencyFailed" } else { "BackoffLimitExceeded" };
    let conditions = ["FailureTarget", "Failed"].map(|kind| json!({"type": kind, "status": "True", "reason": reason}));
    let known: Vec<Value> =
        because_of.iter().map(|(name, uid)| json!({"name": name, "uid": uid, "state": "Failed"})).collect();
    let succeeded = if because_of.is_some() { 0 } else { 2 };
    let status = json!({"startTime": "2026-01-01T00:00:00Z", "succeeded": succeeded, "conditions": conditions, "dependencies": known});
    let merge = [("content-type", "application/merge-patch+json")];
    let body = json!({"status": status}).to_string();
    let written = send(plane.address, "PATCH", &format!("{jobs}/{name}/status"), &merge, body).await;
    assert_eq!(written.code, 200, "{}", written.text());
}

/// As a button would: without a body.
async fn retry(plane: &Plane, jobs: &str, name: &str, query: &str) -> Answer {
    send(plane.address, "POST", &format!("{jobs}/{name}/retry{query}"), &[], "").await
}

fn names(list: &Value) -> Vec<&str> {
    let items = list["items"].as_array().expect("a list");
    items.iter().map(|job| job["metadata"]["name"].as_str().expect("a name")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_failed_is_made_anew_in_one_revision() {
    let plane = plane::start().await;
    let jobs = jobs(&plane).await;
    let extract = create(&plane, &jobs, "extract", &[]).await;
    let load = create(&plane, &jobs, "load", &["extract"]).await;
    create(&plane, &jobs, "report", &["load"]).await;
    fail(&plane, &jobs, "extract", None).await;
    fail(&plane, &jobs, "load", Some(("extract", &extract))).await;
    fail(&plane, &jobs, "report", Some(("load", &load))).await;

    let shown = retry(&plane, &jobs, "extract", "?dryRun=All").await;
    assert_eq!((shown.code, names(&shown.json())), (201, vec!["extract-r1", "load-r1", "report-r1"]));
    assert_eq!(get(plane.address, &format!("{jobs}/extract-r1")).await.code, 404, "it was a dry run");

    let made = retry(&plane, &jobs, "extract", "").await.json();
    assert_eq!((&made["kind"], names(&made)), (&json!("JobList"), vec!["extract-r1", "load-r1", "report-r1"]));
    let revision = |job: &Value| job["metadata"]["resourceVersion"].clone();
    assert_eq!(revision(&made["items"][0]), revision(&made["items"][2]));
    let first = get(plane.address, &format!("{jobs}/extract-r1")).await.json();
    assert_eq!((&first["status"]["retryOf"], &first["status"]["succeeded"]), (&json!("extract"), &json!(2)));
    let labels = &first["spec"]["template"]["metadata"]["labels"];
    assert_eq!((&labels["job-name"], &labels["controller-uid"]), (&json!("extract-r1"), &first["metadata"]["uid"]));
    assert_eq!(first["metadata"]["generation"], 1);

    let mut late = json!({"metadata": {"name": "late"}, "spec": first["spec"]});
    late["spec"]["dependsOn"] = json!([{"name": "extract-r1"}]);
    (late["spec"]["selector"], late["spec"]["template"]["metadata"]) = (Value::Null, Value::Null);
    let (code, _, message) = post(plane.address, &jobs, &late).await.status();
    assert!(
        code == 422 && message.contains("depend on extract instead, which resolves to its latest retry"),
        "{code} {message}"
    );

    let (code, reason, message) = retry(&plane, &jobs, "extract", "").await.status();
    let told = "Operation cannot be fulfilled on jobs.batch \"extract\": its retry extract-r1 is Running, and only a failed Job can be retried";
    assert_eq!((code, reason.as_str(), message.as_str()), (409, "Conflict", told));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_what_has_failed_is_run_again() {
    let plane = plane::start().await;
    let jobs = jobs(&plane).await;
    create(&plane, &jobs, "runs", &[]).await;
    let (code, _, message) = retry(&plane, &jobs, "runs", "").await.status();
    assert!(code == 409 && message.contains("it is Running, and only a failed Job"), "{code} {message}");
    assert_eq!(retry(&plane, &jobs, "nothing", "").await.status().0, 404);
    assert_eq!(get(plane.address, &format!("{jobs}/runs/retry")).await.code, 405);
    let mut own = json!({"metadata": {"name": "own"}, "status": {"succeeded": 1, "retryOf": "runs"}});
    own["spec"] = get(plane.address, &format!("{jobs}/runs")).await.json()["spec"].clone();
    own["spec"]["selector"] = Value::Null;
    own["spec"]["template"]["metadata"] = Value::Null;
    let own = post(plane.address, &jobs, &own).await.json();
    assert_eq!(own["status"], json!({}), "nobody else says where a Job begins");
}

#[tokio::test(flavor = "multi_thread")]
async fn it_is_asked_for_by_grpc_too() {
    let plane = plane::start().await;
    let path = jobs(&plane).await;
    create(&plane, &path, "a", &[]).await;
    fail(&plane, &path, "a", None).await;
    let namespace = path.split('/').nth(5).expect("it is in the path").to_string();
    let request = pb::JobRetryRequest { namespace, name: "a".into(), ..Default::default() };
    let made = JobServiceClient::new(plane.channel.clone()).retry(request).await.expect("made").into_inner();
    assert_eq!(made.items[0].metadata.as_ref().expect("metadata").name, "a-r1");
}

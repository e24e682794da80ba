//! Retries, manual runs and backfills over REST and gRPC. No controller runs here: the tests say how Jobs have ended.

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
    let told = "Operation cannot be fulfilled on jobs.batch \"extract\": its retry extract-r1 is Running, and only a failed Job can be retried; wait until it has finished, or cancel it";
    assert_eq!((code, reason.as_str(), message.as_str()), (409, "Conflict", told));
}

async fn is_held(plane: &Plane, jobs: &str, name: &str) -> bool {
    let job = get(plane.address, &format!("{jobs}/{name}")).await.json();
    job["metadata"]["finalizers"] == json!([api::dependency::FINALIZER])
}

/// `job cancel` simply deletes a Job that is not held, and its dependents would then start on an earlier attempt.
#[tokio::test(flavor = "multi_thread")]
async fn a_retry_is_held_as_soon_as_a_job_waits_for_it() {
    let plane = plane::start().await;
    let jobs = jobs(&plane).await;
    let extract = create(&plane, &jobs, "extract", &[]).await;
    create(&plane, &jobs, "load", &["extract"]).await;
    fail(&plane, &jobs, "extract", None).await;
    fail(&plane, &jobs, "load", Some(("extract", &extract))).await;
    assert_eq!(retry(&plane, &jobs, "extract", "").await.code, 201);
    assert!(is_held(&plane, &jobs, "extract-r1").await, "its dependent was created with it");
    assert!(!is_held(&plane, &jobs, "load-r1").await);

    create(&plane, &jobs, "report", &["load"]).await;
    assert!(is_held(&plane, &jobs, "load-r1").await, "a later dependent knows it by the first attempt's name");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_holds_the_retry_of_its_dependency() {
    let plane = plane::start().await;
    let jobs = jobs(&plane).await;
    for (name, on) in [("extract", &[][..]), ("load", &["extract"])] {
        create(&plane, &jobs, name, on).await;
        fail(&plane, &jobs, name, None).await;
    }
    assert_eq!(names(&retry(&plane, &jobs, "extract", "").await.json()), ["extract-r1"]);
    assert_eq!(names(&retry(&plane, &jobs, "load", "").await.json()), ["load-r1"]);
    assert!(is_held(&plane, &jobs, "extract-r1").await);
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

async fn job_names(plane: &Plane, jobs: &str) -> String {
    names(&get(plane.address, jobs).await.json()).join(" ")
}

async fn must_create(plane: &Plane, path: &str, name: &str, spec: Value) {
    let created = post(plane.address, path, &json!({"metadata": {"name": name}, "spec": spec})).await;
    assert_eq!(created.code, 201, "{}", created.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_could_never_run_creates_nothing() {
    let plane = plane::start().await;
    let jobs = jobs(&plane).await;
    let namespace = jobs.split('/').nth(5).expect("it is in the path");
    let (core, kueue) = (format!("/api/v1/namespaces/{namespace}"), "/apis/kueue.x-k8s.io/v1beta2");
    create(&plane, &jobs, "a", &[]).await;
    fail(&plane, &jobs, "a", None).await;
    let range = json!({"limits": [{"type": "Container", "max": {"memory": "16Gi"}}]});
    must_create(&plane, &format!("{core}/limitranges"), "range", range).await;
    must_create(&plane, &format!("{core}/resourcequotas"), "quota", json!({"hard": {"requests.memory": "8Gi"}})).await;
    must_create(&plane, &format!("{kueue}/resourceflavors"), namespace, json!({})).await;
    let flavor = json!({"name": namespace, "resources": [{"name": "memory", "nominalQuota": "12Gi"}]});
    let queue =
        json!({"namespaceSelector": {}, "resourceGroups": [{"coveredResources": ["memory"], "flavors": [flavor]}]});
    must_create(&plane, &format!("{kueue}/clusterqueues"), namespace, queue).await;
    let local = json!({"clusterQueue": namespace});
    must_create(&plane, &format!("{kueue}/namespaces/{namespace}/localqueues"), "default", local).await;

    let route = format!("{jobs}/a/retrywith");
    let rejected = [
        (json!({"changes": {"memory": "32Gi"}}), 403, "maximum memory usage per Container is 16Gi"),
        (json!({"changes": {"memory": "9Gi"}}), 403, "exceeded quota: quota"),
        (json!({"changes": {"memory": "5Gi"}}), 403, "exceeds the quota of ClusterQueue"),
        (json!({"changes": {"memory": "1Gi", "gpus": 1}}), 403, "has no quota for nvidia.com/gpu"),
        (json!({"changes": {"memory": "lots"}}), 400, "invalid memory"),
        (json!({"changes": {"uploads": ["."]}}), 400, "a digest from"),
        (json!({"latest": true}), 409, "--latest needs a run of a CronJob"),
        (json!({"fromCheckpoint": "oldest"}), 400, "expected latest, previous or none"),
        (json!({"changes": {"memroy": "1Gi"}}), 400, "unknown field `memroy`"),
    ];
    // The Job's three Pods run at once.
    let merge = [("content-type", "application/merge-patch+json")];
    send(plane.address, "PATCH", &format!("{jobs}/a"), &merge, r#"{"spec": {"completions": 3, "parallelism": 3}}"#)
        .await;
    for (mut body, code, expected) in rejected {
        body["rerun"] = json!(true);
        let (found, _, message) = post(plane.address, &route, &body).await.status();
        assert!(found == code && message.contains(expected), "{body}: {found} {message}");
    }
    let fitting = json!({"changes": {"memory": "1Gi"}});
    let (code, _, message) = post(plane.address, &format!("{jobs}/a/retry"), &fitting).await.status();
    assert!(code == 400 && message.contains("use jobs/retrywith"), "{code} {message}");
    let enforce = |level| json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": level}}}).to_string();
    send(plane.address, "PATCH", &core, &merge, enforce("restricted")).await;
    assert!(post(plane.address, &route, &fitting).await.status().2.contains("violates PodSecurity"));
    assert_eq!(job_names(&plane, &jobs).await, "a");

    send(plane.address, "PATCH", &core, &merge, enforce("baseline")).await;
    assert_eq!(
        post(plane.address, &route, &fitting).await.json()["items"][0]["status"]["changes"],
        json!(["memory=1Gi"])
    );
    for (job, expected) in [("a-r1", json!(["memory=1Gi"])), ("a", Value::Null)] {
        let forged = r#"{"status": {"changes": ["image=other"]}}"#;
        let written = send(plane.address, "PATCH", &format!("{jobs}/{job}/status"), &merge, forged).await;
        assert_eq!((written.code, &written.json()["status"]["changes"]), (200, &expected));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backfill_is_validated_whole_and_previewed() {
    let plane = plane::start().await;
    let jobs = jobs(&plane).await;
    let (cron_jobs, namespace) = (jobs.replace("/jobs", "/cronjobs"), jobs.split('/').nth(5).expect("in the path"));
    for (name, on) in [("extract", json!([])), ("load", json!([{"cronJob": "extract"}]))] {
        let pod = json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]});
        let spec = json!({"schedule": "@daily", "jobTemplate": {"spec": {"dependsOn": on, "template": {"spec": pod}}}});
        must_create(&plane, &cron_jobs, name, spec).await;
    }
    let quotas = format!("/api/v1/namespaces/{namespace}/resourcequotas");
    must_create(&plane, &quotas, "few", json!({"hard": {"count/jobs.batch": "6"}})).await;
    let backfill = async |from: &str, others: &[&str], query: &str| {
        let body = json!({"cronJobs": others, "from": from, "to": "2025-03-02"});
        post(plane.address, &format!("{cron_jobs}/load/backfill{query}"), &body).await
    };
    for (from, code, expected) in [("1751-01-01", 400, "more than 1000 runs"), ("2025-02-27", 403, "exceeded quota")] {
        let (found, _, message) = backfill(from, &["extract"], "").await.status();
        assert!(found == code && message.contains(expected), "{found} {message}");
    }
    assert_eq!(job_names(&plane, &jobs).await, "");

    backfill("2025-03-02", &[], "").await;
    fail(&plane, &jobs, "load-29014560", Some(("extract-29014560", ""))).await;
    let states = |answer: Answer| {
        let (json, text) = (answer.json(), |value: &Value| value.as_str().expect("text").to_owned());
        let runs = json["steps"].as_array().expect("steps").iter().flat_map(|it| it["runs"].as_array().expect("runs"));
        runs.map(|run| text(&run["job"]) + " " + &text(&run["state"])).collect::<Vec<_>>().join(", ")
    };
    let expected = "extract-29013120 Created, extract-29014560 Created, load-29013120 Created, load-29014560";
    assert_eq!(states(backfill("2025-03-01", &["extract"], "?dryRun=All").await), format!("{expected} Retried"));
    assert_eq!(job_names(&plane, &jobs).await, "load-29014560");
    assert_eq!(states(backfill("2025-03-01", &["extract"], "").await), format!("{expected}-r1 Retried"));

    let request = pb::BackfillRequest {
        namespace: namespace.to_owned(),
        cron_jobs: vec!["extract".into()],
        from: "2025-03-02".into(),
        to: "2025-03-02".into(),
        ..Default::default()
    };
    let mut grpc = pb::cron_job_service_client::CronJobServiceClient::new(plane.channel.clone());
    assert_eq!(grpc.backfill(request).await.expect("valid").into_inner().steps[0].runs[0].state, "Exists");
    let body = json!({"jobName": "now", "changes": {"env": {"A": "1"}}});
    let run = post(plane.address, &format!("{cron_jobs}/extract/run"), &body).await.json();
    assert_eq!((&run["metadata"]["name"], &run["status"]["changes"]), (&json!("now"), &json!(["env.A"])));
}

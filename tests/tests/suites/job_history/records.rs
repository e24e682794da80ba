//! What gets a record, what it says, and what can be done with it.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tests::cluster::{Cluster, job};
use tests::job_history::{create_and_delete, fail, history, idle_job, idle_jobs, owner, results, wait_for_results};
use tests::patience::{eventually, seconds};

#[test]
fn each_attempt_keeps_its_record_after_its_ttl_and_can_be_retried() {
    let client = Cluster::shared("history");
    let spec = r#""backoffLimit": 0, "ttlSecondsAfterFinished": 0"#;
    let mut manifest: Value = serde_json::from_str(&job("etl", "exit ${CODE:-3}", spec)).unwrap();
    manifest["metadata"]["labels"] = json!({"team": "data"});
    manifest["spec"]["template"]["spec"]["containers"][0]["envFrom"] =
        json!([{"configMapRef": {"name": "fix", "optional": true}}]);
    client.create(&manifest);
    client.wait_until_gone("job", "etl", seconds(120));
    let first = history(&client, &["etl"]).remove(0);
    assert_eq!((&first["result"], &first["exitCodes"], &first["cut"]), (&json!("Failed"), &json!([3]), &json!([])));
    assert!(first["startTime"].is_string() && first["startedBy"] == "admin", "{first}");

    client.kubectl(&["create", "configmap", "fix", "--from-literal=CODE=0"]).ok();
    client.raftsman(&["job", "retry", "etl", "--dry-run"]).ok();
    assert_eq!(client.raftsman(&["job", "retry", "etl"]).ok(), "job.batch/etl-r1 created\n");
    client.wait_until_gone("job", "etl-r1", seconds(120));
    assert_eq!(results(&client, &["etl"]), ["etl-r1 Complete", "etl Failed"]);
    let again = client.raftsman(&["job", "retry", "etl"]).fails(1);
    assert!(again.contains("etl-r1") && again.contains("is Complete"), "{again}");

    client.create(&manifest);
    client.wait_until_gone("job", "etl", seconds(120));
    let all = history(&client, &["etl"]);
    assert_eq!(results(&client, &["etl"]), ["etl Complete", "etl-r1 Complete", "etl Failed"]);
    assert_eq!(all[2], first);
    let distinct =
        |field: &str| all.iter().map(|record| record[field].as_str().unwrap()).collect::<BTreeSet<_>>().len();
    assert_eq!((distinct("uid"), distinct("templateHash")), (3, 1));
    assert_eq!(all[1]["job"]["metadata"]["labels"], json!({"team": "data"}));
    assert_eq!(results(&client, &["--failed", "--since", "2d"]), ["etl Failed"]);

    let limited = client.raftsman(&["job", "history", "--limit", "2"]);
    assert!(limited.stderr.contains("newest 2 of 3 records"), "{}", limited.stderr);
    assert_eq!(limited.ok().lines().count(), 3);
    assert!(client.raftsman(&["job", "retry", "etl", "--uid", "none"]).fails(1).contains("not found"));
}

#[test]
fn an_unfinished_job_is_recorded_once_however_it_is_deleted() {
    let client = Cluster::shared("history");
    for name in ["background", "foreground", "orphan", "held", "collection", "owned", "finished"] {
        let mut job = idle_job(name);
        job["metadata"]["labels"] = json!({"name": name});
        match name {
            "held" => job["metadata"]["finalizers"] = json!(["example.com/hold"]),
            "owned" => job["metadata"]["ownerReferences"] = owner(&client, "nightly"),
            _ => {}
        }
        client.create(&job);
    }
    client.kubectl(&["delete", "job", "background", "--dry-run=server"]).ok();
    client.start_delete("job", "held");
    assert_eq!(results(&client, &[]), [""; 0]);

    for cascade in ["background", "foreground", "orphan"] {
        client.kubectl(&["delete", "job", cascade, &format!("--cascade={cascade}")]).ok();
    }
    client.patch("job", "held", &json!({"metadata": {"finalizers": null}}));
    let collection = format!("/apis/batch/v1/namespaces/{}/jobs?labelSelector=name%3Dcollection", client.namespace);
    client.kubectl(&["delete", "--raw", &collection]).ok();
    client.delete("cronjob", "nightly");
    client.wait_until_gone("job", "owned", seconds(120));
    fail(&client, "finished", json!({}));
    client.delete("job", "finished");
    let mut all = results(&client, &[]);
    all.sort();
    let cancelled =
        ["background", "collection", "foreground", "held", "orphan", "owned"].map(|name| format!("{name} Cancelled"));
    assert_eq!(all, [&cancelled[..2], &["finished Failed".to_owned()], &cancelled[2..]].concat());
    assert_eq!(history(&client, &["--cron", "nightly"])[0]["startedBy"], "admin", "an owner reference proves nothing");
}

#[test]
fn a_replaced_run_is_cancelled_and_can_be_retried_without_its_cron_job() {
    let client = Cluster::shared("history");
    let mut spec = idle_job("")["spec"].clone();
    spec["managedBy"] = Value::Null;
    spec["template"]["spec"]["nodeSelector"] = json!({"there": "is-none"});
    client.create(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "tick"}, "spec": {
        "schedule": "@every 2s", "concurrencyPolicy": "Replace", "jobTemplate": {"spec": spec},
    }}));
    let run = eventually(seconds(120), || history(&client, &["--cron", "tick"]).pop().ok_or("no record".to_owned()));
    assert_eq!((&run["result"], &run["startedBy"]), (&json!("Cancelled"), &json!("cronjob/tick")));
    client.delete("cronjob", "tick");

    let name = run["name"].as_str().unwrap();
    client.wait_until_gone("job", name, seconds(120));
    let url = format!(
        "/apis/batch/v1/namespaces/{}/jobs/{name}/retry?uid={}",
        client.namespace,
        run["uid"].as_str().unwrap()
    );
    client.kubectl(&["create", "--raw", &url, "-f", "/dev/null"]).ok();
    let retry = client.get("job", &format!("{name}-r1"));
    assert_eq!((&retry["metadata"]["ownerReferences"], &retry["status"]["createdBy"]), (&Value::Null, &json!("admin")));
    client.delete("job", &format!("{name}-r1"));
}

#[test]
fn a_record_of_a_huge_job_is_cut_and_says_so() {
    let client = Cluster::shared("history");
    let mut large = idle_job("large");
    large["spec"]["template"]["spec"]["containers"][0]["args"] = json!(["x".repeat(900_000)]);
    client.create(&large);
    fail(&client, "large", json!({}));
    let mut wide = idle_job("wide");
    for (field, value) in
        [("completionMode", json!("Indexed")), ("completions", json!(100_000)), ("backoffLimitPerIndex", json!(0))]
    {
        wide["spec"][field] = value;
    }
    client.create(&wide);
    let indexes: Vec<String> = (0..50_000).map(|index| (index * 2).to_string()).collect();
    fail(&client, "wide", json!({"failed": 50_000, "failedIndexes": indexes.join(",")}));
    client.delete("job", "large");
    client.delete("job", "wide");

    let all = history(&client, &["--failed"]);
    assert_eq!((&all[0]["cut"], &all[1]["cut"]), (&json!(["status.failedIndexes"]), &json!(["spec.template"])));
    assert_eq!(all[0]["job"]["status"]["failed"], 50_000);
    assert!(all.iter().all(|record| record.to_string().len() < 8000));
    assert!(client.raftsman(&["job", "history", "large"]).ok().contains("spec.template"));
    assert!(client.raftsman(&["job", "retry", "large"]).fails(1).contains("template was too large"));
}

#[test]
fn a_retry_from_a_record_keeps_every_success_or_is_refused() {
    let client = Cluster::shared("history");
    let retry = |name: &str, flags: &[&str]| {
        client.raftsman(&[&["job", "retry", name, "--dry-run", "-o", "json"], flags].concat())
    };
    let status = |text: String| serde_json::from_str::<Value>(&text).unwrap()["items"][0]["status"].take();
    let outputs: Vec<Value> = (0..20).map(|index| json!({"index": index * 2, "text": "x".repeat(1000)})).collect();
    let [completed, _] = [("largest", 100_000), ("beyond", 280_000)].map(|(name, completions)| {
        let spec = format!(r#""completionMode": "Indexed", "completions": {completions}, "parallelism": 0"#);
        client.create(&serde_json::from_str(&job(name, "true", &spec)).unwrap());
        client.wait_for("job", name, seconds(60), |job| job["status"]["startTime"].is_string());
        let completed = (0..completions).step_by(2).map(|index| index.to_string()).collect::<Vec<_>>().join(",");
        let conditions = ["FailureTarget", "Failed"].map(|kind| json!({"type": kind, "status": "True", "reason": "Test"}));
        let status = json!({"succeeded": completions / 2, "completedIndexes": completed, "outputs": outputs, "conditions": conditions});
        client.patch("job", &format!("{name}/status"), &json!({"status": status}));
        client.delete("job", name);
        completed
    });
    let continued = status(retry("largest", &[]).ok());
    assert_eq!(continued["succeeded"], 50_000);
    assert!(continued["completedIndexes"] == completed && continued["outputs"] == json!(outputs));
    assert!(retry("beyond", &[]).fails(1).contains("--rerun"));
    let repeated = status(retry("beyond", &["--rerun"]).ok());
    assert_eq!((&repeated["retryOf"], &repeated["succeeded"]), (&json!("beyond"), &Value::Null));
}

#[test]
fn commits_that_end_many_jobs_lose_no_record() {
    let client = Cluster::shared("history");
    // Groups that share a new template, then one group that has no room for all of its records.
    create_and_delete(&client, &idle_jobs("apart", 40), 1);
    create_and_delete(&client, &idle_jobs("together", 300), 300);
    let all = history(&client, &["--limit", "0"]);
    assert_eq!(all.iter().map(|record| record["name"].as_str().unwrap()).collect::<BTreeSet<_>>().len(), 340);

    let (mut request, mut paged) = (json!({"namespace": client.namespace, "limit": 150}), Vec::new());
    while !request["continue"].is_null() || paged.is_empty() {
        let page =
            crate::grpcurl::parse(&crate::grpcurl::call(&client, "raftsman.v1.HistoryService/List", &request).ok());
        paged.extend(page["records"].as_array().unwrap().iter().map(|record| record["job"]["metadata"]["uid"].clone()));
        request["continue"] = page["continue"].clone();
    }
    assert_eq!(paged, all.iter().map(|record| record["uid"].clone()).collect::<Vec<_>>());
    for (field, value) in [("continue", json!("x")), ("results", json!(["Lost"])), ("since_seconds", json!(-1))] {
        let ran = crate::grpcurl::call(&client, "raftsman.v1.HistoryService/List", &json!({field: value}));
        assert!(ran.stderr.contains("InvalidArgument") && ran.stderr.contains(field), "{}", ran.stderr);
    }
    wait_for_results(&client, &["apart-7"], &["apart-7 Cancelled"]);
}

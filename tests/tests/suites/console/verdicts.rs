//! The console shows the verdicts of `api::verdict`, and an old Job as it was.

use serde_json::{Value, json};
use tests::cluster::Cluster;

use super::{Console, column, manifest};

#[test]
fn a_cron_job_whose_jobs_are_rejected_is_failing_and_says_why() {
    let client = Cluster::shared("console-rejected");
    let console = Console::admin(&client);
    client.kubectl(&["create", "quota", "none", "--hard=count/jobs.batch=0"]).ok();
    let spec = json!({"schedule": "@every 2s", "jobTemplate": {"spec": manifest("", "true", "")["spec"]}});
    client.create(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "sync"}, "spec": spec}));
    let row = &console.until("/ui/rows/crons?ns=NS", |window| window["rows"][0]["verdict"] == "Rejected")["rows"][0];
    assert!(row["state"] == "failing" && row["why"].as_str().unwrap().contains("quota"), "{row}");
    assert!(column(&row["runs"], "state").as_array().unwrap().contains(&json!("rejected")), "{row}");
    let at = &row["health"]["scheduled"];
    let grid = console.get(&format!("/ui/rows/pipeline?ns=NS&name=sync&since={at}&until={at}&detail=true"));
    assert_eq!(grid["steps"][0]["runs"][0]["verdict"]["state"], "rejected", "{grid}");
    client.delete("cronjob", "sync");
}

#[test]
fn a_chain_names_its_root_cause_and_keeps_its_graph_when_the_names_are_reused() {
    let client = Cluster::shared("console-chain");
    let console = Console::admin(&client);
    let night = |script: &str, counts: Value| {
        let after = |name, on: &str| manifest(name, "true", &format!(r#""completions": 0, "dependsOn": [{on}]"#));
        let items = [
            manifest("a", script, r#""backoffLimit": 0"#),
            after("b", r#"{"name": "a"}"#),
            after("c", r#"{"name": "b"}"#),
            after("handler", r#"{"name": "a", "condition": "Failed"}"#),
        ];
        client.create(&json!({"apiVersion": "v1", "kind": "List", "items": items}));
        console.until("/ui/rows/jobs?ns=NS&sort=name", |window| window["counts"] == counts)["rows"].clone()
    };
    let first = night("exit 3", json!({"failed": 1, "blocked": 2, "succeeded": 1}));
    assert_eq!((&first[2]["rootCause"]["uid"], &first[2]["verdict"]), (&first[0]["uid"], &json!("Blocked")));
    let is_of_pod = |event: &Value| event["pod"].as_str().is_some_and(|pod| pod.starts_with("a-"));
    console.until("/ui/rows/job?ns=NS&name=a", |page| page["events"].as_array().unwrap().iter().any(is_of_pod));
    client.kubectl(&["delete", "job", "a", "b", "c", "handler"]).ok();
    let second = night("true", json!({"succeeded": 3, "skipped": 1}));

    for rows in [&first, &second] {
        for (position, name) in ["a", "b", "c"].into_iter().enumerate() {
            let uid = rows[position]["uid"].as_str().unwrap();
            let page = console.get(&format!("/ui/rows/job?ns=NS&name={name}&uid={uid}&graph=true"));
            assert_eq!(column(&column(&page["graph"]["nodes"], "job"), "uid"), column(rows, "uid"), "{page}");
        }
    }
    let history = |query: &str| column(&console.get(&format!("/ui/rows/history?ns=NS&{query}"))["rows"], "name");
    assert_eq!((history("state=skipped"), history("state=failed")), (json!(["handler"]), json!(["a"])));
    assert_eq!(history("until=0"), json!([]));
}

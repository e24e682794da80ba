//! What Schedules, the lists and a Job's page say about pipelines and their repairs.

use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::process::text;

use super::{Console, column, manifest};

/// It is due at 00:30 in Berlin on 29 February. `spec` is JSON fields of its Jobs.
fn cron_job(name: &str, spec: &str) -> Value {
    let template = json!({"spec": manifest("", "true", spec)["spec"]});
    let spec = json!({"schedule": "30 0 29 2 *", "timeZone": "Europe/Berlin", "jobTemplate": template});
    json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec})
}

#[test]
fn a_pipeline_that_cannot_start_is_listed_first_with_its_obstacle() {
    let client = Cluster::shared("console-stuck");
    let console = Console::admin(&client);
    let mut sync = cron_job("sync", "");
    sync["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"][0]["envFrom"] =
        json!([{"secretRef": {"name": "lost"}}]);
    let items = [
        sync,
        cron_job("backup", ""),
        cron_job("alert", r#""dependsOn": [{"cronJob": "sync", "condition": "Failed"}]"#),
    ];
    client.create(&json!({"apiVersion": "v1", "kind": "List", "items": items}));
    console.act("run?ns=NS&name=sync", 200);
    let rows = &console.until("/ui/rows/crons?ns=NS", |window| window["counts"]["stuck"] == 1)["rows"];
    assert_eq!(column(rows, "name"), json!(["sync", "alert", "backup"]));
    assert_eq!(column(rows, "state"), json!(["stuck", "waiting", "active"]));
    assert_eq!(column(&column(rows, "pipeline"), "position"), json!([0, 1, null]));
    assert_eq!(rows[1]["after"], json!([{"name": "sync", "condition": "Failed"}]));
    assert!(rows[0]["why"].as_str().unwrap().contains("lost"), "{rows}");
    client.delete("cronjob", "sync");
}

#[test]
fn a_night_is_found_by_its_local_date_and_renewed_by_a_backfill() {
    const DAY: i64 = 86_400_000;
    // 2024-02-29T00:00:00Z, half an hour after the run.
    const DATE: i64 = 1_709_164_800_000;
    let client = Cluster::shared("console-night");
    let console = Console::admin(&client);
    let items =
        [cron_job("a", r#""completions": 0"#), cron_job("b", r#""completions": 0, "dependsOn": [{"cronJob": "a"}]"#)];
    client.create(&json!({"apiVersion": "v1", "kind": "List", "items": items}));
    let backfill = |names: &[&str], rerun: bool| {
        let body = json!({"cronJobs": names, "from": DATE - DAY, "to": DATE, "parallel": 1, "skipSucceeded": false, "rerun": rerun, "dryRun": false});
        console.act_with("backfill?ns=NS&name=a", &body, 200)
    };
    backfill(&["a", "b"], false);
    let history = format!("/ui/rows/history?ns=NS&scheduledSince={DATE}&scheduledUntil={}", DATE + DAY - 1000);
    let found = console.until(&format!("{history}&local=true"), |window| window["total"] == 2);
    assert_eq!(column(&found["rows"], "scheduledZone"), json!(["+01:00", "+01:00"]));
    assert_eq!(console.get(&history)["total"], 0);

    client.delete("job", "a-28486050");
    backfill(&["a"], false);
    console.until("/ui/rows/job?ns=NS&name=b-28486050", |page| page["outdated"]["renew"]["name"] == "b-28486050");
    console.until("/ui/rows/crons?ns=NS", |window| window["rows"][1]["health"]["state"] == "outdated");
    assert_eq!(backfill(&["a"], true)["repeated"], json!(["a-28486050-r1", "b-28486050-r1"]));
    let page = console.until("/ui/rows/job?ns=NS&name=b-28486050-r1", |page| page["job"]["state"] == "succeeded");
    assert!(page["outdated"].is_null(), "{page}");
}

#[test]
fn a_repaired_job_is_not_counted_as_failed_and_each_attempt_has_its_code() {
    let client = Cluster::shared("console-code");
    let (console, viewer) = (Console::admin(&client), Console::with_role(&client, "view"));
    let counts = |counts: Value| console.until("/ui/rows/jobs?ns=NS", |window| window["counts"] == counts);
    let directory = tempfile::tempdir().unwrap();
    let script = directory.path().join("main.sh");
    std::fs::write(&script, "exit 7").unwrap();
    let run = ["job", "run", "--detach", "--name=a", "--image=debian:12", "-n", &client.namespace];
    client.raftsman(&[&run[..], &["--upload", text(&script), "--", "sh", "main.sh"]].concat()).ok();
    counts(json!({"failed": 1}));
    assert_eq!(console.act_with("retry?ns=NS&name=a", &json!({"dryRun": true}), 200)["retried"], json!(["a"]));
    console.act_with("retry?ns=NS&name=a", &json!({"dryrun": true}), 400);
    assert_eq!(console.get("/ui/rows/jobs?ns=NS")["total"], 1);

    std::fs::write(&script, "echo fixed").unwrap();
    client.raftsman(&["job", "retry", "a", "--upload", text(&script)]).ok();
    counts(json!({"repaired": 1, "succeeded": 1}));
    client.delete("job", "a-r1");
    counts(json!({"repaired": 1}));
    for (name, other, code) in [("a", "a-r1", "exit 7"), ("a-r1", "a", "echo fixed")] {
        let id = console.get(&format!("/ui/rows/job?ns=NS&name={name}"))["uploads"][0].take();
        let url = |name| format!("/ui/api/result?ns=NS&name={name}&result={}", id.as_str().unwrap());
        assert!(console.send("GET", &url(name)).1.contains(code), "{name}");
        assert_eq!((console.send("GET", &url(other)).0, viewer.send("GET", &url(name)).0), (404, 403));
    }
}

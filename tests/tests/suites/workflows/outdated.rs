//! A success whose input was replaced is shown as outdated, until the advised command renews it.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster, job};
use tests::jobs::{ends, names};
use tests::patience::{wait_for_text, wait_until};
use tests::process::assert_has;

use super::cron_job;

fn run(client: &Client, line: &str) -> String {
    client.raftsman(&Vec::from_iter(line.split(' '))).ok()
}

/// Runs an advised command. The client adds the namespace itself.
fn follow(client: &Client, command: &str) {
    let namespace = format!(" -n {}", client.namespace);
    assert_has(command, &[&namespace]);
    let own = command.trim().trim_start_matches("raftsman ").split(" --kubeconfig").next().unwrap();
    run(client, &own.replace(&namespace, ""));
}

#[test]
fn a_job_is_outdated_through_a_deleted_one() {
    let client = Cluster::shared("outdated");
    let step = |name: &str, output: &str, spec: &str| {
        client.create_from(&job(name, &format!("printf {output} > /dev/termination-log"), spec));
        ends(&client, name, "Complete");
    };
    let outdated = || serde_json::from_str::<Value>(&run(&client, "job why c -o json")).unwrap()["outdated"].take();
    step("a", "old", "");
    step("b", "$OUTPUT_A", r#""dependsOn": [{"name": "a"}]"#);
    step("c", "$OUTPUT_B", r#""dependsOn": [{"name": "b"}]"#);
    client.delete("job", "a");
    client.delete("job", "b");
    assert_eq!(outdated(), Value::Null);

    step("a", "new", "");
    assert_has(
        &run(&client, "job why b"),
        &["Outdated:  b was computed from a result of a that has since been replaced"],
    );
    follow(&client, outdated()["command"].as_str().unwrap());
    ends(&client, "c-r1", "Complete");
    assert_eq!(client.get("job", "c-r1")["status"]["outputs"][0]["text"], "new");
    assert_eq!(outdated(), Value::Null);
}

#[test]
fn an_earlier_attempt_cannot_end_after_the_one_that_replaces_it() {
    let client = Cluster::shared("outdated");
    client.create_from(&job("a", "exit ${CODE:-0}", r#""backoffLimit": 0"#));
    client.create_from(&job("b", "trap exit TERM; sleep 600 & wait", r#""dependsOn": [{"name": "a"}]"#));
    wait_until("b runs", || client.get("job", "b")["status"]["ready"] == 1);
    run(&client, "job retry a --rerun --env CODE=1");
    wait_for_text(&["failed: a"], || client.get("job", "b-r1")["status"].to_string());
    assert_eq!(client.get("job", "b-r1")["status"]["dependencies"][0]["state"], "Waiting");
    client.delete("job", "b");
    ends(&client, "b-r1", "Failed");
}

#[test]
fn a_night_is_outdated_when_only_its_cron_jobs_remember_it() {
    let cluster = Cluster::start(&["--runtime", "simulated", "--history-retention", "1s"]);
    let client = cluster.client();
    let spec = || json!({"schedule": "0 2 29 2 *", "successfulJobsHistoryLimit": 0});
    client.create(&cron_job("extract", spec(), "true", ""));
    client.create(&cron_job("load", spec(), "true", r#""dependsOn": [{"cronJob": "extract"}]"#));
    let grid = || {
        wait_until("the Jobs and their records are gone", || {
            names(&client, "jobs").is_empty() && run(&client, "job history -o name").is_empty()
        });
        run(&client, "cron history load")
    };
    let backfill = |steps: &str| run(&client, &format!("cron backfill {steps} --from 2024-02-29 --to 2024-03-01"));
    let is_current = |grid: String| grid.matches("Succeeded").count() == 2 && !grid.contains("utdated");
    backfill("extract load");
    assert!(is_current(grid()));

    backfill("extract");
    let shown = grid();
    assert_has(&shown, &["Succeeded (outdated)", "raftsman cron backfill load"]);
    wait_for_text(&["Outdated"], || run(&client, "cron list"));
    follow(&client, shown.lines().last().unwrap());
    assert!(is_current(grid()));
}

//! Jobs that hang on others: what broke is run again with all that hung on it.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::path::Path;

use client::api::time::parse_rfc3339;
use serde_json::{Value, json};
use tests::cluster::{Cluster, job};
use tests::patience::{eventually, seconds};

#[test]
fn only_what_is_missing_runs_again() {
    let client = Cluster::shared("retry");
    let parts = r#""completionMode": "Indexed", "completions": 3, "parallelism": 1, "backoffLimit": 0"#;
    client.create_from(&job("parts", "[ $(uname -n) != parts-1 ]", parts));
    client.create_from(&job("load", "true", r#""dependsOn": [{"name": "parts"}]"#));
    client.create_from(&job("report", "true", r#""dependsOn": [{"name": "load", "whenFailed": "Wait"}]"#));
    client.wait_for_job("load", "Failed", seconds(90));
    let refused = client.raftsman(&["job", "retry", "load"]).fails(1);
    assert!(refused.contains("retry parts, which also retries this Job"), "{refused}");

    let shown = client.raftsman(&["job", "retry", "parts", "--dry-run"]).ok();
    assert_eq!(shown, "job.batch/parts-r1 created (dry run)\njob.batch/load-r1 created (dry run)\n");
    let made = client.raftsman(&["job", "retry", "parts"]).ok();
    assert_eq!(made, "job.batch/parts-r1 created\njob.batch/load-r1 created\n");
    // This one has waited all the time, and goes on.
    client.wait_for_job("report", "Complete", seconds(90));
    client.wait_for_job("load-r1", "Complete", seconds(10));
    let again = client.wait_for_job("parts-r1", "Complete", seconds(10));
    assert_eq!((&again["status"]["completedIndexes"], &again["status"]["succeeded"]), (&json!("0-2"), &json!(3)));
    let label = |pod: &serde_json::Value| pod["metadata"]["labels"]["batch.kubernetes.io/job-completion-index"].clone();
    let mut ran: Vec<_> = client.list("pods", "job-name=parts-r1").iter().map(label).collect();
    ran.sort_by_key(ToString::to_string);
    assert_eq!(ran, ["1", "2"], "the first index had succeeded");
    client.wait_for_job("parts", "Failed", seconds(10));

    let refused = client.raftsman(&["job", "retry", "parts"]).fails(1);
    assert!(refused.contains("its retry parts-r1 is Complete"), "{refused}");
    let drawn = client.raftsman(&["job", "graph", "report"]).ok();
    let names: Vec<&str> = drawn.lines().map(|line| line.trim().split("   ").next().unwrap()).collect();
    assert_eq!(names, ["JOB", "parts-r1", "└─ load-r1", "└─ report"], "{drawn}");
}

/// A CronJob that fires every night at this hour. Its Pods note that they ran.
fn nightly(name: &str, hour: u32, after: &str, notes: &Path, script: &str) -> Value {
    let script = format!("set -e; {script}; uname -n >> /notes/ran");
    let container = json!({"name": "main", "image": "busybox", "command": ["/bin/sh", "-c", script],
        "volumeMounts": [{"name": "notes", "mountPath": "/notes"}]});
    let volume = json!({"name": "notes", "hostPath": {"path": notes}});
    let pod = json!({"restartPolicy": "Never", "containers": [container], "volumes": [volume]});
    let on = if after.is_empty() { json!([]) } else { json!([{"cronJob": after}]) };
    let job = json!({"backoffLimit": 0, "dependsOn": on, "template": {"spec": pod}});
    json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name},
        "spec": {"schedule": format!("0 {hour} * * *"), "suspend": true, "jobTemplate": {"spec": job}}})
}

/// The Jobs of past nights are made at once. In the third night extract fails. The fifth takes long, and the control plane is killed
/// meanwhile.
#[test]
fn every_run_belongs_to_its_own_night() {
    let mut cluster = Cluster::start(&[]);
    let (client, notes) = (cluster.client(), tempfile::tempdir().unwrap());
    let run = |name: &str, night: i64| {
        let first = parse_rfc3339("2026-03-01T00:00:00Z").unwrap().timestamp() / 60;
        let hour = ["extract", "transform", "load"].iter().position(|known| *known == name).unwrap() as i64 + 1;
        format!("{name}-{}", first + (night * 24 + hour) * 60)
    };
    let (third, fifth) = (run("extract", 3), run("extract", 5));
    let hold = "until [ -e /notes/restarted ]; do sleep 0.2; done";
    let extract = format!("case $(uname -n) in {third}-*) [ -e /notes/mended ];; {fifth}-*) {hold};; esac");
    client.create(&nightly("extract", 1, "", notes.path(), &extract));
    client.create(&nightly("transform", 2, "extract", notes.path(), "true"));
    client.create(&nightly("load", 3, "transform", notes.path(), "true"));
    for name in ["extract", "transform", "load"] {
        let span = ["--from", "2026-03-02", "--to", "2026-03-09", "--parallel", "7"];
        client.raftsman(&[&["cron", "backfill", name], &span[..]].concat()).ok();
    }
    client.wait_for_job(&run("load", 3), "Failed", seconds(90));
    cluster.kill_and_restart(&[]);
    std::fs::write(notes.path().join("restarted"), "").unwrap();
    let ran = || std::fs::read_to_string(notes.path().join("ran")).unwrap_or_default();
    let runs = |name: &str, night| ran().lines().filter(|pod| pod.starts_with(&run(name, night))).count();
    let order = |night| {
        let place = |name: &str| ran().lines().position(|pod| pod.starts_with(&run(name, night)));
        ["extract", "transform", "load"].map(place).is_sorted()
    };
    eventually(seconds(120), || match (1..=7).filter(|night| runs("load", *night) == 1).count() {
        6 => Ok(()),
        others => Err(format!("{others} nights: {}", ran())),
    });
    assert!((1..=7).filter(|night| *night != 3).all(order), "{}", ran());
    assert_eq!(runs("extract", 3) + runs("transform", 3) + runs("load", 3), 0, "{}", ran());

    std::fs::write(notes.path().join("mended"), "").unwrap();
    let made = client.raftsman(&["job", "retry", &third]).ok();
    let expected = ["extract", "transform", "load"].map(|name| format!("job.batch/{}-r1 created\n", run(name, 3)));
    assert_eq!(made, expected.concat());
    client.wait_for_job(&format!("{}-r1", run("load", 3)), "Complete", seconds(90));
    assert_eq!(ran().lines().count(), 21, "{}", ran());
    assert!(order(3), "{}", ran());
}

#[test]
fn cron_jobs_that_wait_for_each_other_are_refused() {
    let client = Cluster::shared("circle");
    let nowhere = Path::new("/tmp");
    client.create(&nightly("a", 1, "b", nowhere, "true"));
    let b = nightly("b", 1, "a", nowhere, "true").to_string();
    let refused = client.kubectl_with(&["create", "-f", "-"], &b).fails(1);
    assert!(
        refused.contains("spec.jobTemplate.spec.dependsOn: Invalid value: the dependencies form a cycle: b -> a -> b"),
        "{refused}"
    );
}

#[test]
fn what_a_job_leaves_reaches_those_that_wait_for_it() {
    let client = Cluster::shared("outputs");
    client.create_from(&job("count-rows", "echo 42 > /dev/termination-log", ""));
    let parts = r#""completionMode": "Indexed", "completions": 2, "parallelism": 2"#;
    client.create_from(&job("parts", "echo part $JOB_COMPLETION_INDEX > /dev/termination-log", parts));
    let each = format!(r#"{parts}, "dependsOn": [{{"name": "parts", "condition": "IndexComplete"}}]"#);
    client.create_from(&job("each", r#"[ "$OUTPUT_PARTS" = "part $JOB_COMPLETION_INDEX" ]"#, &each));
    let all = r#""backoffLimit": 0, "dependsOn": [{"name": "count-rows"}, {"name": "parts"}]"#;
    client.create_from(&job("all", r#"echo "$OUTPUT_COUNT_ROWS rows"; echo "$OUTPUT_PARTS""#, all));
    client.wait_for_job("each", "Complete", seconds(90));
    client.wait_for_job("all", "Complete", seconds(90));
    let mut lines: Vec<String> = client.raftsman(&["job", "logs", "all"]).ok().lines().map(str::to_owned).collect();
    lines[1..].sort();
    assert_eq!(lines, ["42 rows", "part 0", "part 1"]);
    let pod = client.list("pods", "job-name=all").remove(0);
    assert_eq!(pod["metadata"]["annotations"]["output.raftsman.io/count-rows"], "42");
}

#[test]
fn kubectl_shows_what_a_job_waits_for() {
    let client = Cluster::shared("waits");
    client.create_from(&job("late", "true", r#""dependsOn": [{"name": "early", "condition": "Finished"}]"#));
    tests::patience::eventually(seconds(60), || {
        let table = client.kubectl(&["get", "jobs", "-o", "wide"]).ok();
        let cells = table.lines().last().unwrap().split("  ").map(str::trim);
        let cells: Vec<&str> = cells.filter(|cell| !cell.is_empty()).collect();
        let expected = ["early=Finished", "early (Finished)", "waits for early; not found: early"];
        if cells.ends_with(&expected) { Ok(()) } else { Err(table) }
    });
}

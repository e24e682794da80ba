//! Jobs that hang on others: what broke is run again with all that hung on it.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use serde_json::json;
use tests::cluster::{Cluster, job};
use tests::patience::seconds;
use tests::simulated;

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

#[test]
fn cron_jobs_that_wait_for_each_other_are_refused() {
    let client = Cluster::shared("circle");
    let nightly = |name: &str, after: &str| {
        let job = json!({"dependsOn": [{"cronJob": after}], "template": simulated::template("")});
        let spec = json!({"schedule": "0 1 * * *", "suspend": true, "jobTemplate": {"spec": job}});
        json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec})
    };
    client.create(&nightly("a", "b"));
    let b = nightly("b", "a").to_string();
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

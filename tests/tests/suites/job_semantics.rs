//! What becomes of a Job: retries, back-off, limits, restarts, suspension, deletion, dependencies.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster, job, job_with};
use tests::patience::{eventually, seconds};

pub fn pods(client: &Client, job: &str) -> Vec<Value> {
    client.list("pods", &format!("job-name={job}"))
}

pub fn is_running(pod: &Value) -> bool {
    pod["status"]["phase"] == "Running" && pod["metadata"].get("deletionTimestamp").is_none()
}

#[track_caller]
pub fn until_running(client: &Client, job: &str, count: usize) {
    client.wait_for_pods(job, seconds(40), |pods| pods.iter().filter(|pod| is_running(pod)).count() == count);
}

pub fn condition<'a>(job: &'a Value, kind: &str) -> &'a Value {
    job["status"]["conditions"].as_array().unwrap().iter().find(|c| c["type"] == kind).unwrap()
}

/// Seconds of the day of a time such as 2026-11-24T20:40:00Z.
fn clock(time: &Value) -> i64 {
    let text = time.as_str().unwrap();
    let part = |range: std::ops::Range<usize>| text[range].parse::<i64>().unwrap();
    part(11..13) * 3600 + part(14..16) * 60 + part(17..19)
}

#[test]
fn a_failing_job_is_retried_with_back_off_and_then_fails() {
    let client = Cluster::shared("backoff");
    client.create_from(&job("f", "exit 1", r#""backoffLimit": 1"#));
    let done = client.wait_for_job("f", "Failed", seconds(120));
    assert_eq!(condition(&done, "Failed")["reason"], "BackoffLimitExceeded");
    assert_eq!(condition(&done, "Failed")["message"], "Job has reached the specified backoff limit");
    assert_eq!(done["status"]["failed"], 2);
    let mut pods = pods(&client, "f");
    assert_eq!(pods.len(), 2);
    let ended = |pod: &Value| pod["status"]["containerStatuses"][0]["state"]["terminated"].clone();
    pods.sort_by_key(|pod| pod["metadata"]["creationTimestamp"].as_str().unwrap().to_owned());
    // Counted from a Pod's end; stored times are whole seconds, and midnight may come between.
    let (end, next) = (clock(&ended(&pods[0])["finishedAt"]), clock(&pods[1]["metadata"]["creationTimestamp"]));
    let back_off = (next - end).rem_euclid(24 * 3600);
    // Ten seconds, or more on a busy machine. The golden scenario `backoff_never` covers the doubling.
    assert!((9..=19).contains(&back_off), "back-off of {back_off} s");
    for pod in &pods {
        assert_eq!(ended(pod)["exitCode"], 1);
    }
    let shown = client.raftsman(&["job", "watch", "f"]).fails(1);
    assert!(shown.contains("BackoffLimitExceeded"), "{shown}");
}

/// Numbers that are allowed, though no clock can hold what they make of now: they are far enough away to mean never.
#[test]
fn a_number_that_no_clock_can_hold_is_never() {
    let client = Cluster::shared("never");
    let cases = [("max", i64::MAX), ("edge", i64::MAX / 1000 + 1), ("long", 8_000_000_000_000)];
    for (name, seconds_) in cases {
        let never = format!(r#""activeDeadlineSeconds": {seconds_}, "backoffLimit": 2147483647"#);
        client.create_from(&job(name, "exit 0", &never));
        client.wait_for_job(name, "Complete", seconds(60));
        // And one whose deletion has to be counted, too.
        let sleeper = job(&format!("{name}-deleted"), "trap exit TERM; echo ready; sleep 1000 & wait", &never);
        let mut sleeper: Value = serde_json::from_str(&sleeper).unwrap();
        sleeper["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] = json!(seconds_);
        client.create(&sleeper);
        until_running(&client, &format!("{name}-deleted"), 1);
        let pod = pods(&client, &format!("{name}-deleted")).remove(0);
        eventually(seconds(60), || match client.logs(pod["metadata"]["name"].as_str().unwrap(), None)? {
            log if log == "ready\n" => Ok(()),
            log => Err(log),
        });
        client.start_delete("job", &format!("{name}-deleted"));
    }
    for (name, _) in cases {
        client.wait_for_pods(&format!("{name}-deleted"), seconds(60), <[_]>::is_empty);
    }
}

#[test]
fn on_failure_restarts_in_place() {
    let client = Cluster::shared("onfailure");
    let script = "test -e /tmp/$POD && { rm /tmp/$POD; echo second; exit 0; }; touch /tmp/$POD; echo first; exit 3";
    let script = script.replace("$POD", &format!("raftsman-test-{}-{}", std::process::id(), client.namespace));
    client.create_from(&job_with("r", &script, "", "OnFailure"));
    client.wait_for_job("r", "Complete", seconds(60));
    let pods = pods(&client, "r");
    assert_eq!(pods.len(), 1, "it restarts in place");
    let status = &pods[0]["status"]["containerStatuses"][0];
    assert_eq!(status["restartCount"], 1, "{status}");
    assert_eq!(status["lastState"]["terminated"]["exitCode"], 3, "{status}");
    let name = pods[0]["metadata"]["name"].as_str().unwrap();
    assert_eq!(client.kubectl(&["logs", name]).ok(), "second\n");
    assert_eq!(client.kubectl(&["logs", name, "--previous"]).ok(), "first\n");
}

#[test]
fn always_left_out_is_an_error_and_written_out_a_warning() {
    let client = Cluster::shared("always-warns");
    let manifest = job_with("a", "true", "", "Always");
    let created = client.kubectl_with(&["create", "-f", "-"], &manifest);
    assert!(created.stderr.contains("Warning:"), "{created}");
    created.ok();
    client.delete("job", "a");
    let mut without: Value = serde_json::from_str(&manifest).unwrap();
    without["spec"]["template"]["spec"].as_object_mut().unwrap().remove("restartPolicy");
    let refused = client.kubectl_with(&["create", "-f", "-"], &without.to_string()).fails(1);
    let wanted = "spec.template.spec.restartPolicy: Required value: valid values: \"OnFailure\", \"Never\"";
    assert!(refused.contains(wanted), "{refused}");
}

#[test]
fn always_goes_on_after_success_until_its_deadline() {
    let client = Cluster::shared("always-deadline");
    client.create_from(&job_with("a", "echo again", r#""activeDeadlineSeconds": 600"#, "Always"));
    let has_restarted = |pod: &Value| pod["status"]["containerStatuses"][0]["restartCount"].as_i64() >= Some(1);
    client.wait_for_pods("a", seconds(60), |pods| pods.first().is_some_and(has_restarted));
    client.patch("job", "a", &json!({"spec": {"activeDeadlineSeconds": 1}}));
    let done = client.wait_for_job("a", "Failed", seconds(90));
    assert_eq!(condition(&done, "Failed")["reason"], "DeadlineExceeded");
    assert_eq!(condition(&done, "Failed")["message"], "Job was active longer than specified deadline");
    until_running(&client, "a", 0);
}

#[test]
fn always_ends_by_its_back_off_limit_of_failures() {
    let client = Cluster::shared("always-limit");
    client.create_from(&job_with("a", "exit 7", r#""backoffLimit": 1"#, "Always"));
    let done = client.wait_for_job("a", "Failed", seconds(90));
    assert_eq!(condition(&done, "Failed")["reason"], "BackoffLimitExceeded");
}

#[test]
fn always_ends_by_suspension() {
    let client = Cluster::shared("always-suspend");
    client.create_from(&job_with("a", "sleep 100", "", "Always"));
    until_running(&client, "a", 1);
    client.raftsman(&["job", "suspend", "a"]).ok();
    client.wait_for_job("a", "Suspended", seconds(30));
    client.wait_for_pods("a", seconds(30), <[_]>::is_empty);
}

#[test]
fn always_ends_by_deletion() {
    let client = Cluster::shared("always-delete");
    client.create_from(&job_with("a", "sleep 100", "", "Always"));
    until_running(&client, "a", 1);
    client.raftsman(&["job", "cancel", "a"]).ok();
    client.wait_for_pods("a", seconds(30), <[_]>::is_empty);
}

#[test]
fn suspended_jobs_have_no_pods_and_resumed_ones_run() {
    let client = Cluster::shared("suspend");
    client.create_from(&job("s", "true", r#""suspend": true"#));
    client.wait_for_job("s", "Suspended", seconds(60));
    assert!(pods(&client, "s").is_empty());
    client.raftsman(&["job", "resume", "s"]).ok();
    client.wait_for_job("s", "Complete", seconds(60));
}

#[test]
fn finished_jobs_go_when_their_time_is_over() {
    let client = Cluster::shared("ttl");
    client.create_from(&job("t", "true", r#""ttlSecondsAfterFinished": 2"#));
    client.wait_for_event_of("Job", "t", "Created pod");
    client.wait_until_gone("job", "t", seconds(60));
    client.wait_for_pods("t", seconds(60), <[_]>::is_empty);
}

#[test]
fn dependents_wait_and_a_failed_dependency_fails_them() {
    let client = Cluster::shared("depends");
    client.create_from(&job("late", "true", r#""dependsOn": [{"name": "early"}]"#));
    client.create_from(&job("after-failure", "true", r#""dependsOn": [{"name": "bad", "condition": "Failed"}]"#));
    client.create_from(&job("doomed", "true", r#""dependsOn": [{"name": "bad"}]"#));
    let waiting = eventually(seconds(60), || {
        let table = client.raftsman(&["job", "list", "-o", "wide"]).ok();
        if table.contains("waits for early") { Ok(table) } else { Err(table) }
    });
    assert!(waiting.contains("Waiting"), "{waiting}");
    let table = client.kubectl(&["get", "job", "late"]).ok();
    assert!(table.contains("Waiting"), "kubectl shows the same state: {table}");
    assert!(pods(&client, "late").is_empty());
    client.create_from(&job("early", "sleep 1", ""));
    client.create_from(&job("bad", "exit 1", r#""backoffLimit": 0"#));
    client.wait_for_job("late", "Complete", seconds(60));
    client.wait_for_job("after-failure", "Complete", seconds(60));
    let doomed = client.wait_for_job("doomed", "Failed", seconds(60));
    assert!(condition(&doomed, "Failed")["message"].as_str().unwrap().contains("bad"), "{doomed}");
    assert!(pods(&client, "doomed").is_empty());
}

#[test]
fn a_cycle_of_dependencies_is_refused() {
    let client = Cluster::shared("cycle");
    client.create_from(&job("a", "true", r#""dependsOn": [{"name": "b"}]"#));
    let refused =
        client.kubectl_with(&["create", "-f", "-"], &job("b", "true", r#""dependsOn": [{"name": "a"}]"#)).fails(1);
    assert!(refused.contains("spec.dependsOn") && refused.contains("cycle"), "{refused}");
}

/// Ten variables, each ten times the one before: the last would have a terabyte.
#[test]
fn variables_that_grow_without_bound_are_refused_and_the_agent_lives() {
    let client = Cluster::shared("variables");
    let variable = |number: usize| {
        let value = if number == 0 { "x".repeat(1000) } else { format!("$(E{})", number - 1).repeat(10) };
        serde_json::json!({"name": format!("E{number}"), "value": value})
    };
    let env: Vec<Value> = (0..10).map(variable).collect();
    let container = serde_json::json!({"name": "main", "image": "any", "command": ["true"], "env": env});
    let pod = serde_json::json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "grows"},
        "spec": {"containers": [container]}});
    client.create(&pod);
    let waiting = |pod: &Value| pod["status"]["containerStatuses"][0]["state"]["waiting"].clone();
    let pod = client.wait_for("pod", "grows", seconds(60), |pod| waiting(pod)["message"].is_string());
    assert_eq!(waiting(&pod)["reason"], "CreateContainerConfigError");
    assert_eq!(waiting(&pod)["message"], "environment variable E3 is longer than 128 KiB");
    client.create_from(&job("next", "true", ""));
    client.wait_for_job("next", "Complete", seconds(60));
    client.delete("pod", "grows");
}

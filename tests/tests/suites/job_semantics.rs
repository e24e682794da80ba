//! Jobs with real containers: restarts, limits, suspension and dependencies.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use serde_json::{Value, json};
use tests::cluster::{Cluster, job, job_with};
use tests::fields::condition;
use tests::jobs::{pods, until_running};
use tests::patience::{eventually, seconds};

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
    assert_eq!(condition(&done["status"], "Failed")["reason"], "DeadlineExceeded");
    assert_eq!(condition(&done["status"], "Failed")["message"], "Job was active longer than specified deadline");
    until_running(&client, "a", 0);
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
    assert!(condition(&doomed["status"], "Failed")["message"].as_str().unwrap().contains("bad"), "{doomed}");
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

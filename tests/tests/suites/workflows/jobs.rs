//! Jobs with real containers: interruption, outputs and cancellation.

use serde_json::json;
use tests::cluster::{Cluster, job};
use tests::jobs::{ends, names, until_running};
use tests::patience::{eventually, seconds};

const ONCE: &str = r#""backoffLimit": 0"#;

fn after(name: &str, script: &str, on: &str, condition: &str) -> String {
    job(name, script, &format!(r#"{ONCE}, "dependsOn": [{{"name": "{on}", "condition": "{condition}"}}]"#))
}

#[test]
fn an_evicted_program_that_exits_zero_does_not_start_its_dependents() {
    let client = Cluster::shared("evicted");
    client.create_from(&job("export", "trap 'exit 0' TERM; echo started; sleep 600 & wait", ONCE));
    client.create_from(&after("publish", "true", "export", "Complete"));
    let pods = client.wait_for_pods("export", seconds(90), |pods| !pods.is_empty());
    let pod = pods[0]["metadata"]["name"].as_str().unwrap();
    eventually(seconds(90), || match client.logs(pod, None)? {
        logs if logs.contains("started") => Ok(()),
        logs => Err(logs),
    });

    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}});
    let path = format!("/api/v1/namespaces/{}/pods/{pod}/eviction", client.namespace);
    client.kubectl_with(&["create", "--raw", &path, "-f", "-"], &eviction.to_string()).ok();
    assert!(ends(&client, "publish", "Failed").contains("export that this one depends on failed"));
}

#[test]
fn variables_can_refer_to_the_index_and_to_outputs() {
    let client = Cluster::shared("env-order");
    client.create_from(&job("pick", "printf batch7 > /dev/termination-log", ""));
    let spec = r#""completionMode": "Indexed", "completions": 1, "dependsOn": [{"name": "pick"}]"#;
    let mut using: serde_json::Value = serde_json::from_str(&job("use", "echo $BOTH", spec)).unwrap();
    using["spec"]["template"]["spec"]["containers"][0]["env"] =
        json!([{"name": "BOTH", "value": "part-$(JOB_COMPLETION_INDEX) in/$(OUTPUT_PICK)"}]);
    client.create(&using);
    ends(&client, "use", "Complete");
    assert_eq!(client.kubectl(&["logs", "job/use"]).ok(), "part-0 in/batch7\n");
}

#[test]
fn an_output_arrives_whole_or_the_user_is_told() {
    let client = Cluster::shared("whole");
    let write = |bytes: usize| format!("printf %0{bytes}d 1 > /dev/termination-log");
    client.create_from(&job("fits", &write(4_095), ""));
    client.create_from(&after("reads", r#"[ ${#OUTPUT_FITS} = 4095 ] && [ -n "$OUTPUT_FITS" ]"#, "fits", "Complete"));
    client.create_from(&job("long", &write(5_000), ""));
    client.create_from(&job("binary", r"printf '\377' > /dev/termination-log", ""));
    client.create_from(&job("several", &write(1), r#""completions": 2, "parallelism": 2"#));
    for parent in ["long", "binary", "several"] {
        client.create_from(&after(
            &format!("{parent}-used"),
            &format!("echo $OUTPUT_{}", parent.to_uppercase()),
            parent,
            "Complete",
        ));
    }
    client.create_from(&after("unused", "! env | grep OUTPUT_", "long", "Complete"));
    ends(&client, "reads", "Complete");
    for parent in ["long", "binary", "several"] {
        let why = ends(&client, &format!("{parent}-used"), "Failed");
        assert!(why.contains(&format!("outputs of the Job {parent} are missing")), "{why}");
    }
    let watched = client.raftsman(&["job", "watch", "unused"]);
    assert!(watched.stderr.contains("Warning: Pods run without OUTPUT_LONG"), "{}", watched.stderr);
    watched.ok();
    client.wait_for_events("type=Warning,involvedObject.name=long", seconds(60), "shorter than 4 KiB");
    client.raftsman(&["job", "retry", "long-used"]).ok();
    ends(&client, "long-used-r1", "Failed");
}

#[test]
fn cancelling_a_job_fails_it_for_its_dependents() {
    let client = Cluster::shared("cancel");
    client.create_from(&job("work", "sleep 600", ""));
    client.create_from(&after("sweep", "true", "work", "Finished"));
    client.create_from(&after("publish", "true", "work", "Complete"));
    client.create_from(&after("orphan", "true", "wrok", "Complete"));
    until_running(&client, "work", 1);
    client.wait_for("job", "work", seconds(60), |job| job["metadata"]["finalizers"].is_array());
    assert_eq!(client.raftsman(&["job", "cancel", "work"]).ok(), "job.batch/work cancelled\n");
    assert_eq!(names(&client, "jobs"), ["orphan", "publish", "sweep"]);
    ends(&client, "sweep", "Complete");
    assert!(ends(&client, "publish", "Failed").ends_with("failed: Cancelled"));
    let listed = client.raftsman(&["job", "list", "orphan", "-o", "wide"]).ok();
    assert!(listed.contains("waits for wrok; not found: wrok"), "{listed}");
}

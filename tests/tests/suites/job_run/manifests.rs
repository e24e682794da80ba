//! `--dry-run` and `-o`.

use serde_json::{Value, json};
use tests::cluster::{Cluster, job};
use tests::process::Ran;

use super::{offline, raftsman};

#[test]
fn a_dry_run_needs_no_cluster_and_kubectl_applies_its_yaml() {
    let words = ["yes", "0123", "1e3", "1_", "null", "", "\n", "a: b # c", " two\n---\nlines\n"];
    let flags = "--image i --cpu 2 --memory 1Gi --gpus 1 --array 5 --parallel 2 --retries 3 --timeout 1h30m -l team=007 \
                 --after a,cronjob/b=failed -v /srv:/data:ro --keep-entrypoint --dry-run";
    let print = |format: &str| Ran::run(offline(&format!("job run --name x {flags} -o {format} --")).args(words)).ok();
    let container = json!({
        "name": "main",
        "image": "i",
        "args": words,
        "resources": {
            "requests": {"cpu": "2", "memory": "1Gi"},
            "limits": {"cpu": "2", "memory": "1Gi", "nvidia.com/gpu": "1"},
        },
        "volumeMounts": [{"name": "host-0", "mountPath": "/data", "readOnly": true}, {"name": "default-shm", "mountPath": "/dev/shm"}],
        "env": [
            {"name": "JOB_COMPLETIONS", "valueFrom": {"fieldRef": {"fieldPath": "metadata.annotations['raftsman.io/completions']"}}},
            {"name": "OMP_NUM_THREADS", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu"}}},
        ],
    });
    let annotations = json!({"raftsman.io/stop-scope": "Session", "raftsman.io/resource-defaults": "true", "raftsman.io/completions": "5"});
    let expected = json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"name": "x", "labels": {"team": "007"}, "annotations": {"kueue.x-k8s.io/job-min-parallelism": "1"}},
        "spec": {
            "activeDeadlineSeconds": 5400,
            "backoffLimitPerIndex": 3,
            "completionMode": "Indexed",
            "completions": 5,
            "parallelism": 2,
            "dependsOn": [{"name": "a"}, {"cronJob": "b", "condition": "Failed"}],
            "template": {"metadata": {"labels": {"team": "007"}, "annotations": annotations}, "spec": {
                "restartPolicy": "Never",
                "shareProcessNamespace": true,
                "containers": [container],
                "volumes": [{"name": "host-0", "hostPath": {"path": "/srv"}}, {"name": "default-shm", "emptyDir": {"medium": "Memory"}}],
            }},
        },
    });
    assert_eq!(serde_json::from_str::<Value>(&print("json")).unwrap(), expected);

    let client = Cluster::shared("run-yaml");
    client.kubectl_with(&["apply", "-f", "-"], &print("yaml")).ok();
    assert_eq!(client.get("job", "x")["spec"]["template"]["spec"]["containers"][0]["args"], json!(words));
    let cron = format!("cron create y --schedule @daily --concurrency forbid --catch-up all --suspend {flags}");
    client.kubectl_with(&["apply", "-f", "-"], &Ran::run(&mut offline(&cron)).ok()).ok();
    let spec = &client.get("cronjob", "y")["spec"];
    assert_eq!(json!([spec["concurrencyPolicy"], spec["catchUp"], spec["suspend"]]), json!(["Forbid", "All", true]));
    assert_eq!(spec["jobTemplate"]["spec"]["dependsOn"][0]["cronJob"], "a");
}

#[test]
fn invalid_flags_are_usage_errors() {
    for (words, reason) in [
        ("job run --memory 512m", "512Mi"),
        ("job run --cpu 0", "positive"),
        ("job run --timeout 0", "positive"),
        ("job run --tolerate =true", "gpu=true:NoSchedule"),
        ("job run --tolerate gpu:Never", "NoExecute"),
        ("job run --grace-period soon", "90s"),
        ("job run --parallel 2", "--array"),
        ("job run -e RAFTSMAN_TEST_UNSET", "NAME=VALUE"),
        ("job run --after a=Done", "Finished"),
        ("job run --name Upper", "metadata.name"),
        ("job run -o yaml", "--dry-run"),
        ("cron create x --schedule @reboot", "spec.schedule"),
        ("cron create x --schedule @daily --time-zone Mars", "unknown time zone"),
    ] {
        let stderr = Ran::run(&mut offline(&format!("{words} --image i"))).fails(2);
        assert!(stderr.contains(reason), "{words}: {stderr}");
    }
}

#[test]
fn submit_has_the_dry_runs_and_formats_of_kubectl() {
    let client = Cluster::shared("run-submit");
    let manifest = |name| job(name, "true", r#""suspend": true"#);
    let two = manifest("a") + &manifest("b");
    let local =
        |flags: &str, input: &str| Ran::with_input(&mut offline(&format!("job submit -f - {flags}")), input.as_bytes());
    let remote =
        |flags: &str| Ran::with_input(&mut raftsman(&client, &format!("job submit - {flags}")), two.as_bytes());

    assert_eq!(local("--dry-run", &two).ok(), "job.batch/a created (dry run)\njob.batch/b created (dry run)\n");
    assert!(local("--dry-run=client", &manifest("Upper")).fails(1).contains("metadata.name"));
    client.kubectl_with(&["create", "--dry-run=server", "-f", "-"], &local("--dry-run -o yaml", &two).ok()).ok();
    assert!(remote("--dry-run=server").ok().ends_with("job.batch/b created (server dry run)\n"));
    assert_eq!(remote("--dry-run=server -o name").ok(), "job.batch/a\njob.batch/b\n");

    let created: Value = serde_json::from_str(&remote("--dry-run=none -o json").ok()).unwrap();
    assert_eq!(created["items"][1]["metadata"]["uid"], client.get("job", "b")["metadata"]["uid"]);
    assert!(remote("--dry-run=server").fails(1).contains("already exists"));
}

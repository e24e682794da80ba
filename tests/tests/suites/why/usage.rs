//! What a Job uses while it runs, after it was stopped or restarted, and the size that its earlier runs suggest.

use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::patience::{eventually, seconds};

use super::{Job, explained, why};

/// Holds 60 MiB until it is stopped.
const HOLD: &str = "dd if=/dev/zero bs=60M count=1 | { head -c 1 >/dev/null; sleep 600; }";

fn mebibytes(bytes: &Value) -> i64 {
    bytes.as_i64().unwrap_or(0) >> 20
}

#[test]
fn a_running_job_shows_its_usage_and_a_stopped_one_keeps_its_peak() {
    let client = Cluster::shared("why-live");
    client.create(&Job::new("hold", "dd if=/dev/zero of=/dev/null bs=40M count=1").0);
    client.wait_for_job("hold", "Complete", seconds(180));
    client.delete("job", "hold");
    let main = json!({"name": "main", "image": "busybox", "command": ["sh", "-c", HOLD], "resources": {"limits": {"memory": "1Gi"}}});
    let other = json!({"name": "other", "image": "busybox", "command": ["sh", "-c", "exit 3"]});
    client
        .create(&Job::new("hold", "").pod(json!({"containers": [main, other], "terminationGracePeriodSeconds": 1})).0);
    explained(&client, "hold", "Running", ["Error", "container other: exit 3", "job logs hold -c other"]);
    let running = eventually(seconds(60), || match why(&client, "hold") {
        why if mebibytes(&why["live"]["containers"][0]["memoryBytes"]) >= 58 => Ok(why),
        why => Err(why.to_string()),
    });
    let (live, size) = (&running["live"], &running["suggestion"]);
    assert!(live["incomplete"] == false && mebibytes(&live["containers"][0]["memoryLimitBytes"]) == 1024, "{live}");
    assert!(size["runs"] == 1 && (38..58).contains(&mebibytes(&size["peakMemoryBytes"])), "{size}");
    let text = client.raftsman(&["job", "why", "hold"]).ok();
    assert!(text.contains("(request 1Gi, limit 1Gi)") && text.contains("Suggested: memory "), "{text}");

    client.kubectl(&["patch", "job", "hold", "-p", r#"{"spec":{"activeDeadlineSeconds":1}}"#]).ok();
    let stopped = explained(&client, "hold", "Failed", ["DeadlineExceeded", "exit 3", "--timeout 2s"]);
    assert!(
        stopped["usage"]["incomplete"] == true && mebibytes(&stopped["usage"]["peakMemoryBytes"]) >= 58,
        "{stopped}"
    );
}

#[test]
fn an_oom_kill_before_a_restart_is_named_and_counts_in_the_peak() {
    let client = Cluster::shared("why-restarted");
    let script = "[ -e /mnt/again ] && exit 1; : >/mnt/again; exec dd if=/dev/zero of=/dev/null bs=200M count=1";
    let job = Job::new("again", script).volume(json!({"emptyDir": {}})).spec(json!({"backoffLimit": 2}));
    let limited = job.container(json!({"resources": {"limits": {"memory": "64Mi"}}}));
    client.create(&limited.pod(json!({"restartPolicy": "OnFailure"})).0);
    let line = "exit 1; also out of memory (OOMKilled), limit 64Mi";
    let why = explained(&client, "again", "Failed", ["Error", line, "--memory 128Mi"]);
    assert!(mebibytes(&why["usage"]["peakMemoryBytes"]) >= 50, "{why}");
}

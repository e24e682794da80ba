//! `stallDeadlineSeconds` across a restart of the agent.

use serde_json::{Value, json};
use tests::jobs::ends;
use tests::patience::wait_until;

use super::Site;

const DEADLINE_SECONDS: u32 = 8;

/// A container that counts its runs, and repeats `step` until [`Site::release`].
fn repeating(site: &Site, name: &str, step: &str) -> Value {
    let path = site.path(name).display().to_string();
    let script = format!("echo >> {path}.runs; until [ -e {path}.end ] || [ ! -e {path}.runs ]; do {step}; done");
    json!({
        "restartPolicy": "Never", "stallDeadlineSeconds": DEADLINE_SECONDS, "terminationGracePeriodSeconds": 1,
        "containers": [{"name": name, "image": "any", "command": ["/bin/sh", "-c", script], "resources": {"limits": {"cpu": "100m"}}}],
    })
}

fn create_gang(site: &Site, name: &str, step: &str) {
    let spec = json!({
        "completionMode": "Indexed", "completions": 2, "parallelism": 2, "backoffLimit": 0,
        "scheduling": {"schedulingPolicy": {"gang": {}}, "restart": "All"}, "template": {"spec": repeating(site, name, step)},
    });
    site.client.create(&json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}));
    wait_until("both ranks run", || site.runs(name) == 2);
}

#[test]
fn only_output_counts_as_progress() {
    let site = Site::start();
    let mut agent = site.agent("n1", &[]);
    // These start first, so they have been running for longer than the deadline when the others have failed.
    site.run("bar", repeating(&site, "bar", r"printf '\r' >&2; sleep 0.2"));
    create_gang(&site, "talker", "[ $JOB_COMPLETION_INDEX = 0 ] || echo step; sleep 0.2");
    let silent = [("sleeps", "sleep 0.2"), ("spins", ":"), ("stops", "sh -c 'kill -STOP $$$$'")];
    for (name, step) in silent {
        site.create(name, repeating(&site, name, step));
        site.wait_for_run(name);
    }
    create_gang(&site, "mute", "sleep 0.2");

    agent.kill();
    let _agent = site.agent("n1", &[]);
    for (name, _) in silent {
        assert_eq!(site.client.wait_for_pod(name, "Failed")["status"]["reason"], "Stalled", "{name}");
    }
    ends(&site.client, "mute", "Failed");
    let status = &site.client.get("job", "mute")["status"];
    assert_eq!((&status["failed"], &status["failures"][0]["reason"]), (&json!(1), &json!("Stalled")), "{status}");
    site.release("bar");
    site.release("talker");
    site.client.wait_for_pod("bar", "Succeeded");
    ends(&site.client, "talker", "Complete");
    assert_eq!([site.runs("bar"), site.runs("talker")], [1, 2]);
}

//! Queued Jobs with real containers that take their time to stop, or exit 0 when they are told to.

use serde_json::{Value, json};
use tests::cluster::{self, Client, Cluster, run_cases};
use tests::jobs::{create_class, pods, wait_complete, wait_ready, wait_until};
use tests::patience::{eventually, seconds};
use tests::queues::{create_queue, queued, resources, wait_held};

#[test]
fn stopped_pods_keep_their_quota_and_do_not_succeed() {
    let cluster = Cluster::start(&[]);
    create_class(&cluster.client(), "high", 100);
    run_cases(
        &cluster,
        &[
            ("deleted", deleted),
            ("preempted", preempted),
            ("scheduler", preempted_by_the_scheduler),
            ("unstartable", unstartable),
        ],
    );
}

fn job(name: &str, script: &str, spec: &str) -> Value {
    let mut job: Value = serde_json::from_str(&cluster::job(name, script, spec)).unwrap();
    job["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] = json!(600);
    job
}

fn urgent(name: &str) -> Value {
    let mut job = job(name, "true", "");
    job["spec"]["template"]["spec"]["priorityClassName"] = json!("high");
    job
}

/// Waits until the Job's only Pod has printed this line, and returns its name.
fn wait_for_line(client: &Client, job: &str, line: &str) -> String {
    eventually(seconds(120), || {
        let pod = pods(client, job).pop().ok_or("no Pod")?["metadata"]["name"].as_str().unwrap().to_owned();
        match client.logs(&pod, None)? {
            log if log.contains(line) => Ok(pod),
            log => Err(log),
        }
    })
}

/// On SIGTERM it goes on until `finish` is called, and then exits 0.
const SLOW: &str = "trap 'echo stopping' TERM; trap 'exit 0' USR1; echo running; while :; do sleep 0.5 & wait; done";

fn finish(client: &Client, pod: &str) {
    // The command may be killed with the container.
    client.kubectl(&["exec", pod, "--", "/bin/sh", "-c", "kill -USR1 1"]);
}

/// The Job stays without Pods for a while.
fn expect_waiting(client: &Client, name: &str) {
    std::thread::sleep(seconds(1));
    assert_eq!(pods(client, name), Vec::<Value>::new(), "{name} overlaps a Pod that is stopping");
}

fn deleted(client: &Client) {
    create_queue(client, &["--jobs", "1"]);
    client.create(&queued(client, job("first", SLOW, "")));
    client.create(&queued(client, job("second", "true", "")));
    let pod = wait_for_line(client, "first", "running");
    wait_held(client, "second", "WaitingForQuota");
    assert!(client.kubectl(&["get", "job", "second"]).ok().contains(" Queued "));
    client.start_delete("job", "first");
    wait_for_line(client, "first", "stopping");
    expect_waiting(client, "second");
    finish(client, &pod);
    wait_complete(client, "second");
}

fn preempted(client: &Client) {
    create_queue(client, &["--jobs", "1", "--preempt"]);
    client.create(&queued(client, job("low", SLOW, r#""backoffLimit": 0, "podReplacementPolicy": "Failed""#)));
    client.create(&job("dependent", "true", r#""dependsOn": [{"name": "low"}]"#));
    let pod = wait_for_line(client, "low", "running");
    client.create(&queued(client, urgent("high")));
    wait_for_line(client, "low", "stopping");
    expect_waiting(client, "high");
    finish(client, &pod);
    wait_complete(client, "high");
    let status = wait_ready(client, "low", 1)["status"].take();
    assert_eq!((&status["succeeded"], &status["failed"]), (&Value::Null, &Value::Null), "{status}");
    assert_eq!(status["queue"]["evictions"], 1);
    assert_eq!(pods(client, "dependent"), Vec::<Value>::new());
    finish(client, &wait_for_line(client, "low", "running"));
    wait_complete(client, "dependent");
    for reason in ["QuotaReserved", "Admitted", "Preempted"] {
        client.wait_for_event_of("Job", "low", reason);
    }
}

fn preempted_by_the_scheduler(client: &Client) {
    let memory = client.list("nodes", "")[0]["status"]["allocatable"]["memory"].take();
    let mut jobs = [job("low", SLOW, r#""podReplacementPolicy": "Failed""#), urgent("high")];
    jobs.iter_mut().for_each(|job| *resources(job) = json!({"requests": {"memory": memory}}));
    client.create(&jobs[0]);
    let pod = wait_for_line(client, "low", "running");
    client.create(&jobs[1]);
    wait_for_line(client, "low", "stopping");
    finish(client, &pod);
    let low = wait_until(client, "low", |status| status["failed"] == 1 || status["succeeded"] == 1);
    assert_eq!(low["status"]["succeeded"], Value::Null);
    wait_complete(client, "high");
    client.start_delete("job", "low");
}

/// Simulated nodes do not read Secrets.
fn unstartable(client: &Client) {
    create_queue(client, &["--jobs", "1", "--requeue-after", "5s"]);
    let mut early = job("early", "true", r#""backoffLimit": 0"#);
    early["spec"]["template"]["spec"]["containers"][0]["envFrom"] = json!([{"secretRef": {"name": "late"}}]);
    client.create(&queued(client, early));
    client.create(&queued(client, job("next", "true", "")));
    wait_held(client, "early", "PodsReadyTimeout");
    wait_complete(client, "next");
    client.create(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "late"}}));
    wait_complete(client, "early");
}

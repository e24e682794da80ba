//! How queues divide quota: cohorts, weights, preemption, bare Pods and bad input.

mod bad_input;
mod cohorts;
mod pods;
mod preemption;

use serde_json::{Value, json};
use tests::cluster::{Case, Client, Cluster};
use tests::jobs::create_all;
use tests::queues::{cluster_queue, cpu_job, kueue, local_queue};
use tests::sim::scenario;

use crate::rules::SOON;

/// The cases share a cluster with one simulated node. Each has its own namespace and queues.
#[test]
fn queues_divide_their_quota() {
    scenario(|| {
        let cluster = Cluster::start(&["--runtime", "simulated"]);
        let cases: [(&str, Case); 7] = [
            ("weights", cohorts::weights_divide_the_cluster),
            ("lending", cohorts::idle_quota_is_lent_and_comes_back),
            ("priority", preemption::only_a_class_preempts),
            ("draining", preemption::draining_evicts_jobs_and_orphaned_pods),
            ("pods", pods::bare_pods_wait_for_quota),
            ("oversized", bad_input::impossible_jobs_block_nobody),
            ("changes", bad_input::missing_and_shrunk_queues_lose_nothing),
        ];
        let admin = cluster.client();
        admin.create(&kueue("ResourceFlavor", "any", json!({})));
        for (namespace, case) in cases {
            println!("case: {namespace}");
            case(&admin.new_namespace(namespace));
        }
    });
}

/// Creates a ClusterQueue with this many CPUs in one flavor, and a LocalQueue of the same name. `spec` has its other fields.
fn create_queue(client: &Client, name: &str, flavor: &str, cpu: &str, spec: Value) {
    let mut queue = cluster_queue(name, flavor, cpu);
    queue["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    create_all(client, [queue, local_queue(name, name)]);
    client.wait_for("localqueue", name, SOON, |queue| {
        let reason = &queue["status"]["conditions"][0]["reason"];
        reason.is_string() && reason != "ClusterQueueDoesNotExist"
    });
}

/// A queued Job whose Pod outlasts the test.
fn job(name: &str, queue: &str, cpu: &str) -> Value {
    cpu_job(name, queue, cpu, json!({"backoffLimit": 0}))
}

fn patch(client: &Client, kind: &str, name: &str, spec: Value) {
    client.patch(kind, name, &json!({"spec": spec}));
}

/// The Jobs that hold quota and have a ready Pod, by name.
fn running(jobs: &[Value]) -> Vec<String> {
    let is_running = |job: &&Value| job["status"]["queue"]["admission"].is_object() && job["status"]["ready"] == 1;
    jobs.iter().filter(is_running).map(|job| job["metadata"]["name"].as_str().unwrap().to_owned()).collect()
}

#[track_caller]
fn wait_running(client: &Client, expected: &[&str]) {
    client.wait_for_all("jobs", "kueue.x-k8s.io/queue-name", SOON, |jobs| {
        let running = running(jobs);
        if running == expected { Ok(()) } else { Err(format!("{running:?} run instead of {expected:?}")) }
    });
}

/// Waits until a value of an object is as expected, and returns the object.
#[track_caller]
fn wait_for(client: &Client, kind: &str, name: &str, pointer: &str, expected: impl Into<Value>) -> Value {
    let expected = expected.into();
    client.wait_for(kind, name, SOON, |object| object.pointer(pointer) == Some(&expected))
}

/// Waits until a Job's condition has this reason, and returns its message.
#[track_caller]
fn wait_reason(client: &Client, job: &str, condition: &str, reason: &str) -> String {
    let message = |job: &Value| {
        let mut conditions = job["status"]["conditions"].as_array()?.iter();
        let found = conditions.find(|it| it["type"] == condition && it["reason"] == reason)?;
        Some(found["message"].as_str().unwrap().to_owned())
    };
    message(&client.wait_for("job", job, SOON, |job| message(job).is_some())).unwrap()
}

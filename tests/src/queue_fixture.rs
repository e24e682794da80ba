//! Submits queued Jobs to simulated nodes of 64 CPUs, and checks exactly which run and which were stopped.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Deref;

use serde_json::{Value, json};

use crate::cluster::Client;
use crate::fields::name;
use crate::jobs::{is_running, pods};
use crate::patience::seconds;
use crate::queues::cpu_job;

/// The manifest of a Job.
pub struct Manifest(pub Value);

/// A Job without retries whose Pod outlasts the test. An empty `queue` means none.
pub fn job(name: &str, queue: &str, cpus: u32) -> Manifest {
    let mut job = cpu_job(name, queue, &cpus.to_string(), json!({"backoffLimit": 0}));
    if queue.is_empty() {
        job["metadata"]["labels"] = json!({});
    }
    Manifest(job)
}

impl Manifest {
    fn with(mut self, pointer: &str, fields: Value) -> Manifest {
        self.0.pointer_mut(pointer).unwrap().as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        self
    }

    pub fn spec(self, fields: Value) -> Manifest {
        self.with("/spec", fields)
    }

    pub fn pod(self, fields: Value) -> Manifest {
        self.with("/spec/template/spec", fields)
    }

    pub fn container(self, fields: Value) -> Manifest {
        self.with("/spec/template/spec/containers/0", fields)
    }

    pub fn simulate(self, settings: &str) -> Manifest {
        self.with("/spec/template/metadata/annotations", json!({"raftsman.io/simulate": settings}))
    }

    pub fn class(self, name: &str) -> Manifest {
        self.pod(json!({"priorityClassName": name}))
    }

    pub fn indexed(self, completions: u32, parallelism: u32) -> Manifest {
        self.spec(json!({"completionMode": "Indexed", "completions": completions, "parallelism": parallelism}))
    }

    /// Its Pods ignore SIGTERM, and have this grace period.
    pub fn stops_after(self, seconds: u32) -> Manifest {
        self.simulate("run=100h,stop=100h").pod(json!({"terminationGracePeriodSeconds": seconds}))
    }

    /// Its Pods mount a volume with this source.
    pub fn volume(self, mut source: Value) -> Manifest {
        source["name"] = json!("data");
        self.pod(json!({"volumes": [source]}))
            .container(json!({"volumeMounts": [{"name": "data", "mountPath": "/data"}]}))
    }

    /// A Pod without a Job, with the same name and queue.
    pub fn bare_pod(mut self) -> Value {
        let mut pod = self.0["spec"]["template"].take();
        (pod["apiVersion"], pod["kind"]) = (json!("v1"), json!("Pod"));
        for field in ["name", "labels"] {
            pod["metadata"][field] = self.0["metadata"][field].take();
        }
        pod
    }
}

/// The client of a namespace, which remembers the Pods that it has seen running.
pub struct Fixture {
    client: Client,
    /// The Job of each such Pod, by the Pod's UID.
    seen: RefCell<BTreeMap<String, String>>,
}

impl Deref for Fixture {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl Fixture {
    pub fn new(client: Client) -> Fixture {
        Fixture { client, seen: RefCell::default() }
    }

    /// Runs `raftsman queue ARGS`, split at spaces.
    #[track_caller]
    pub fn queue(&self, args: &str) {
        self.raftsman(&["queue"].into_iter().chain(args.split(' ')).collect::<Vec<_>>()).ok();
    }

    #[track_caller]
    pub fn submit(&self, job: Manifest) {
        self.create(&job.0);
    }

    /// Submits a Job, and waits until it runs as many Pods as its parallelism.
    #[track_caller]
    pub fn start(&self, Manifest(job): Manifest) {
        self.create(&job);
        let count = job["spec"]["parallelism"].as_u64().unwrap_or(1) as usize;
        self.wait(0, |running| running.iter().filter(|owner| **owner == name(&job)).count() == count);
    }

    /// Waits until exactly these Jobs run. They are sorted, and named once for each Pod.
    #[track_caller]
    pub fn runs(&self, expected: &[&str]) {
        self.wait(0, |running| running == expected);
    }

    /// Waits for a state of that list that may depend on a timer of `delay` seconds.
    #[track_caller]
    pub fn wait(&self, delay: u64, holds: impl Fn(&[&str]) -> bool) {
        let limit = seconds(delay + if crate::sim::is_active() { 5 } else { 120 });
        self.wait_for_all("pods", "", limit, |pods| {
            let running = || pods.iter().filter(|pod| is_running(pod));
            self.seen.borrow_mut().extend(running().map(|pod| (uid(pod).to_owned(), owner(pod).to_owned())));
            let mut running: Vec<_> = running().map(owner).collect();
            running.sort_unstable();
            if holds(&running) { Ok(()) } else { Err(format!("{running:?} run")) }
        });
    }

    /// The node of a Job's running Pod.
    #[track_caller]
    pub fn node_of(&self, job: &str) -> String {
        pods(self, job).into_iter().find(is_running).unwrap()["spec"]["nodeName"].as_str().unwrap().to_owned()
    }

    /// The existing Jobs, once for each Pod that they have lost so far or lose in the next two seconds. Asserts that none has
    /// used a retry, and that none that ran was evicted more often.
    #[track_caller]
    pub fn victims(&self) -> Vec<String> {
        std::thread::sleep(seconds(2));
        let mut lost = self.seen.borrow().clone();
        for pod in self.list("pods", "").iter().filter(|pod| is_running(pod) || pod["status"]["phase"] == "Succeeded") {
            lost.remove(uid(pod));
        }
        let mut victims = Vec::new();
        for job in self.list("jobs", "") {
            let count = lost.values().filter(|owner| *owner == name(&job)).count();
            let has_run = self.seen.borrow().values().any(|owner| owner == name(&job));
            let evictions = job["status"]["queue"]["evictions"].as_u64().unwrap_or(0);
            assert!(job["status"]["failed"].is_null(), "a retry was used: {job}");
            assert!(!has_run || evictions <= count as u64, "more evictions than lost Pods: {job}");
            victims.extend(vec![name(&job).to_owned(); count]);
        }
        victims
    }

    #[track_caller]
    pub fn assert_no_victims(&self) {
        assert_eq!(self.victims(), [""; 0]);
    }
}

fn uid(pod: &Value) -> &str {
    pod["metadata"]["uid"].as_str().unwrap()
}

fn owner(pod: &Value) -> &str {
    pod["metadata"]["labels"]["job-name"].as_str().unwrap_or(name(pod))
}

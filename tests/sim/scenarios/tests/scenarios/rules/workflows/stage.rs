//! A namespace whose Pods are never scheduled. The test reports their results, as an agent would, so it decides the order of events.

use std::time::{Duration, Instant};

use client::api::meta::Object;
use client::api::{indexes, time};
use client::{Config, ListOptions, Resource};
use proto::batch_v1::Job;
use proto::core_v1::{ContainerState, ContainerStateTerminated, ContainerStatus, Pod};
use proto::meta_v1::{DeleteOptions, Time};
use serde_json::{Value, json};
use tests::cluster::Client;
use tests::objects::Selector::Fields;
use tokio::runtime::Runtime;

use crate::rules::{in_cluster, post};

/// Allows for one back-off.
const TIMEOUT: Duration = Duration::from_secs(15);

pub struct Stage {
    pub cli: Client,
    pub api: client::Client,
    runtime: Runtime,
}

/// Adds a Pod template for a scheduler that does not exist.
pub fn job_spec(mut spec: Value) -> Value {
    let containers = json!([{"name": "main", "image": "none"}]);
    spec["template"] = json!({"spec": {"restartPolicy": "Never", "schedulerName": "none", "containers": containers}});
    spec
}

pub fn index_of(pod: &Pod) -> Option<i32> {
    pod.annotation(indexes::INDEX).map(|index| index.parse().unwrap())
}

/// Runs a scenario on a stage.
pub fn on_stage(script: impl FnOnce(Stage)) {
    in_cluster(|client| script(Stage::new(client)));
}

impl Stage {
    pub fn new(cli: Client) -> Stage {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let config = Config::from_kubeconfig(cli.kubeconfig()).unwrap();
        let api = runtime.block_on(async { client::Client::connect(&config).unwrap() });
        Stage { cli, api, runtime }
    }

    pub fn call<T>(&self, request: impl Future<Output = Result<T, client::Error>>) -> T {
        self.runtime.block_on(request).unwrap()
    }

    pub fn list<K: Resource>(&self) -> Vec<K> {
        self.call(self.api.list(ListOptions::namespace(&self.cli.namespace))).items
    }

    /// Reads, changes and writes an object's spec, or its status.
    pub fn change<K: Resource>(&self, name: &str, is_status: bool, change: impl Fn(&mut K)) {
        self.until(|| {
            let mut object: K = self.call(self.api.get(&self.cli.namespace, name));
            change(&mut object);
            let write =
                async { if is_status { self.api.update_status(object).await } else { self.api.update(object).await } };
            self.runtime.block_on(write).map(drop).map_err(|error| error.to_string())
        });
    }

    /// Polls more often than `eventually`, because a look is only a request.
    #[track_caller]
    pub fn until<T>(&self, mut look: impl FnMut() -> Result<T, String>) -> T {
        let begun = Instant::now();
        loop {
            match look() {
                Ok(value) => return value,
                Err(seen) if begun.elapsed() > TIMEOUT => panic!("after {TIMEOUT:?} still: {seen}"),
                Err(_) => std::thread::sleep((begun.elapsed() / 4).max(Duration::from_millis(40))),
            }
        }
    }

    pub fn create_job(&self, name: &str, spec: Value) {
        let job = json!({"metadata": {"name": name, "namespace": self.cli.namespace}, "spec": job_spec(spec)});
        self.call(self.api.create(proto::json::decode::<Job>(job.to_string().as_bytes()).unwrap().value));
    }

    /// The Pods that are waiting for a result.
    pub fn pending(&self) -> Vec<Pod> {
        let options = ListOptions {
            field_selector: "status.phase=Pending".into(),
            ..ListOptions::namespace(&self.cli.namespace)
        };
        self.call(self.api.list::<Pod>(options)).items
    }

    /// Waits until `check` accepts the Job's pending Pods.
    #[track_caller]
    fn wait_for_pending<T>(&self, job: &str, check: impl Fn(Vec<Pod>) -> Result<T, String>) -> T {
        let decode = |pod: &Value| proto::json::decode::<Pod>(pod.to_string().as_bytes()).unwrap().value;
        let is_of_job = |pod: &Pod| pod.controller().is_some_and(|owner| owner.name == job);
        self.cli.wait_for_all("pods", Fields("status.phase=Pending"), TIMEOUT, |pods| {
            check(pods.iter().map(decode).filter(is_of_job).collect())
        })
    }

    /// Waits for the Job's Pod of this index.
    #[track_caller]
    pub fn pod(&self, job: &str, index: Option<i32>) -> Pod {
        self.wait_for_pending(job, |pods| {
            pods.into_iter().find(|pod| index_of(pod) == index).ok_or(format!("no Pod {index:?} of {job}"))
        })
    }

    #[track_caller]
    pub fn until_no_pod(&self, job: &str) {
        self.wait_for_pending(job, |pods| pods.first().map_or(Ok(()), |pod| Err(format!("{} is there", pod.name()))));
    }

    /// The Pod ended long ago, so its Job does not back off.
    pub fn finish(&self, pod: &Pod, succeeds: bool, output: &str) {
        let long_ago = time::from_time(&Time { seconds: Some(1_700_000_000), nanos: None }).map(time::to_time);
        let terminated = ContainerStateTerminated {
            exit_code: i32::from(!succeeds),
            message: output.to_owned(),
            finished_at: long_ago,
            ..Default::default()
        };
        let state = Some(ContainerState { terminated: Some(terminated), ..Default::default() });
        self.change(pod.name(), true, |pod: &mut Pod| {
            let status = pod.status.get_or_insert_default();
            status.phase = if succeeds { "Succeeded" } else { "Failed" }.to_owned();
            status.container_statuses =
                vec![ContainerStatus { name: "main".into(), state: state.clone(), ..Default::default() }];
        });
    }

    /// Gives the Pod a node, deletes it, and reports at once that it has exited 0.
    pub fn interrupt(&self, pod: &Pod) {
        let binding = json!({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": pod.name()}, "target": {"name": "elsewhere"}});
        post(&self.cli, pod.name(), "binding", &binding);
        self.change(pod.name(), true, |pod: &mut Pod| pod.status.get_or_insert_default().phase = "Running".into());
        self.call(self.api.delete::<Pod>(pod.namespace(), pod.name(), DeleteOptions::default()));
        self.finish(pod, true, "");
    }
}

//! The namespace, nodes and Jobs of a benchmark that fills a cluster of simulated nodes.

use std::collections::BTreeMap;

use api::meta::Object;
use cli::connection::{Connection, Session};
use client::ListOptions;
use client::watch::{Event, Watch, WatchOptions, Watched};
use exit_code::Failure;
use proto::batch_v1::{Job, JobSpec};
use proto::core_v1::{Container, Namespace, Node, PodSpec, PodTemplateSpec, ResourceRequirements};
use proto::meta_v1::ObjectMeta;
use proto::resource::Quantity;

/// The number of small Pods that fill a node.
pub const PODS_PER_NODE: i64 = 8;

pub struct Simulation {
    /// In a new namespace, whose name is also that of the run's other objects.
    pub session: Session,
    pub nodes: Vec<String>,
    /// The allocatable CPU of each node, in millicores.
    pub node_cpu: i64,
}

impl Simulation {
    pub async fn start(connection: &Connection) -> Result<Simulation, Failure> {
        let session = connection.open()?.in_namespace(&format!("bench-{}", super::objects::new_run()));
        let nodes = session.client.list::<Node>(ListOptions::default()).await?.items;
        let node_cpu = nodes.first().and_then(simulated_cpu);
        let Some(node_cpu) = node_cpu.filter(|_| nodes.iter().all(|node| simulated_cpu(node) == node_cpu)) else {
            let advice = "start one with `raftsman dev --runtime simulated --nodes 20`";
            return Err(Failure::Failed(format!("this benchmark needs a cluster of simulated nodes only; {advice}")));
        };
        let metadata = Some(ObjectMeta { name: session.namespace.clone(), ..Default::default() });
        session.client.create(Namespace { metadata, ..Default::default() }).await?;
        Ok(Simulation { session, nodes: nodes.iter().map(|node| node.name().to_owned()).collect(), node_cpu })
    }

    /// Deletes the namespace.
    pub async fn remove(&self) -> Result<(), Failure> {
        let namespace: Namespace = self.session.client.get("", &self.session.namespace).await?;
        Ok(self.session.delete(&namespace, "Background").await?)
    }

    /// The CPU request of a small Pod, in millicores.
    pub fn small_cpu(&self) -> i64 {
        self.node_cpu / PODS_PER_NODE
    }

    /// The number of small Pods that fill the cluster.
    pub fn capacity(&self) -> i64 {
        PODS_PER_NODE * self.nodes.len() as i64
    }

    pub fn metadata(&self, name: String) -> ObjectMeta {
        ObjectMeta { name, namespace: self.session.namespace.clone(), ..Default::default() }
    }

    pub fn watch_options(&self, field_selector: &str) -> WatchOptions {
        let (namespace, field_selector) = (self.session.namespace.clone(), field_selector.to_owned());
        WatchOptions { namespace, field_selector, ..Default::default() }
    }
}

fn simulated_cpu(node: &Node) -> Option<i64> {
    let status = node.status.as_ref()?;
    let is_simulated = status.node_info.as_ref()?.container_runtime_version.starts_with("simulated");
    api::quantity::milli_value(status.allocatable.get("cpu")?).ok().filter(|_| is_simulated)
}

pub fn resources(cpu_millis: i64, memory_mib: i64) -> BTreeMap<String, Quantity> {
    let amounts = [("cpu", format!("{cpu_millis}m")), ("memory", format!("{memory_mib}Mi"))];
    amounts.into_iter().map(|(name, string)| (name.to_owned(), Quantity { string })).collect()
}

pub fn pod_spec(requests: BTreeMap<String, Quantity>) -> PodSpec {
    let resources = Some(ResourceRequirements { requests, ..Default::default() });
    let container = Container { name: "main".into(), image: "bench".into(), resources, ..Default::default() };
    PodSpec { restart_policy: "Never".into(), containers: vec![container], ..Default::default() }
}

/// A Job of one Pod that succeeds after `run_ms`.
pub fn job(metadata: ObjectMeta, pod: PodSpec, run_ms: u64) -> Job {
    let annotations = BTreeMap::from([("raftsman.io/simulate".to_owned(), format!("run={run_ms}ms"))]);
    let template =
        PodTemplateSpec { metadata: Some(ObjectMeta { annotations, ..Default::default() }), spec: Some(pod) };
    Job {
        metadata: Some(metadata),
        spec: Some(JobSpec { template: Some(template), ..Default::default() }),
        status: None,
    }
}

/// The next events of a watch that must not end.
pub async fn next_events<K: Watched>(watch: &mut Watch<K>) -> Result<Vec<Event<K>>, Failure> {
    let batch = watch.next().await?.ok_or_else(|| Failure::Unreachable("the server closed the watch".into()))?;
    Ok(batch.events)
}

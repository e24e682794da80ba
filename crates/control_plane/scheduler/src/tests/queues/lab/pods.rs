//! Pods without a queue. Their time passes in steps of one second.

use api::meta::Object;
use api::proto::core_v1::{Node, Pod, PodGang, ResolvedPriorityClass, Taint};
use api::time::{self, to_time};

use super::{FOREVER, Lab};
use crate::Settings;
use crate::testing::{node, now, pod};

/// A node whose label `host` is its name, and whose label `rack` is the first letter of it.
pub fn host(name: &str, cpus: usize) -> Node {
    let mut node = node(name, &[("cpu", &cpus.to_string()), ("memory", "1Ti"), ("pods", "1000")]);
    let labels = [("host", name), ("rack", &name[..1])].map(|(key, value)| (key.to_owned(), value.to_owned()));
    node.metadata.as_mut().unwrap().labels = labels.into();
    node
}

/// A Pod whose priority is from a class.
pub fn task(name: &str, cpus: usize, priority: i32) -> Pod {
    let mut pod = pod(name, &[("cpu", &cpus.to_string())]);
    pod.metadata.as_mut().unwrap().namespace = "ns".into();
    let spec = pod.spec.as_mut().unwrap();
    spec.priority = Some(priority);
    spec.resolved_priority_class = Some(ResolvedPriorityClass { name: "class".into(), value: priority });
    spec.termination_grace_period_seconds = Some(5);
    pod
}

/// The Pod, as a member of a gang. Its label `app` is the gang's name.
pub fn member(gang: &str, min_count: usize, mut pod: Pod) -> Pod {
    let min_count = min_count.try_into().unwrap();
    pod.metadata.as_mut().unwrap().labels.insert("app".into(), gang.into());
    pod.spec.as_mut().unwrap().gang =
        Some(PodGang { name: gang.into(), min_count, topology_key: String::new(), preempt_together: true });
    pod
}

/// The Pods `NAME-0`, `NAME-1` and so on.
pub fn gang(name: &str, size: usize, cpus: usize, priority: i32) -> Vec<Pod> {
    (0..size).map(|index| member(name, size, task(&format!("{name}-{index}"), cpus, priority))).collect()
}

pub fn node_of(pod: &Pod) -> &str {
    &pod.spec.as_ref().unwrap().node_name
}

pub fn nomination(pod: &Pod) -> &str {
    pod.status.as_ref().map_or("", |status| &status.nominated_node_name)
}

impl Lab {
    pub fn of(nodes: Vec<Node>) -> Lab {
        Lab::with_nodes(Settings::default(), &nodes)
    }

    /// Creates Pods that never end by themselves.
    pub fn create_all(&mut self, pods: impl IntoIterator<Item = Pod>) {
        pods.into_iter().for_each(|pod| self.store_new(pod, FOREVER));
    }

    /// Creates a Pod that runs for so many seconds. The scheduler sees it at once.
    pub fn create(&mut self, pod: Pod, seconds: i64) {
        self.store_new(pod, seconds);
        self.deliver(usize::MAX);
    }

    fn store_new(&mut self, mut pod: Pod, seconds: i64) {
        let (name, now) = (pod.name().to_owned(), Some(to_time(self.instant())));
        pod.metadata.as_mut().unwrap().creation_timestamp = now;
        if !node_of(&pod).is_empty() {
            pod.status.get_or_insert_default().start_time = now;
        }
        self.run_times.insert(name.clone(), seconds);
        self.store.put(pod);
        self.supervise(&name);
    }

    /// What an agent does with a Pod that has changed.
    pub(super) fn supervise(&mut self, name: &str) {
        let Some(pod) = self.store.pods.get(name).filter(|pod| !node_of(pod).is_empty()) else { return };
        if let Some(seconds) = self.run_times.remove(name) {
            self.starts.insert(name.to_owned(), (self.now, node_of(pod).to_owned()));
            self.ends.insert((self.now + seconds, "".into(), name.to_owned()));
        }
        let deletion = time::opt(&pod.meta().deletion_timestamp);
        self.ends.extend(deletion.map(|end| ((end - now()).num_seconds(), "".into(), name.to_owned())));
    }

    pub(super) fn end_pod(&mut self, name: String) {
        let Some(node) = self.store.pods.get(&name).map(node_of) else { return };
        if self.frozen.iter().any(|frozen| frozen == node) {
            self.ends.insert((self.now + 1, "".into(), name));
        } else {
            self.store.remove(&name);
        }
    }

    /// Schedules and then lets a second pass, so many times.
    pub fn tick(&mut self, seconds: i64) {
        for _ in 0..seconds {
            self.settle();
            self.now += 1;
            while self.end_next() {}
            if self.watch_batch == usize::MAX {
                self.deliver(usize::MAX);
            }
        }
    }

    pub fn has_started(&self, name: &str) -> bool {
        self.starts.contains_key(name)
    }

    pub fn nominated(&self, name: &str) -> &str {
        nomination(&self.store.pods[name])
    }

    /// Sets or removes the taint of a node that has stopped reporting.
    pub fn set_unreachable(&mut self, name: &str, is_unreachable: bool) {
        let node = self.nodes.iter_mut().find(|node| node.name() == name).unwrap();
        let taint =
            Taint { key: "node.kubernetes.io/unreachable".into(), effect: "NoSchedule".into(), ..Default::default() };
        node.spec.as_mut().unwrap().taints = Vec::from_iter(is_unreachable.then_some(taint));
        self.world.cluster.node_changed(node);
        self.frozen.retain(|node| node != name);
        self.frozen.extend(is_unreachable.then(|| name.to_owned()));
    }

    pub fn pods<'s>(&'s self, prefix: &'s str) -> impl Iterator<Item = &'s Pod> {
        self.store.pods.values().filter(move |pod| pod.name().starts_with(prefix))
    }

    /// The nodes of the Pods that are bound and not terminating, in the order of the Pods' names.
    pub fn nodes_of<'s>(&'s self, prefix: &'s str) -> Vec<&'s str> {
        self.pods(prefix).filter(|pod| !pod.is_deleting()).map(node_of).filter(|node| !node.is_empty()).collect()
    }

    /// The message of the Pod's `PodScheduled` condition.
    pub fn message(&self, name: &str) -> &str {
        let status = self.store.pods[name].status.as_ref();
        status.and_then(|status| api::condition::find(&status.conditions, "PodScheduled")).map_or("", |it| &it.message)
    }
}

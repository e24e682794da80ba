//! Checks queues and gangs against every change of every Pod, in the order in which they were written.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use client::api::meta::Object;
use client::api::proto::core_v1::Pod;
use client::watch::Event;
use tokio::runtime::Runtime;

use crate::hearing::{Heard, connect, hear};
use crate::members::Members;

const CLUSTER_QUEUE: &str = "kueue.x-k8s.io/cluster-queue-name";

/// What a ClusterQueue allows at once.
#[derive(Clone, Copy)]
pub enum Limit {
    Jobs(usize),
    Pods(usize),
}

/// What has been seen.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    pub violations: Vec<String>,
    /// The Job of each new Pod of a queue.
    pub started: Vec<String>,
}

pub struct Audit {
    state: Arc<Mutex<State>>,
    _runtime: Runtime,
}

#[derive(Default)]
struct State {
    limits: BTreeMap<&'static str, Limit>,
    /// By ClusterQueue, the Job of each Pod that has not ended.
    alive: BTreeMap<String, BTreeMap<String, String>>,
    seen: BTreeSet<String>,
    /// The gangs of which a Pod has had a node.
    placed: BTreeSet<String>,
    /// The gangs that got their first nodes in `revision`, with the members that are still missing.
    placing: BTreeMap<String, i32>,
    revision: String,
    findings: Findings,
}

impl Audit {
    /// Gangs must be small enough for one Commit.
    pub fn start(members: &Members, limits: &[(&'static str, Limit)]) -> Audit {
        let state = Arc::new(Mutex::new(State { limits: limits.iter().copied().collect(), ..State::default() }));
        let (runtime, shared) = (Runtime::new().unwrap(), state.clone());
        let client = runtime.block_on(connect(members));
        runtime.spawn(hear(client, move |heard| shared.lock().unwrap().take(heard)));
        Audit { state, _runtime: runtime }
    }

    pub fn findings(&self) -> Findings {
        self.state.lock().unwrap().findings.clone()
    }
}

impl State {
    fn take(&mut self, heard: Heard<Pod>) {
        match heard {
            Heard::Anew => {
                self.alive.clear();
                self.placing.clear();
            }
            Heard::Change(Event::Added(pod)) => {
                self.placed.extend(bound_gang(&pod).map(|(name, _)| name));
                self.charge(&pod, true);
            }
            Heard::Change(Event::Modified(pod)) => {
                self.place(&pod);
                self.charge(&pod, true);
            }
            Heard::Change(Event::Deleted(pod)) => self.charge(&pod, false),
            Heard::Change(Event::Bookmark { .. }) => {}
        }
    }

    fn charge(&mut self, pod: &Pod, exists: bool) {
        let (Some(queue), Some(job)) = (pod.label(CLUSTER_QUEUE), pod.label("job-name")) else { return };
        if self.seen.insert(pod.uid().to_owned()) {
            self.findings.started.push(job.to_owned());
        }
        let alive = self.alive.entry(queue.to_owned()).or_default();
        if exists && !["Succeeded", "Failed"].contains(&pod.status.as_ref().unwrap().phase.as_str()) {
            alive.insert(pod.name().to_owned(), job.to_owned());
        } else {
            alive.remove(pod.name());
        }
        let is_overdrawn = match self.limits[queue] {
            Limit::Jobs(most) => alive.values().collect::<BTreeSet<_>>().len() > most,
            Limit::Pods(most) => alive.len() > most,
        };
        if is_overdrawn {
            let (revision, pods) = (pod.resource_version(), alive.keys());
            self.findings.violations.push(format!("queue {queue} is overdrawn at revision {revision} by {pods:?}"));
        }
    }

    fn place(&mut self, pod: &Pod) {
        if self.revision != pod.resource_version() {
            let revision = std::mem::replace(&mut self.revision, pod.resource_version().to_owned());
            for (gang, missing) in std::mem::take(&mut self.placing).into_iter().filter(|(_, missing)| *missing > 0) {
                self.findings
                    .violations
                    .push(format!("gang {gang} started at revision {revision} without {missing} Pods"));
            }
        }
        let Some((gang, min_count)) = bound_gang(pod) else { return };
        if self.placed.insert(gang.clone()) {
            self.placing.insert(gang.clone(), min_count);
        }
        self.placing.entry(gang).and_modify(|missing| *missing -= 1);
    }
}

fn bound_gang(pod: &Pod) -> Option<(String, i32)> {
    let gang = pod.spec.as_ref().filter(|spec| !spec.node_name.is_empty())?.gang.as_ref()?;
    Some((gang.name.clone(), gang.min_count))
}

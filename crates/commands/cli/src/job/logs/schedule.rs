//! Decides which container runs `job logs --follow` reads next. Each run is read once, and the runs of a container in order.

use std::collections::{BTreeMap, BTreeSet};

use api::meta::Object;
use api::pod_phase::Phase;
use proto::core_v1::Pod;
use proto::raftsman_v1::{LogRun, OutputRequest};

use super::archive::Inventory;
use super::select::{self, Filter, Order, Selected};

/// Finished runs that are read at the same time. Running ones are all followed at once.
const FINISHED_AT_ONCE: usize = 16;

/// A Pod's UID and a container's name.
pub type Key = (String, String);

/// What to do now.
#[derive(Debug, Default)]
pub struct Due {
    pub reads: Vec<(Key, OutputRequest, Option<LogRun>)>,
    pub notes: Vec<String>,
}

#[derive(Default)]
struct Progress {
    next_run: u32,
    /// Applies only to the run that was the latest when the command started.
    tail: Option<u32>,
    obstacle: String,
}

struct Entry {
    pod: Pod,
    is_deleted: bool,
    containers: BTreeMap<String, Progress>,
}

pub struct Schedule<'a> {
    filter: Filter<'a>,
    /// Lines have no Pod prefix, so the logs of different Pods must not interleave.
    is_serial: bool,
    /// Pods that may still have something to read.
    pods: BTreeMap<Order, Entry>,
    /// The UIDs of all Pods so far.
    seen: BTreeSet<String>,
    /// The reads in progress, and whether their run has finished.
    reading: BTreeMap<Key, bool>,
    last_pod: String,
}

impl<'a> Schedule<'a> {
    /// The logs of the Pods that are `known` at the start begin at the oldest run that is kept, or at the `tail` of the latest.
    pub fn new(
        filter: Filter<'a>,
        is_serial: bool,
        known: Inventory,
        tail: Option<u32>,
    ) -> (Schedule<'a>, Vec<String>) {
        let Inventory { pods, first_runs, .. } = known;
        let (entries, seen, reading, last_pod) = Default::default();
        let mut schedule = Schedule { filter, is_serial, pods: entries, seen, reading, last_pod };
        pods.into_iter().for_each(|pod| schedule.update(pod, false));
        let mut notes = Vec::new();
        for Entry { pod, containers, .. } in schedule.pods.values_mut() {
            for container in filter.containers(pod) {
                let Some(latest) = container.latest_run() else { continue };
                let on_node = if container.pod_exists() { latest.saturating_sub(1) } else { latest };
                let listed = first_runs.get(&(pod.uid().to_owned(), container.name.to_owned()));
                let next_run =
                    if tail.is_some() { latest } else { listed.map_or(on_node, |first| on_node.min(*first)) };
                if tail.is_none() && next_run > 0 {
                    notes.push(format!("the logs of the first {next_run} run(s) of {container} are no longer kept"));
                }
                containers.insert(container.name.to_owned(), Progress { next_run, tail, ..Progress::default() });
            }
        }
        (schedule, notes)
    }

    pub fn update(&mut self, pod: Pod, is_deleted: bool) {
        let order = select::order(&pod);
        if self.seen.insert(pod.uid().to_owned()) && self.filter.admits(&pod) {
            self.pods.insert(order, Entry { pod, is_deleted, containers: BTreeMap::new() });
        } else if let Some(entry) = self.pods.get_mut(&order) {
            (entry.pod, entry.is_deleted) = (pod, is_deleted);
        }
    }

    pub fn pods_seen(&self) -> usize {
        self.seen.len()
    }

    /// Whether a Pod has unread runs, or has not been seen to end.
    pub fn has_open_pods(&self) -> bool {
        !self.pods.is_empty()
    }

    pub fn finish(&mut self, key: &Key) {
        self.reading.remove(key);
    }

    /// The reads that can start now. If there are none and none is in progress, all known runs have been read.
    pub fn due(&mut self) -> Due {
        let mut due = Due::default();
        let mut finished = self.reading.values().filter(|is_finished| **is_finished).count();
        let finished_max = if self.is_serial { 1 } else { FINISHED_AT_ONCE };
        self.pods.retain(|_, Entry { pod, is_deleted, containers }| {
            let (mut has_unread, mut must_wait) = (false, false);
            for container in self.filter.containers(pod) {
                let progress = containers.entry(container.name.to_owned()).or_default();
                due.notes.extend(progress.new_obstacle(&container));
                let key = (pod.uid().to_owned(), container.name.to_owned());
                let reading = self.reading.get(&key).copied();
                // The finished runs of one Pod are printed one after the other.
                must_wait |= reading == Some(true);
                let Some(latest) = container.latest_run().filter(|latest| *latest >= progress.next_run) else {
                    continue;
                };
                let is_finished = progress.next_run < latest || !container.is_running();
                let is_full = finished >= finished_max && (is_finished || self.is_serial);
                if reading.is_none() && !must_wait && !is_full {
                    let previous_pod = std::mem::replace(&mut self.last_pod, pod.name().to_owned());
                    if self.is_serial && !previous_pod.is_empty() && previous_pod != pod.name() {
                        due.notes.push(format!("continuing with pod {}", pod.name()));
                    }
                    let run = container.run(progress.next_run);
                    due.reads.push((key.clone(), progress.start(&container, &mut due.notes), run));
                    self.reading.insert(key, is_finished);
                    finished += usize::from(is_finished);
                    must_wait |= is_finished;
                }
                has_unread |= progress.next_run <= latest;
            }
            let phase = pod.status.as_ref().map_or("", |status| status.phase.as_str());
            has_unread || !(*is_deleted || Phase::of(phase).has_ended())
        });
        due
    }
}

impl Progress {
    fn new_obstacle(&mut self, container: &Selected) -> Option<String> {
        // A failing pull alternates between two reasons.
        let reason = container.obstacle().filter(|reason| *reason != self.obstacle && *reason != "ImagePullBackOff")?;
        reason.clone_into(&mut self.obstacle);
        Some(format!("{container} is waiting to start: {reason}"))
    }

    fn start(&mut self, container: &Selected, notes: &mut Vec<String>) -> OutputRequest {
        let run = self.next_run;
        self.next_run += 1;
        notes.extend(container.note());
        if run > 0 {
            notes.push(format!("restart {run} of {container}"));
        }
        let tail_lines = self.tail.take().map(i64::from);
        OutputRequest { follow: true, run: Some(run), tail_lines, ..container.request() }
    }
}

#[cfg(test)]
mod tests {
    use proto::core_v1::{Container, ContainerState, ContainerStatus, PodSpec, PodStatus};
    use proto::meta_v1::ObjectMeta;

    use super::*;

    fn pod(name: &str, phase: &str, restart_count: i32) -> Pod {
        let state = Some(ContainerState { running: (phase == "Running").then(Default::default), ..Default::default() });
        let (container, container_id) = (Container { name: "c".into(), ..Default::default() }, "id".into());
        let status = ContainerStatus { name: "c".into(), container_id, restart_count, state, ..Default::default() };
        Pod {
            metadata: Some(ObjectMeta {
                name: name.into(),
                uid: name.into(),
                resource_version: "1".into(),
                ..Default::default()
            }),
            spec: Some(PodSpec { containers: vec![container], ..Default::default() }),
            status: Some(PodStatus { phase: phase.into(), container_statuses: vec![status], ..Default::default() }),
        }
    }

    /// Finishes the read of this Pod, and describes the reads that start then.
    fn after(schedule: &mut Schedule, pod: &str) -> Vec<String> {
        schedule.finish(&(pod.to_owned(), "c".to_owned()));
        let describe = |read: &OutputRequest| format!("{} {} {:?}", read.pod, read.run.unwrap(), read.tail_lines);
        schedule.due().reads.iter().map(|(_, read, _)| describe(read)).collect()
    }

    #[test]
    fn runs_and_replacement_pods_are_read_once_and_in_order() {
        let pods = vec![pod("a", "Failed", 3), pod("b", "Running", 0)];
        let (mut schedule, notes) =
            Schedule::new(Filter::default(), true, Inventory { pods, ..Inventory::default() }, None);
        assert_eq!(notes, ["the logs of the first 2 run(s) of container c in pod a are no longer kept"]);
        assert_eq!(after(&mut schedule, ""), ["a 2 None"]);
        assert_eq!(after(&mut schedule, "a"), ["a 3 None"]);
        assert_eq!(after(&mut schedule, "a"), ["b 0 None"]);
        schedule.update(pod("a", "Failed", 3), true);
        schedule.update(pod("b", "Failed", 1), true);
        assert!(after(&mut schedule, "").is_empty());
        assert_eq!(after(&mut schedule, "b"), ["b 1 None"]);
        assert!(after(&mut schedule, "b").is_empty() && schedule.pods.is_empty());
    }

    #[test]
    fn tail_applies_only_to_what_existed_at_the_start() {
        let known = Inventory { pods: vec![pod("a", "Running", 1)], ..Inventory::default() };
        let (mut schedule, _) = Schedule::new(Filter::default(), false, known, Some(5));
        schedule.update(pod("b", "Running", 0), false);
        assert_eq!(after(&mut schedule, ""), ["a 1 Some(5)", "b 0 None"]);
        schedule.update(pod("a", "Running", 2), false);
        assert_eq!(after(&mut schedule, "a"), ["a 2 None"]);
    }
}

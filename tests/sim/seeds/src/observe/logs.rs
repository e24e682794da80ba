//! Reads from the daemons' debug events what the store does not show: container runs, leaders' writes, informers and
//! decisions to preempt.

use std::collections::BTreeMap;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use serde::de::DeserializeOwned;

use crate::decision::{Allotment, Chosen, Decision, EngineState, Ground};
use crate::endpoints::Node;
use crate::object::unix_time;
use crate::record::{CacheSample, ContainerRun, Entry, Event, FencedWrite, NodeFault, Record};

/// The `RUST_LOG` of every daemon.
pub const LOG_FILTER: &str = "info,openraft=error,h2=warn,hyper=warn,tonic=warn,rustls=warn,\
    agent::runtime::simulated=debug,client::commit=debug,client::informer::follow=trace,\
    controllers::queue::preemption=debug,scheduler::preempt=debug";

/// Adds the server's writes, decisions and informers, which must have reached the revision `due`. Returns whether it has any informer.
pub fn read_server(server: &str, log: &Path, due: i64, record: &mut Record) -> bool {
    let mut latest = BTreeMap::new();
    for line in read(log).lines() {
        if line.contains("informer advanced") {
            let id: u64 = required(line, " informer{id=");
            let kind = required::<String>(line, " path=/raftsman.v1.").replace("Service/Watch", "");
            latest.insert(id, record.caches.len());
            record.caches.push(CacheSample {
                cache: format!("informer {id} of {server}"),
                resource: plural(&kind.to_lowercase()),
                omits_finished_pods: line.contains("status.phase!="),
                revision: required(line, " revision="),
                checksum: required(line, " checksum="),
                due: 0,
            });
        } else if line.contains("wrote as leader") {
            record.fenced_writes.push(FencedWrite {
                server: server.to_owned(),
                lock: required(line, " lock="),
                epoch: required(line, " epoch="),
                revision: required(line, " revision="),
            });
        } else if line.contains("decided to preempt for a workload") {
            record.decisions.push(engine_decision(line));
        } else if line.contains("decided to preempt for Pods") {
            record.decisions.push(scheduler_decision(line));
        } else if line.contains("stopping a gang whose other Pods cannot be placed") {
            let key: String = json(line, " gang=");
            record.incomplete_gangs.extend(key.split_once('/').map(|(_, uid)| uid.to_owned()));
        }
    }
    latest.values().for_each(|index| record.caches[*index].due = due);
    !latest.is_empty()
}

fn engine_decision(line: &str) -> Decision {
    let engine = EngineState {
        epoch: required(line, " epoch="),
        number: required(line, " number="),
        jobs_revision: required(line, " jobs_revision="),
        pods_revision: required(line, " pods_revision="),
        grants: json(line, " grants="),
        promises: json(line, " promises="),
    };
    Decision {
        at: timestamp(line),
        preemptor: json(line, " preemptor="),
        victims: json(line, " victims="),
        engine: Some(engine),
    }
}

fn scheduler_decision(line: &str) -> Decision {
    let pods: Vec<String> = json(line, " preemptors=");
    let preemptor = Allotment {
        workload: pods[0].clone(),
        count: pods.len() as i64,
        nodes: json(line, " nodes="),
        ..Allotment::default()
    };
    let chosen = Chosen { ground: Ground::PodPriority, workload: None, is_whole: false, pods: json(line, " victims=") };
    Decision { at: timestamp(line), preemptor, victims: vec![chosen], engine: None }
}

pub fn runs(nodes: &[Node], journal: &[Entry]) -> Vec<ContainerRun> {
    let mut runs = BTreeMap::<_, ContainerRun>::new();
    for node in nodes {
        // No agent is left to log the ends.
        let loss = Event::NodeFault { node: node.name.clone(), fault: NodeFault::Vanish };
        let vanished = journal.iter().find(|entry| entry.event == loss).map(|entry| entry.at);
        for line in read(&node.log).lines().filter(|line| line.contains("simulated run")) {
            let mut run = ContainerRun {
                node: node.name.clone(),
                pod_uid: required(line, " pod_uid="),
                container: required(line, " container="),
                number: required(line, " number="),
                started: Duration::from_nanos(required(line, " started_ns=")),
                ended: field(line, " ended_ns=").map(Duration::from_nanos).or(vanished),
                freezes: BTreeMap::new(),
            };
            let key = (run.started, &node.name, run.pod_uid.clone(), run.container.clone());
            // A line has only the latest freeze.
            run.freezes = runs.remove(&key).map(|earlier| earlier.freezes).unwrap_or_default();
            if let Some(frozen) = field(line, " frozen_ns=").map(Duration::from_nanos) {
                let thawed = run.freezes.entry(frozen).or_default();
                *thawed = thawed.or(field(line, " thawed_ns=").map(Duration::from_nanos));
            }
            runs.insert(key, run);
        }
    }
    runs.into_values().collect()
}

fn read(log: &Path) -> String {
    std::fs::read_to_string(log).unwrap_or_else(|error| panic!("{}: {error}", log.display()))
}

fn field<T: FromStr>(line: &str, label: &str) -> Option<T> {
    line.rsplit_once(label)?.1.split(' ').next()?.parse().ok()
}

fn required<T: FromStr>(line: &str, label: &str) -> T {
    field(line, label).unwrap_or_else(|| panic!("no{label} in the log line {line:?}"))
}

fn json<T: DeserializeOwned>(line: &str, label: &str) -> T {
    let first_value = |(_, rest)| serde_json::Deserializer::from_str(rest).into_iter().next()?.ok();
    line.rsplit_once(label).and_then(first_value).unwrap_or_else(|| panic!("no{label} in the log line {line:?}"))
}

/// The true time at which a correct clock shows the line's time.
fn timestamp(line: &str) -> Duration {
    let logged = line.split(' ').next().and_then(|time| chrono::DateTime::parse_from_rfc3339(time).ok());
    let logged = logged.unwrap_or_else(|| panic!("no time in the log line {line:?}"));
    let seconds = u64::try_from(logged.timestamp() - unix_time(Duration::ZERO)).unwrap_or_default();
    Duration::new(seconds, logged.timestamp_subsec_nanos())
}

fn plural(kind: &str) -> String {
    match kind.strip_suffix('y') {
        Some(stem) => format!("{stem}ies"),
        None if kind.ends_with("ss") => format!("{kind}es"),
        None => format!("{}s", kind.trim_end_matches('s')),
    }
}

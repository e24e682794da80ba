//! Reads from the daemons' debug events what the store does not show: container runs, leaders' writes and informers.

use std::collections::BTreeMap;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use crate::endpoints::Node;
use crate::record::{CacheSample, ContainerRun, Entry, Event, FencedWrite, NodeFault, Record};

/// The `RUST_LOG` of every daemon.
pub const LOG_FILTER: &str = "info,openraft=error,h2=warn,hyper=warn,tonic=warn,rustls=warn,\
    agent::runtime::simulated=debug,client::commit=debug,client::informer::follow=trace";

/// Adds the server's writes and informers, which must have reached the revision `due`. Returns whether it has any informer.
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
        }
    }
    latest.values().for_each(|index| record.caches[*index].due = due);
    !latest.is_empty()
}

pub fn runs(nodes: &[Node], journal: &[Entry]) -> Vec<ContainerRun> {
    let mut runs = BTreeMap::new();
    for node in nodes {
        // No agent is left to log the ends.
        let loss = Event::NodeFault { node: node.name.clone(), fault: NodeFault::Vanish };
        let vanished = journal.iter().find(|entry| entry.event == loss).map(|entry| entry.at);
        for line in read(&node.log).lines().filter(|line| line.contains("simulated run")) {
            let run = ContainerRun {
                node: node.name.clone(),
                pod_uid: required(line, " pod_uid="),
                container: required(line, " container="),
                number: required(line, " number="),
                started: Duration::from_nanos(required(line, " started_ns=")),
                ended: field(line, " ended_ns=").map(Duration::from_nanos).or(vanished),
            };
            runs.insert((run.started, &node.name, run.pod_uid.clone(), run.container.clone()), run);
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

fn plural(kind: &str) -> String {
    match kind.strip_suffix('y') {
        Some(stem) => format!("{stem}ies"),
        None if kind.ends_with("ss") => format!("{kind}es"),
        None => format!("{}s", kind.trim_end_matches('s')),
    }
}

//! Looks at the machine every ten seconds: which devices it has, and whether it runs short of something. Then a Pod has to go, before
//! the kernel or a full disk does worse.
//!
//! ```text
//!  look ──▶ State ──▶ the Node's capacity and conditions ──▶ taints, so that no Pod comes
//!   ├─ short of memory or PIDs ──▶ one Pod goes
//!   └─ short of disk ──▶ what can be fetched again goes ──▶ still short ──▶ other files or Pods go (`decide_disk`)
//! ```

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agent_network::network;
use api::devices::{ENABLED, MISSING};
use chrono::Utc;
use pacing::{Complaint, Throttle};
use tokio::sync::watch;
use tokio::time::Instant;

use super::disk::{DiskKeeper, Relief};
use super::evict::{Departures, candidates};
use super::gauge::Gauge;
use crate::cdi::Devices;
use crate::log_spool::LogSpool;
use crate::node::eviction::{first_to_go, message};
use crate::node::residents::{Blame, Notice};
use crate::node::shortage::{Shortage, Signal, Threshold};
use crate::node::state::{Pressure, State};
use crate::shared::Shared;

const LOOK_EVERY: Duration = Duration::from_secs(10);
/// So long after the node was last short its condition stays, so that Pods do not come and go with each gigabyte. As with a
/// kubelet.
const CALM: Duration = Duration::from_secs(300);

/// What is watched.
pub struct Machine {
    pub devices: Arc<Devices>,
    pub thresholds: Vec<Threshold>,
    /// The folder with the Pods' files.
    pub data: PathBuf,
    pub images: PathBuf,
}

pub struct Watcher {
    devices: Arc<Devices>,
    gauge: Gauge,
    network: watch::Receiver<network::State>,
    state: watch::Sender<State>,
    /// When the node was last short of what a condition tells of.
    short_at: BTreeMap<&'static str, Instant>,
    /// With the descriptions of devices; told when they change.
    problems: Vec<String>,
    /// Of what the node is short, though no Pod may go.
    complaint: Complaint,
    disk_warnings: Throttle,
    departures: Departures,
}

impl Watcher {
    /// Has looked once already.
    pub fn new(machine: Machine, network: watch::Receiver<network::State>) -> Watcher {
        let state = watch::Sender::new(State { network: network.borrow().clone(), ..State::new(Utc::now()) });
        let Machine { devices, thresholds, data, images } = machine;
        let mut watcher = Watcher {
            devices,
            gauge: Gauge { thresholds, data, images },
            network,
            state,
            short_at: BTreeMap::new(),
            problems: Vec::new(),
            complaint: Complaint::default(),
            disk_warnings: Throttle::default(),
            departures: Departures::default(),
        };
        let short = watcher.gauge.shortages();
        watcher.note(&short, &[]);
        watcher
    }

    pub fn state(&self) -> watch::Receiver<State> {
        self.state.subscribe()
    }

    pub fn sender(&self) -> watch::Sender<State> {
        self.state.clone()
    }

    /// Copies each change of the Pod network's state into the node's.
    pub fn follow_network(&self) -> impl Future<Output = ()> + use<> {
        let (mut network, state) = (self.network.clone(), self.state.clone());
        async move {
            while network.changed().await.is_ok() {
                let now = network.borrow_and_update().clone();
                state.send_modify(|state| state.network = now);
            }
        }
    }

    /// Never ends.
    pub async fn run(mut self, node: &str, shared: &Shared) {
        let mut told = State::new(Utc::now()).pressures;
        let mut devices = Vec::<proto::core_v1::NodeDevice>::new();
        // Who has to go is chosen among all Pods.
        shared.renewals.first_list().await;
        // The first look could not reclaim anything yet, so its verdict on the disk must not last.
        self.short_at.remove(Signal::Disk.condition());
        let mut disk = DiskKeeper::new(node, shared, self.gauge.clone());
        let mut deletions = 0;
        loop {
            // Asked first, so that whatever a Pod has left behind is there for this check to remove.
            let is_freeing = self.departures.are_pending(Signal::Disk, shared);
            let relief = disk.check(is_freeing).await;
            // If deleting a volume has ended the shortage, its cause is gone, and Pods need not wait.
            if std::mem::replace(&mut deletions, disk.deletions()) != deletions {
                self.short_at.remove(Signal::Disk.condition());
            }
            self.note(&relief.short, &relief.causes);
            self.note_backlog(&shared.logs.spool);
            let now = self.state.borrow().devices.listed.clone();
            for device in &now {
                let before = devices.iter().find(|it| it.name == device.name);
                if before.map_or(ENABLED, |it| it.state.as_str()) != device.state {
                    let state = device.state.to_lowercase();
                    let separator = if device.message.is_empty() { "" } else { ": " };
                    let message = format!("Device {} is {state}{separator}{}", device.name, device.message);
                    shared.teller.node(node, device.state == MISSING, &format!("Device{}", device.state), message);
                }
            }
            devices = now;
            let pressures = self.state.borrow().pressures;
            for (now, _) in pressures.iter().zip(told).filter(|(now, before)| now.holds != before.holds) {
                let reason = format!("Node{}", now.fact().0);
                let message = format!("Node {node} status is now: {reason}");
                tracing::info!(message);
                shared.teller.node(node, false, &reason, message);
            }
            told = pressures;
            self.relieve(relief, node, shared).await;
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    fn note_backlog(&self, spool: &LogSpool) {
        let now = Utc::now();
        self.state.send_if_modified(|state| {
            let since = spool.has_backlog(now).then_some(state.log_backlog.unwrap_or(now));
            state.log_backlog_cause = since.and_then(|_| spool.last_failure());
            std::mem::replace(&mut state.log_backlog, since) != since
        });
    }

    /// Notes what has changed.
    fn note(&mut self, short: &[Shortage], disk_causes: &[String]) {
        let (devices, problems) = self.devices.inventory();
        if problems != self.problems {
            problems.iter().for_each(|problem| tracing::warn!(problem, "ignoring an invalid CDI spec or device"));
            self.problems = problems;
        }
        self.short_at.extend(short.iter().map(|shortage| (shortage.signal.condition(), Instant::now())));
        let short_at = &self.short_at;
        self.state.send_if_modified(|state| {
            let disk_pressure_cause = (!disk_causes.is_empty()).then(|| disk_causes.join("; "));
            let mut new = State { devices, disk_pressure_cause, ..state.clone() };
            for pressure in &mut new.pressures {
                let holds = short_at.get(pressure.condition).is_some_and(|at| at.elapsed() < CALM);
                if holds != pressure.holds {
                    *pressure = Pressure { holds, since: Utc::now(), ..*pressure };
                }
            }
            let has_changed = *state != new;
            *state = new;
            has_changed
        });
    }

    /// Evicts the Pods that are chosen for the disk, or else one for another resource.
    async fn relieve(&mut self, relief: Relief, node: &str, shared: &Shared) {
        let announce = |signal: Signal| {
            let message = format!("Attempting to reclaim {}", signal.resource());
            shared.teller.node(node, true, "EvictionThresholdMet", message);
        };
        let of_disk = relief.short.iter().find(|shortage| shortage.signal.is_of_disk());
        if let Some(shortage) = of_disk.filter(|_| relief.is_stuck && relief.victims.is_empty()) {
            let message = stuck_message(&relief);
            if self.disk_warnings.allows(std::time::Instant::now()) {
                tracing::warn!(message);
                announce(shortage.signal);
                shared.teller.node(node, true, "FreeDiskSpaceFailed", api::text::line(&message, 1024));
            }
        }
        for (signal, victim) in relief.victims {
            announce(signal);
            self.departures.evict(&victim.candidate, victim.notice, signal, shared);
        }
        let Some(shortage) = relief.short.iter().find(|shortage| !shortage.signal.is_of_disk()) else {
            self.complaint = Complaint::default();
            return;
        };
        if self.departures.are_pending(shortage.signal, shared) {
            return;
        }
        announce(shortage.signal);
        let resource = shortage.signal.resource();
        let candidates = candidates(shortage.signal, shared).await;
        match first_to_go(resource, &candidates) {
            Some(candidate) => {
                let notice = Notice { why: message(shortage, candidate), blame: Blame::Node };
                self.departures.evict(candidate, notice, shortage.signal, shared);
            }
            None if self.complaint.is_new(&resource) => {
                tracing::warn!(resource, "an eviction threshold is met, but no Pod on this node can be evicted");
            }
            None => {}
        }
    }
}

fn stuck_message(relief: &Relief) -> String {
    let mut parts = vec!["The disk stays short, and the node takes no new Pods until space is freed".to_owned()];
    parts.extend(relief.causes.iter().cloned());
    if !relief.overfilled.is_empty() {
        parts.push(format!("the most overfilled claims are {}", relief.overfilled.join(", ")));
    }
    parts.join("; ")
}

//! Looks at the machine every ten seconds: which devices it has, and whether it runs short of something. Then a Pod has to go, before
//! the kernel or a full disk does worse.
//!
//! ```text
//!  look ──▶ State ──▶ the Node's capacity and conditions ──▶ taints, so that no Pod comes
//!   └─ short of something ──▶ unused images and caches, failed Pods' ephemeral volumes, old logs go ──▶ still short ──▶ one Pod goes
//! ```

use std::collections::{BTreeMap, HashMap};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use agent_network::network;
use api::devices::{ENABLED, MISSING};
use chrono::Utc;
use images::tree::Size;
use pacing::Complaint;
use tokio::sync::watch;
use tokio::time::Instant;

use super::reclaim;
use crate::cdi::Devices;
use crate::log_spool::LogSpool;
use crate::node::eviction::{Cache, Candidate, charge_caches, first_to_go, message};
use crate::node::residents::Notice;
use crate::node::shortage::{Shortage, Signal, Threshold, observe, shortages};
use crate::node::state::{Pressure, State};
use crate::runtime::Usage;
use crate::shared::Shared;
use crate::types::{StartId, spec};
use crate::volumes::Releaser;

const LOOK_EVERY: Duration = Duration::from_secs(10);
/// So long after the node was last short its condition stays, so that Pods do not come and go with each gigabyte. As with a
/// kubelet.
const CALM: Duration = Duration::from_secs(300);
/// How long the next Pod waits for the one before it to be gone.
const GONE_WITHIN: Duration = Duration::from_secs(30);
/// The same for a Pod with ephemeral volumes, which keep their disk space while its connections drain.
const RELEASED_WITHIN: Duration = Duration::from_secs(90);

/// What is watched.
pub struct Machine {
    pub devices: Arc<Devices>,
    pub thresholds: Vec<Threshold>,
    /// The folder with the Pods' files.
    pub data: PathBuf,
    pub images: PathBuf,
}

pub struct Watcher {
    machine: Machine,
    network: watch::Receiver<network::State>,
    state: watch::Sender<State>,
    /// When the node was last short of what a condition tells of.
    short_at: BTreeMap<&'static str, Instant>,
    /// With the descriptions of devices; told when they change.
    problems: Vec<String>,
    /// Of what the node is short, though no Pod may go.
    complaint: Complaint,
    /// The Pod that was turned out last, and when.
    leaving: Option<(String, Instant)>,
    /// That Pod has ephemeral volumes, and no check has had the chance to release them.
    awaits_release: bool,
}

impl Watcher {
    /// Has looked once already.
    pub fn new(machine: Machine, network: watch::Receiver<network::State>) -> Watcher {
        let state = watch::Sender::new(State { network: network.borrow().clone(), ..State::new(Utc::now()) });
        let (short_at, problems, complaint) = (BTreeMap::new(), Vec::new(), Complaint::default());
        let mut watcher =
            Watcher { machine, network, state, short_at, problems, complaint, leaving: None, awaits_release: false };
        watcher.note(&watcher.shortages());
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
        let (mut releaser, mut deletions) = (shared.containers.sandboxes.volumes.releaser(node), 0);
        loop {
            let short = self.reclaim(node, shared, &mut releaser).await;
            // If deleting a volume has ended the shortage, its cause is gone, and Pods need not wait.
            if std::mem::replace(&mut deletions, releaser.deletions()) != deletions {
                self.short_at.remove(Signal::Disk.condition());
            }
            self.note(&short);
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
            match short.first() {
                Some(shortage) => self.relieve(shortage, node, shared).await,
                None => self.complaint = Complaint::default(),
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    fn shortages(&self) -> Vec<Shortage> {
        if self.machine.thresholds.is_empty() {
            return Vec::new();
        }
        match observe(&self.machine.data, &self.machine.images) {
            Ok(observed) => shortages(&self.machine.thresholds, &observed),
            Err(error) => {
                tracing::warn!(%error, "cannot check the node's eviction thresholds");
                Vec::new()
            }
        }
    }

    /// Frees what can be freed without an eviction, and returns what is short after that. A shortage that ends here never
    /// becomes a condition, so the node keeps taking Pods.
    async fn reclaim(&self, node: &str, shared: &Shared, releaser: &mut Releaser<'_>) -> Vec<Shortage> {
        let short = self.shortages();
        let is_disk_short = short.iter().any(|shortage| shortage.signal.condition() == Signal::Disk.condition());
        if is_disk_short {
            shared.containers.sandboxes.files.reclaim(0).await;
            shared.containers.images.clean_up().await;
        }
        let device = |path: &Path| std::fs::metadata(path).map(|about| about.dev()).ok();
        let is_one_disk = device(&self.machine.data) == device(&self.machine.images);
        let logs_help = |shortage: &Shortage| match shortage.signal {
            Signal::Disk | Signal::Inodes => true,
            Signal::ImageDisk | Signal::ImageInodes => is_one_disk,
            Signal::Memory | Signal::Pids => false,
        };
        let caches = &shared.containers.sandboxes.files.node_caches;
        while is_disk_short && self.shortages().iter().any(logs_help) && caches.remove_oldest().await {}
        // A shortage of memory cannot wait. Volumes may be on other disks, so they are checked even if this one has room.
        if short.iter().all(|shortage| shortage.signal != Signal::Memory) {
            releaser.pass(&|| is_disk_short && self.shortages().iter().any(logs_help)).await;
        }
        if !is_disk_short {
            return short;
        }
        let (of_disk, others): (Vec<_>, Vec<_>) = self.shortages().into_iter().partition(logs_help);
        if of_disk.is_empty() {
            return others;
        }
        let (pods, needed, residents) =
            (self.machine.data.join("pods"), reclaim::needed(&of_disk), shared.residents.clone());
        let spool = &shared.logs.spool;
        spool.unblock(LogSpool::collect_all).await;
        shared.logs.flush().await;
        let freed = spool.unblock(move |spool| reclaim::free(&pods, spool, needed, |uid| residents.is_here(uid))).await;
        if freed.files > 0 {
            let message =
                format!("Freed {} bytes and {} inodes by removing logs of exited containers", freed.bytes, freed.files);
            tracing::info!(message);
            shared.teller.node(node, true, "LogsReclaimed", message);
        }
        if reclaim::covers(freed, needed) {
            return others;
        }
        let dropped = shared.containers.sandboxes.files.reclaim(needed.bytes.saturating_sub(freed.bytes)).await;
        if !dropped.is_empty() {
            let message =
                format!("Removed the unstored files of these Pods to free disk space: {}", dropped.join(", "));
            shared.teller.node(node, true, "FilesReclaimed", api::text::line(&message, 1024));
        }
        self.shortages()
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
    fn note(&mut self, short: &[Shortage]) {
        let (devices, problems) = self.machine.devices.inventory();
        if problems != self.problems {
            problems.iter().for_each(|problem| tracing::warn!(problem, "ignoring an invalid CDI spec or device"));
            self.problems = problems;
        }
        self.short_at.extend(short.iter().map(|shortage| (shortage.signal.condition(), Instant::now())));
        let short_at = &self.short_at;
        self.state.send_if_modified(|state| {
            let mut new = State { devices, ..state.clone() };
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

    /// Makes room, at the cost of one Pod if need be.
    async fn relieve(&mut self, shortage: &Shortage, node: &str, shared: &Shared) {
        if let Some((uid, since)) = self.leaving.as_ref().filter(|_| self.awaits_release)
            && shortage.signal.condition() == Signal::Disk.condition()
            && since.elapsed() < RELEASED_WITHIN
        {
            self.awaits_release = shared.residents.is_here(uid);
            return;
        }
        let is_leaving =
            |(uid, since): &(String, Instant)| shared.residents.is_here(uid) && since.elapsed() < GONE_WITHIN;
        // An evicted Pod frees its volume only when its checkpoint and partial results are stored.
        let is_sending = |(uid, since): &(String, Instant)| {
            shortage.signal.condition() == Signal::Disk.condition()
                && since.elapsed() < crate::files::SENDING_GRACE
                && shared.containers.sandboxes.files.is_sending(uid)
        };
        if self.leaving.as_ref().is_some_and(|pod| is_leaving(pod) || is_sending(pod)) {
            return;
        }
        // That Pod may have released its cache only after this check's reclaim.
        if shortage.signal.condition() == Signal::Disk.condition()
            && self.leaving.take().is_some()
            && shared.containers.sandboxes.files.node_caches.remove_oldest().await
        {
            return;
        }
        let resource = shortage.signal.resource();
        shared.teller.node(node, true, "EvictionThresholdMet", format!("Attempting to reclaim {resource}"));
        let candidates = candidates(shortage.signal, shared).await;
        match first_to_go(resource, &candidates) {
            Some(candidate) => {
                let uid = candidate.pod.metadata.as_ref().map_or("", |metadata| &metadata.uid);
                let notice = Notice { why: message(shortage, candidate), for_the_node: true };
                if candidate.is_mostly_cache() {
                    shared.containers.sandboxes.files.node_caches.retire(uid);
                }
                shared.residents.turn_out(uid, notice);
                shared.metrics.evicted(shortage.signal.name());
                self.awaits_release = spec(&candidate.pod).volumes.iter().any(api::volumes::is_ephemeral);
                self.leaving = Some((uid.to_owned(), Instant::now()));
            }
            None if self.complaint.is_new(&resource) => {
                tracing::warn!(resource, "an eviction threshold is met, but no Pod on this node can be evicted");
            }
            None => {}
        }
    }
}

/// The Pods that run, with what they use of what is short.
async fn candidates(signal: Signal, shared: &Shared) -> Vec<Candidate> {
    let (containers, sandboxes) = (&shared.containers, &shared.containers.sandboxes);
    let usage: HashMap<StartId, Usage> =
        containers.runtime.usage().await.into_iter().map(|usage| (usage.id.clone(), usage)).collect();
    let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let of_files = |size: Size| if signal.resource() == "inodes" { size.files } else { size.bytes };
    let caches = match signal {
        Signal::Memory | Signal::Pids => HashMap::new(),
        _ => sandboxes.files.node_caches.sizes().await,
    };
    let mut candidates = Vec::new();
    for (uid, pod) in shared.residents.staying() {
        let mut used = BTreeMap::new();
        for id in containers.starts(&uid, &pod) {
            let amount = match signal {
                Signal::Memory => usage.get(&id).map(|usage| usage.memory_bytes),
                Signal::Pids => usage.get(&id).map(|usage| usage.processes),
                _ => Some(of_files(containers.on_disk(&id).await)),
            };
            used.extend(amount.map(|amount| (id.container, number(amount))));
        }
        let volumes = match signal {
            Signal::Memory | Signal::Pids => 0,
            _ => number(of_files(sandboxes.volumes.evictable_size(&pod).await + sandboxes.files.size(&uid).await)),
        };
        let (id, size) = caches.get(&uid).copied().unwrap_or_default();
        let cache = Cache { id, size: number(of_files(size)), charged: 0 };
        if !used.is_empty() || cache.size > 0 {
            candidates.push(Candidate { pod, containers: used, volumes, cache });
        }
    }
    charge_caches(&mut candidates, number(sandboxes.files.node_caches.allowance().map_or(u64::MAX, of_files)));
    candidates
}

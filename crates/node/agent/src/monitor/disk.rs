//! Frees a short disk: first of what can be fetched again, then of what [`super::decide_disk`] chooses.

use std::collections::HashMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use api::quantity::Quantity;
use api::why::usage::mebibytes;
use images::tree::{self, Size};
use tokio::time::Instant;

use super::decide_disk::{Claim, Growth, Holding, Remedy, Situation, Victim};
use super::evict::candidates;
use super::gauge::Gauge;
use super::reclaim;
use crate::log_spool::LogSpool;
use crate::node::shortage::{self, Shortage, Signal};
use crate::shared::Shared;
use crate::volumes::{ClaimMeter, ClaimUsage, Fate, Releaser};

/// How long a claim that may be the cause is waited for, before anything else goes.
const MEASURED_WITHIN: Duration = Duration::from_secs(60);
/// How many claims an event names.
const CLAIMS_NAMED: usize = 3;

/// The result of one check.
#[derive(Default)]
pub struct Relief {
    /// What is still short, of all resources.
    pub short: Vec<Shortage>,
    /// The Pods to evict, once the node takes no new ones.
    pub victims: Vec<(Signal, Victim)>,
    /// What takes space that the agent never frees. All users see this, so it names no claim.
    pub causes: Vec<String>,
    /// The keys of the most overfilled claims.
    pub overfilled: Vec<String>,
    /// Nothing that may go would end the shortage.
    pub is_stuck: bool,
}

pub struct DiskKeeper<'a> {
    node: &'a str,
    shared: &'a Shared,
    gauge: Gauge,
    releaser: Releaser<'a>,
    meter: ClaimMeter<'a>,
    /// When removing what can be fetched again stopped being enough.
    short_since: Option<Instant>,
    trends: Trends,
    /// See [`Situation::follows_overfill`].
    follows_overfill: bool,
}

/// By resource, and by the UID of a Pod or the key of a claim.
#[derive(Default)]
struct Trends(HashMap<(&'static str, String), Trend>);

struct Trend {
    least: i64,
    last: i64,
    seen: Instant,
}

impl Trends {
    fn observe(&mut self, signal: Signal, key: &str, amount: i64) -> Growth {
        let seen = Instant::now();
        let new = Trend { least: amount, last: amount, seen };
        let trend = self.0.entry((signal.resource(), key.to_owned())).or_insert(new);
        let continues = amount > trend.last;
        *trend = Trend { least: trend.least.min(amount), last: amount, seen };
        Growth { total: amount - trend.least, continues }
    }
}

impl<'a> DiskKeeper<'a> {
    pub fn new(node: &'a str, shared: &'a Shared, gauge: Gauge) -> Self {
        let volumes = &shared.containers.sandboxes.volumes;
        let releaser = volumes.releaser(node);
        let meter = volumes.claim_meter(node);
        DiskKeeper {
            node,
            shared,
            gauge,
            releaser,
            meter,
            short_since: None,
            trends: Trends::default(),
            follows_overfill: false,
        }
    }

    /// How many volumes this agent has deleted, for whatever reason.
    pub fn deletions(&self) -> u64 {
        self.releaser.deletions()
    }

    /// Frees what it can without an eviction. A shortage that ends here never becomes a condition, so the node keeps taking Pods.
    /// `is_freeing`: an evicted Pod is about to free space.
    pub async fn check(&mut self, is_freeing: bool) -> Relief {
        let mut short = self.gauge.shortages();
        if short.iter().any(|shortage| shortage.signal.is_of_disk()) {
            short = self.remove_replaceable().await;
        }
        let mut relief = Relief { short, ..Relief::default() };
        // A shortage of memory cannot wait.
        if relief.short.iter().any(|shortage| shortage.signal == Signal::Memory) {
            return relief;
        }
        if relief.short.iter().any(|shortage| self.gauge.is_of_data(shortage.signal)) {
            self.give_up_only_copies(is_freeing, &mut relief).await;
        } else {
            self.short_since = None;
            self.follows_overfill = false;
            self.trends.0.clear();
            self.meter.reset();
            // Pods write nothing to a separate disk for images.
            relief.is_stuck = relief.short.iter().any(|shortage| shortage.signal.is_of_disk());
        }
        // Volumes may be on other disks, which are checked even if this one has room.
        self.releaser.pass(&|| false).await;
        if relief.short.iter().any(|shortage| self.gauge.is_of_images(shortage.signal)) {
            let images = self.shared.containers.images.clone();
            let bytes = threads::blocking(move || images.imported_bytes()).await.unwrap_or(0);
            if bytes > 0 {
                let size = mebibytes(i64::try_from(bytes).unwrap_or(i64::MAX));
                relief.causes.push(format!("imported images take {size}, and stay until `raftsman image remove`"));
            }
        }
        relief
    }

    /// Returns what is short after that.
    async fn remove_replaceable(&self) -> Vec<Shortage> {
        let shared = self.shared;
        let files = &shared.containers.sandboxes.files;
        files.reclaim(0).await;
        let gauge = self.gauge.clone();
        let images_help = move || gauge.shortages().iter().any(|shortage| gauge.is_of_images(shortage.signal));
        shared.containers.images.clean_up(images_help).await;
        while self.gauge.is_data_short() && files.node_caches.remove_oldest().await {}
        let (of_data, others): (Vec<_>, Vec<_>) =
            self.gauge.shortages().into_iter().partition(|shortage| self.gauge.is_of_data(shortage.signal));
        if of_data.is_empty() {
            return others;
        }
        shared.logs.spool.unblock(LogSpool::collect_all).await;
        shared.logs.flush().await;
        let pods = self.gauge.data.join("pods");
        let needed = reclaim::needed(&of_data);
        let residents = shared.residents.clone();
        let free = move |spool: &LogSpool| reclaim::free_archived(&pods, spool, needed, |uid| residents.is_here(uid));
        let freed = shared.logs.spool.unblock(free).await;
        self.report_logs(freed, "archived logs");
        if reclaim::covers(freed, needed) { others } else { self.gauge.shortages() }
    }

    async fn give_up_only_copies(&mut self, is_freeing: bool, relief: &mut Relief) {
        let began = Instant::now();
        let since = *self.short_since.get_or_insert(began);
        let pods = self.shared.residents.staying();
        let claims = self.meter.measure(&pods).await;
        let must_wait = is_freeing || (self.meter.is_incomplete() && since.elapsed() < MEASURED_WITHIN);
        let mut ended = Vec::new();
        for resource in [Signal::Disk.resource(), Signal::Inodes.resource()] {
            // Measuring takes time, in which a Pod may have ended.
            let Some(shortage) = self.gauge.worst(resource) else { continue };
            let situation = self.situation(shortage, &claims).await;
            describe_claims(&situation, relief);
            let mut victims = situation.overfillers();
            self.follows_overfill |= !victims.is_empty();
            if victims.is_empty() && !must_wait && self.gauge.worst(resource).is_some() {
                match situation.remedy() {
                    Some(Remedy::Evict(victim)) => victims.push(victim),
                    Some(Remedy::Delete(holdings)) => {
                        if self.delete(&holdings, shortage).await {
                            ended.push(resource);
                            continue;
                        }
                    }
                    None => relief.is_stuck = true,
                }
            }
            if victims.is_empty() && self.gauge.worst(resource).is_some() {
                victims = situation.runaways();
            }
            if !victims.is_empty() {
                relief.victims = victims.into_iter().map(|victim| (shortage.signal, victim)).collect();
                break;
            }
        }
        self.trends.0.retain(|_, trend| trend.seen >= began);
        relief.short = self.gauge.shortages();
        relief.short.retain(|short| !(ended.contains(&short.signal.resource()) && self.gauge.is_of_data(short.signal)));
    }

    async fn situation(&mut self, shortage: Shortage, measured: &[ClaimUsage]) -> Situation {
        let signal = shortage.signal;
        let mut pods = candidates(signal, self.shared).await;
        let mut growth = HashMap::new();
        for pod in &pods {
            let amount = pod.own_usage().saturating_add(pod.cache.size);
            growth.insert(pod.uid().to_owned(), self.trends.observe(signal, pod.uid(), amount));
        }
        let mut scratch = 0_i64;
        let mut claims = Vec::new();
        for usage in measured {
            let size = signal.amount(usage.size);
            match &usage.fate {
                Fate::Lasting => {}
                Fate::Releasable => scratch = scratch.saturating_add(size),
                Fate::EndsWith(uid) => {
                    if let Some(pod) = pods.iter_mut().find(|pod| pod.uid() == uid.as_str()) {
                        pod.volumes = pod.volumes.saturating_add(size);
                    }
                }
            }
            let allowed = usage.capacity.map(|capacity| signal.amount(self.allowance(capacity.value())));
            // A retained volume may have the key of a later claim, but has no writer.
            let is_written = !usage.writers.is_empty();
            claims.push(Claim {
                key: usage.key.clone(),
                size,
                capacity: usage.capacity.unwrap_or(Quantity::ZERO),
                excess: allowed.map_or(0, |allowed| size.saturating_sub(allowed).max(0)),
                growth: if is_written { self.trends.observe(signal, &usage.key, size) } else { Growth::default() },
                writers: usage.writers.clone(),
                is_lasting: usage.fate == Fate::Lasting,
            });
        }
        let data = self.gauge.data.clone();
        let residents = self.shared.residents.clone();
        let measure = move || {
            let logs = reclaim::size(&data.join("pods"), &data.join("log-spool"), |uid| residents.is_here(uid));
            (logs, spooled_files(&data, shortage))
        };
        let (logs, files) = threads::blocking(measure).await.expect("looking at files does not panic");
        let node_files = &self.shared.containers.sandboxes.files;
        let files = Size { bytes: files.bytes.saturating_add(node_files.pinned_bytes().await), ..files };
        let waiting = signal.amount(node_files.waiting_size().await);
        let holdings = vec![
            (Holding::Scratch, scratch),
            (Holding::Logs, signal.amount(logs)),
            (Holding::Files, signal.amount(files)),
        ];
        Situation { shortage, pods, growth, claims, holdings, waiting, follows_overfill: self.follows_overfill }
    }

    /// What a claim of this capacity may take: the same share of the disk's inodes as of its bytes.
    fn allowance(&self, capacity: i64) -> Size {
        let share = shortage::disk(&self.gauge.data)
            .map(|(bytes, inodes)| i128::from(capacity) * i128::from(inodes.all) / i128::from(bytes.all.max(1)));
        let files = share.ok().and_then(|files| u64::try_from(files).ok()).unwrap_or(u64::MAX);
        Size { bytes: capacity.unsigned_abs(), files }
    }

    /// Returns whether enough is known to be freed. Some file systems show that only later.
    async fn delete(&mut self, holdings: &[Holding], shortage: Shortage) -> bool {
        let resource = shortage.signal.resource();
        let mut missing = shortage.missing();
        for holding in holdings {
            let Some(now) = self.gauge.worst(resource).filter(|_| missing > 0) else { return true };
            missing = missing.min(now.missing());
            match holding {
                Holding::Scratch => {
                    let gauge = self.gauge.clone();
                    self.releaser.pass(&move || gauge.worst(resource).is_some()).await;
                }
                Holding::Logs => missing -= now.signal.amount(self.delete_logs(now).await),
                Holding::Files => self.delete_files(now.signal, missing).await,
            }
        }
        missing <= 0
    }

    async fn delete_logs(&self, shortage: Shortage) -> Size {
        let pods = self.gauge.data.join("pods");
        // Without a margin, because they may be the only copies.
        let missing = shortage.missing().unsigned_abs();
        let is_of_inodes = shortage.signal.resource() == Signal::Inodes.resource();
        let needed = if is_of_inodes { Size { bytes: 0, files: missing } } else { Size { bytes: missing, files: 0 } };
        let residents = self.shared.residents.clone();
        let free = move |spool: &LogSpool| reclaim::free(&pods, spool, needed, |uid| residents.is_here(uid));
        let freed = self.shared.logs.spool.unblock(free).await;
        self.report_logs(freed, "logs");
        freed
    }

    async fn delete_files(&self, signal: Signal, missing: i64) {
        let files = &self.shared.containers.sandboxes.files;
        let dropped = if signal.resource() == Signal::Inodes.resource() {
            files.reclaim_inodes(missing.unsigned_abs()).await
        } else {
            files.reclaim(missing.unsigned_abs()).await
        };
        if !dropped.is_empty() {
            let message =
                format!("Removed the unstored files of these Pods to free disk space: {}", dropped.join(", "));
            self.shared.teller.node(self.node, true, "FilesReclaimed", api::text::line(&message, 1024));
        }
    }

    fn report_logs(&self, freed: Size, what: &str) {
        if freed.files > 0 {
            let Size { bytes, files } = freed;
            let message = format!("Freed {bytes} bytes and {files} inodes by removing {what} of exited containers");
            tracing::info!(message);
            self.shared.teller.node(self.node, true, "LogsReclaimed", message);
        }
    }
}

/// What the spool of files takes of the disk. Counting stops where that is enough to end the shortage. Blocking.
fn spooled_files(data: &Path, shortage: Shortage) -> Size {
    let spool = data.join("files").join("spool");
    let device = |path: &Path| std::fs::metadata(path).map(|about| about.dev()).ok();
    if device(&spool) != device(data) {
        return Size::default();
    }
    let needed = reclaim::needed(&[shortage]);
    tree::size(&spool, if needed.files > 0 { u64::MAX } else { needed.bytes })
}

fn describe_claims(situation: &Situation, relief: &mut Relief) {
    let mut overfilled: Vec<&Claim> =
        situation.claims.iter().filter(|claim| claim.is_lasting && claim.excess > 0).collect();
    if overfilled.is_empty() {
        return;
    }
    overfilled.sort_by_key(|claim| std::cmp::Reverse(claim.excess));
    let excess = situation.format(situation.excess());
    relief.causes.push(format!("{} claim(s) hold {excess} more than they request", overfilled.len()));
    relief.overfilled = overfilled.iter().take(CLAIMS_NAMED).map(|claim| claim.key.clone()).collect();
}

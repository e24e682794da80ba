//! The Jobs of one creator in one namespace share what they learn about broken nodes and devices.
//!
//! ```text
//!  status.avoidance.nodes of each Job --+
//!                                       +--> Record --> findings --> status.avoidance.shared of the Jobs that need a node
//!  Pods that run or have succeeded -----+
//! ```
//!
//! Every server keeps the records in memory, also as a standby, so they outlive both a leader and the Jobs that failed. A server
//! that starts rebuilds them from the Jobs that exist. A creator without failures has none.

mod evidence;
mod record;
mod rollout;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::meta::{Object, key_of};
use api::proto::batch_v1::{Job, JobSharedNode};
use api::proto::core_v1::Node;
use api::resources;
use api::time::Instant;
use chrono::TimeDelta;
use client::informer::Delta;
use client::{Client, WorkQueue};
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::record::{Finding, Record};
use self::rollout::Rollout;
use crate::cache::informers::{Informers, NAMESPACE};
use crate::cache::job_view::JobView;
use crate::cache::pod_view::{Phase, PodView};

/// Beyond this, the creator whose last failure is the oldest is forgotten.
const CREATORS_MAX: usize = 1024;
/// How often findings are reviewed while there are any, and otherwise.
const TICK: Duration = Duration::from_secs(1);
const IDLE_TICK: Duration = Duration::from_secs(3600);
/// The time between two scans of a namespace's Pods: after a new failure, during an exclusion, and otherwise.
const SCAN_AFTER_FAILURE: TimeDelta = TimeDelta::seconds(1);
const SCAN_WHILE_EXCLUDED: TimeDelta = TimeDelta::seconds(5);
const SCAN_OTHERWISE: TimeDelta = TimeDelta::minutes(1);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Creator {
    namespace: String,
    name: String,
}

#[derive(Default)]
struct Entry {
    record: Record,
    findings: Vec<Finding>,
    /// Failures have changed since `findings` were computed.
    is_stale: bool,
    /// When the Pods were last scanned. Only a record with a streak needs that.
    scanned: Option<Instant>,
    /// The findings for which `rollout` was started.
    announced: Vec<Finding>,
    /// Those that were announced before. They hold for the Jobs that a probe has not reached.
    superseded: Vec<Finding>,
    rollout: Rollout,
}

#[derive(Default)]
struct Entries {
    by_creator: Mutex<BTreeMap<Creator, Entry>>,
    changed: Notify,
}

pub(super) struct SharedBlame {
    informers: Arc<Informers>,
    entries: Arc<Entries>,
}

impl SharedBlame {
    /// Must be called before the queue controller follows Jobs, so that a failure is known before its quota is granted again.
    pub(super) fn follow(informers: &Arc<Informers>) -> Arc<SharedBlame> {
        let entries = Arc::new(Entries::default());
        let for_jobs = entries.clone();
        informers.jobs.on_change(move |delta| for_jobs.job_changed(delta));
        let for_pods = entries.clone();
        informers.pods.on_change(move |delta| for_pods.pod_changed(delta));
        let for_nodes = entries.clone();
        informers.nodes.on_change(move |delta| for_nodes.node_changed(delta));
        Arc::new(SharedBlame { informers: informers.clone(), entries })
    }

    /// The findings that apply to the Job.
    pub(super) fn of(&self, job: &Job, now: Instant) -> Vec<JobSharedNode> {
        let mut entries = self.entries.by_creator.lock();
        if entries.is_empty() || !evidence::takes_part(job) {
            return Vec::new();
        }
        let name = job.status.as_ref().map(|status| status.created_by.clone()).unwrap_or_default();
        let creator = Creator { namespace: job.namespace().to_owned(), name };
        let Some(entry) = entries.get_mut(&creator) else { return Vec::new() };
        if entry.is_stale {
            self.review(&creator, entry, now);
        }
        let pod = job.spec.as_ref().and_then(|spec| spec.template.as_ref()?.spec.as_ref());
        // In a template, the request for a device does not yet default to its limit.
        let is_requested = |kind: &String| pod.is_some_and(|pod| resources::pod_limits(pod).contains_key(kind));
        let applies = |finding: &&Finding| finding.kinds.is_empty() || finding.kinds.iter().any(is_requested);
        let is_withheld = entry.rollout.withholds(&key_of(job.namespace(), job.name()));
        let findings = if is_withheld { &entry.superseded } else { &entry.findings };
        findings.iter().filter(applies).map(|finding| finding.node.clone()).collect()
    }

    /// Ends periods, and queues the Jobs whose findings have changed.
    pub(super) async fn run(self: Arc<Self>, client: Client, queue: WorkQueue) {
        loop {
            let pause = if self.tick(&queue, client.now()) { TICK } else { IDLE_TICK };
            tokio::select! {
                () = self.entries.changed.notified() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Returns whether time alone can change anything.
    fn tick(&self, queue: &WorkQueue, now: Instant) -> bool {
        let mut entries = self.entries.by_creator.lock();
        while entries.len() > CREATORS_MAX
            && let Some(oldest) = entries.iter().min_by_key(|(_, entry)| entry.record.last_failure())
        {
            let creator = oldest.0.clone();
            if entries.remove(&creator).is_some_and(|entry| entry.is_active()) {
                self.unfinished_jobs(&creator).iter().for_each(|job| queue.add(key_of(&job.namespace, &job.name)));
            }
        }
        for (creator, entry) in entries.iter_mut() {
            entry.record.expire(now);
            if entry.is_stale || entry.excludes() || (entry.scanned.is_some() && entry.is_scan_due(now)) {
                self.review(creator, entry, now);
            }
            self.announce(creator, entry, queue);
            entry.rollout.take(now).into_iter().for_each(|key| queue.add(key));
        }
        entries.retain(|_, entry| entry.record.last_failure().is_some() || entry.is_active());
        entries.values().any(Entry::is_active)
    }

    fn review(&self, creator: &Creator, entry: &mut Entry, now: Instant) {
        let Informers { pods, nodes, .. } = &*self.informers;
        if !entry.record.has_streak() {
            entry.scanned.take_if(|scanned| (now - *scanned).abs() >= SCAN_AFTER_FAILURE);
        } else if entry.is_scan_due(now) {
            let mut own = pods.by_index(NAMESPACE, &creator.namespace);
            own.retain(|pod| evidence::creator(pod) == Some(&creator.name));
            entry.record.set_runs(own.iter().filter_map(|pod| evidence::run(pod)).collect(), now);
            entry.scanned = Some(now);
        }
        entry.is_stale = false;
        entry.findings = entry.record.findings(now);
        entry.findings.retain(|finding| nodes.count() > 1 || !finding.node.devices.is_empty());
    }

    fn announce(&self, creator: &Creator, entry: &mut Entry, queue: &WorkQueue) {
        let pairs = || entry.announced.iter().zip(&entry.findings).map(|(old, new)| (&old.node, &new.node));
        let has_same_places = entry.announced.len() == entry.findings.len()
            && pairs().all(|(old, new)| old.name == new.name && old.devices == new.devices);
        if has_same_places && pairs().all(|(old, new)| old.excluded == new.excluded) {
            return;
        }
        let is_probe = has_same_places && pairs().all(|(old, new)| old.excluded || !new.excluded);
        tracing::debug!(namespace = creator.namespace, creator = creator.name, findings = ?entry.findings, "shared findings changed");
        let (running, waiting): (Vec<_>, Vec<_>) =
            self.unfinished_jobs(creator).into_iter().partition(|job| job.has_ready_pods);
        let key = |job: &Arc<JobView>| key_of(&job.namespace, &job.name);
        running.iter().for_each(|job| queue.add(key(job)));
        entry.rollout = Rollout::new(waiting.iter().map(key).collect(), is_probe);
        entry.superseded = std::mem::replace(&mut entry.announced, entry.findings.clone());
    }

    /// Oldest first, as the scheduler takes their Pods.
    fn unfinished_jobs(&self, creator: &Creator) -> Vec<Arc<JobView>> {
        let mut jobs = self.informers.jobs.by_index(NAMESPACE, &creator.namespace);
        jobs.retain(|job| *job.creator == *creator.name && !job.state.is_finished());
        jobs.sort_by_key(|job| job.created);
        jobs
    }
}

impl Entry {
    fn is_active(&self) -> bool {
        self.scanned.is_some() || !self.rollout.is_done()
    }

    fn excludes(&self) -> bool {
        self.findings.iter().any(|finding| finding.node.excluded)
    }

    fn is_scan_due(&self, now: Instant) -> bool {
        let pause = if self.is_stale {
            SCAN_AFTER_FAILURE
        } else if self.excludes() {
            SCAN_WHILE_EXCLUDED
        } else {
            SCAN_OTHERWISE
        };
        self.scanned.is_none_or(|scanned| (now - scanned).abs() >= pause)
    }
}

impl Entries {
    /// The failures of a deleted Job stay.
    fn job_changed(&self, delta: &Delta<JobView>) {
        let Some(job) = delta.new.as_deref() else { return };
        let failures = |job: &JobView| if job.has_suspects { evidence::failures(&job.read()) } else { Vec::new() };
        let old = delta.old.as_deref().filter(|old| old.uid == job.uid).map(failures).unwrap_or_default();
        let new = failures(job);
        if old != new {
            let creator = Creator { namespace: job.namespace.clone(), name: job.creator.to_string() };
            let mut entries = self.by_creator.lock();
            let entry = entries.entry(creator).or_default();
            entry.record.replace(&old, &new);
            entry.is_stale = true;
            self.changed.notify_one();
        }
    }

    /// A TTL may delete a successful Pod before the next scan.
    fn pod_changed(&self, delta: &Delta<PodView>) {
        let is_news = delta.old.as_ref().is_none_or(|old| old.phase != Phase::Succeeded);
        let Some(pod) = delta.new.as_deref().filter(|pod| is_news && pod.phase == Phase::Succeeded) else { return };
        let mut entries = self.by_creator.lock();
        let Some(name) = evidence::creator(pod).filter(|_| !entries.is_empty()) else { return };
        let creator = Creator { namespace: pod.namespace.clone(), name: name.to_owned() };
        if let Some((entry, run)) = entries.get_mut(&creator).zip(evidence::run(pod)) {
            entry.is_stale |= entry.record.add_success(run);
        }
    }

    /// A node that was rebooted or removed has probably been repaired.
    fn node_changed(&self, delta: &Delta<Node>) {
        let boot = |node: &Option<Arc<Node>>| Some(node.as_ref()?.status.as_ref()?.node_info.as_ref()?.boot_id.clone());
        if boot(&delta.old).is_some_and(|old| Some(old) != boot(&delta.new)) {
            for entry in self.by_creator.lock().values_mut() {
                entry.record.forget_node(&delta.key);
                entry.is_stale = true;
            }
            self.changed.notify_one();
        }
    }
}

//! Accounting: the leader meters bound Pods, and adds their usage to the stored records.
//!
//! ```text
//!  Pod informer --> Meter --take--> numbered requests --> UsageService/Add: records and cursor in one fenced Txn
//! ```
//!
//! A request is repeated unchanged until it is acknowledged, and the server ignores a number that it has seen. The first
//! request of a batch already moves the watermark, so a failover can lose usage but never counts it twice.

mod meter;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use api::accounting::BATCH_MAX;
use api::meta::Object;
use api::proto::raftsman_v1::UsageAddRequest;
use api::{job_record, time};
use client::{Client, Fence};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::cache::informers::Informers;
use crate::cache::pod_view::PodView;
use meter::{Account, Meter, Now, revision};

const CONFIRM_EVERY: Duration = Duration::from_secs(2);
const WRITE_EVERY: Duration = Duration::from_secs(60);
/// A Pod that has ended may be deleted, and then only this process knows its usage. The pause is per request of the last batch.
const WRITE_ENDED_EVERY: Duration = Duration::from_secs(5);
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// Added to the nodes' grace period, after which each node has reported its Pods or is not ready.
const REPORT_MARGIN: Duration = Duration::from_secs(20);

struct Accounting {
    client: Client,
    informers: Arc<Informers>,
    started: Instant,
    /// Set while this process leads.
    meter: Mutex<Option<Meter>>,
    /// The usage of the Pods that had ended by this revision is stored.
    recorded: watch::Sender<i64>,
}

/// The writes of one epoch.
struct Outbox {
    fence: Fence,
    sequence: u64,
    requests: VecDeque<UsageAddRequest>,
    /// The meter has nothing left of the Pods that had ended by this revision.
    taken: i64,
}

/// Meters while this process leads. At `stop` it records the rest.
pub async fn run(
    client: Client,
    informers: Arc<Informers>,
    mut fence: watch::Receiver<Option<Fence>>,
    node_grace: Duration,
    recorded: watch::Sender<i64>,
    stop: CancellationToken,
) {
    let this = Arc::new(Accounting { client, informers, started: Instant::now(), meter: Mutex::default(), recorded });
    let weak = Arc::downgrade(&this);
    this.informers.pods.on_change(move |delta| {
        let Some(this) = weak.upgrade() else { return };
        this.with(|meter| meter.observe(delta.old.as_deref(), delta.new.as_ref(), this.now(), |pod| this.account(pod)));
    });
    loop {
        let held = fence.borrow_and_update().clone();
        let work = async {
            match held {
                Some(fence) => this.lead(fence, node_grace, &stop).await,
                None => stop.cancelled().await,
            }
        };
        tokio::select! {
            () = work => return,
            changed = fence.changed() => if changed.is_err() { return },
        }
        *this.meter.lock() = None;
    }
}

impl Accounting {
    fn with<T: Default>(&self, access: impl FnOnce(&mut Meter) -> T) -> T {
        self.meter.lock().as_mut().map(access).unwrap_or_default()
    }

    fn now(&self) -> Now {
        Now { monotonic: self.started.elapsed().as_millis() as i64, unix: self.client.now().timestamp_millis() }
    }

    fn account(&self, pod: &PodView) -> Account {
        let rate = pod.accounting.as_ref().map(|usage| usage.rate.clone()).unwrap_or_default();
        // A namespace that is newer than the Pod belongs to another tenant.
        let namespace = self.informers.namespaces.get_key(&pod.namespace).filter(|namespace| {
            namespace.created_at() <= pod.created
                || revision(&namespace.meta().resource_version) <= revision(&pod.resource_version)
        });
        // Pods from before cluster version 3 name no user.
        let of_job = || {
            let job = self.informers.jobs.get_key(&pod.job_key()?)?.read();
            (job.uid() == pod.controller()?.uid).then(|| job_record::started_by(&job))
        };
        Account {
            namespace: pod.namespace.clone(),
            namespace_uid: namespace.map(|namespace| namespace.uid().to_owned()).unwrap_or_default(),
            queue: rate.queue.clone(),
            user: if rate.user.is_empty() { of_job().unwrap_or_default() } else { rate.user.clone() },
        }
    }

    async fn lead(&self, fence: Fence, node_grace: Duration, stop: &CancellationToken) {
        if stop.run_until_cancelled(self.resume(fence.epoch, node_grace)).await.is_none() {
            return;
        }
        let mut outbox = Outbox { fence, sequence: 0, requests: VecDeque::new(), taken: 0 };
        stop.run_until_cancelled(self.record(&mut outbox)).await;
        let last = async {
            self.confirm().await?;
            self.take(&mut outbox);
            self.send(&mut outbox).await
        };
        if !matches!(timeout(STOP_TIMEOUT, last).await, Ok(Ok(()))) {
            tracing::info!("cannot record the latest usage; the next leader recovers that of the remaining Pods");
        }
    }

    async fn resume(&self, epoch: i64, node_grace: Duration) {
        self.informers.reached(epoch).await;
        let cursor = loop {
            match self.client.usage_cursor().await {
                Ok(cursor) => break cursor,
                Err(error) => tracing::debug!(%error, "cannot read the usage cursor; retrying"),
            }
            sleep(CONFIRM_EVERY / 8).await;
        };
        let watermark = cursor.watermark.as_ref().and_then(time::from_micro_time).map_or(0, |at| at.timestamp_millis());
        self.recorded.send_replace(cursor.sequence as i64);
        let has_gap = {
            // Locked before the list is taken, so that no change falls between the two.
            let mut meter = self.meter.lock();
            let (pods, now) = (self.informers.pods.list(), self.now());
            meter
                .insert(Meter::resume(&pods, (watermark, cursor.sequence as i64), now, |pod| self.account(pod)))
                .has_gap(now)
        };
        if has_gap {
            sleep(node_grace.saturating_add(REPORT_MARGIN)).await;
        }
    }

    async fn record(&self, outbox: &mut Outbox) {
        let (mut taken, mut pause, mut is_failing) = (Instant::now(), Duration::ZERO, false);
        loop {
            let step = async {
                self.confirm().await?;
                let observed = self.informers.pods.progress().revision();
                let every = if self.with(|meter| meter.has_ended_pods()) {
                    pause.min(WRITE_EVERY)
                } else {
                    outbox.taken = observed;
                    WRITE_EVERY
                };
                if outbox.requests.is_empty() && taken.elapsed() >= every {
                    self.take(outbox);
                    (taken, pause) = (Instant::now(), WRITE_ENDED_EVERY * outbox.requests.len() as u32);
                }
                self.send(outbox).await
            };
            let (result, ()) = tokio::join!(step, sleep(CONFIRM_EVERY));
            if let (false, Err(error)) = (std::mem::replace(&mut is_failing, result.is_err()), result) {
                tracing::warn!(%error, "cannot record usage; retrying");
            }
        }
    }

    /// Proves with a linearizable read that the open Pods still held their nodes when this call began.
    async fn confirm(&self) -> Result<(), client::Error> {
        if self.with(|meter| meter.has_open_pods()) {
            let then = self.now();
            let revision = self.client.usage_cursor().await?.revision;
            self.informers.pods.progress().caught_up(revision).await;
            self.with(|meter| meter.confirm(then, |node| self.is_ready(node)));
        }
        Ok(())
    }

    fn is_ready(&self, node: &str) -> bool {
        let node = self.informers.nodes.get_key(node);
        node.iter().flat_map(|node| &node.status).any(|status| api::condition::is_true(&status.conditions, "Ready"))
    }

    fn take(&self, outbox: &mut Outbox) {
        // Numbering from the revision tells the next leader which Pods had ended.
        outbox.taken = self.informers.pods.progress().revision();
        let records = self.with(|meter| meter.take(self.now()));
        let watermark = Some(time::to_micro_time(self.client.now()));
        for records in records.chunks(BATCH_MAX) {
            outbox.sequence = outbox.taken.unsigned_abs().max(outbox.sequence + 1);
            let (fence, sequence) = (Some(outbox.fence.clone()), outbox.sequence);
            outbox.requests.push_back(UsageAddRequest { fence, sequence, watermark, records: records.to_vec() });
        }
    }

    async fn send(&self, outbox: &mut Outbox) -> Result<(), client::Error> {
        while let Some(request) = outbox.requests.front() {
            self.client.add_usage(request.clone()).await?;
            outbox.requests.pop_front();
        }
        self.recorded.send_modify(|recorded| *recorded = outbox.taken.max(*recorded));
        Ok(())
    }
}

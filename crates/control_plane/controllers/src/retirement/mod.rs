//! Retires finished Pods and Jobs above the cluster's limits.
//!
//! ```text
//!  informers --> observe: what may go --> decide: what exceeds the limit --> fenced Commits, one at a time
//! ```
//!
//! The decision concerns the whole cluster and not one key, so this is a loop of its own, without the driver. The API server checks
//! what only it knows: that the archive has a Pod's logs, and that a Job's record is whole.

mod decide;
mod holds;
mod observe;

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use api::meta::key_of;
use api::proto::raftsman_v1::ConfirmPodLogsRequest;
use api::retirement::{Limits, NAMESPACE, PAUSED};
use client::{Client, Fence, Group, GroupResult, Write};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::cache::informers::Informers;
use crate::cache::object_view::ObjectView;
use crate::metrics::Metrics;
use decide::Limit;
use holds::Holds;
use observe::Observer;

const INTERVAL: Duration = Duration::from_secs(1);
/// After a pass that has retired nothing, the next waits one more interval for each so many objects that it will scan.
const SCANNED_PER_INTERVAL: usize = 20_000;
/// How many times the limit may be exceeded by work that is younger than the minimum age. A Job takes more memory than a Pod.
const POD_BURST: usize = 4;
const JOB_BURST: usize = 2;
/// With their records and templates, so many Jobs fit into one transaction of etcd.
const GROUP_SIZE: usize = 30;
const COMMIT_SIZE: usize = 20 * GROUP_SIZE;
/// Between two Commits, so that the backlog of an old cluster does not delay other writes.
const PAUSE: Duration = Duration::from_millis(10);
/// A log that has been missing for about this long is not merely on its way.
const OVERDUE: Duration = Duration::from_secs(60);

/// Objects that are retired atomically.
type Unit<'a> = Vec<&'a ObjectView>;

pub struct Retirement {
    pub client: Client,
    pub informers: Arc<Informers>,
    pub metrics: Metrics,
    /// The usage of the Pods that had ended by this revision is stored.
    pub accounted: watch::Receiver<i64>,
}

impl Retirement {
    /// Retires while this process leads.
    pub async fn run(self, mut fence: watch::Receiver<Option<Fence>>, stop: CancellationToken) {
        loop {
            let held = fence.borrow_and_update().clone();
            tokio::select! {
                Some(()) = futures::future::OptionFuture::from(held.map(|fence| self.lead(fence))) => {}
                () = stop.cancelled() => return,
                changed = fence.changed() => if changed.is_err() { return },
            }
        }
    }

    fn limits(&self) -> Option<Limits> {
        let namespace = self.informers.namespaces.get_key(NAMESPACE)?;
        Limits::of(&namespace)
    }

    async fn lead(&self, fence: Fence) {
        let Informers { pods, jobs, nodes, .. } = &*self.informers;
        self.informers.reached(fence.epoch).await;
        let (mut ages, mut holds) = (Ages::default(), Holds::default());
        loop {
            sleep(INTERVAL).await;
            let Some(limits) = self.limits() else { continue };
            let revision = pods.progress().revision().max(jobs.progress().revision());
            let aged = ages.advance(Instant::now(), revision, limits.min_age);
            if pods.count() <= limits.pods as usize && jobs.count() <= limits.jobs as usize {
                continue;
            }
            // A decision rests on the absence of a Job's Pods, and of other objects that it owns.
            self.informers.caught_up(revision).await;
            holds.update(&nodes.list(), limits.min_age, Instant::now());
            let mut pass = Pass { retirement: self, fence: &fence, limits, holds: &mut holds, committed: 0 };
            pass.run(revision, aged).await;
            match pass.committed {
                0 => sleep(INTERVAL * ((pods.count() + jobs.count()) / SCANNED_PER_INTERVAL) as u32).await,
                committed => self.informers.caught_up(committed).await,
            }
        }
    }
}

struct Pass<'a> {
    retirement: &'a Retirement,
    fence: &'a Fence,
    limits: Limits,
    holds: &'a mut Holds,
    /// The revision of its last write.
    committed: i64,
}

impl Pass<'_> {
    /// All informers have reached the revision `known`.
    async fn run(&mut self, known: i64, aged: i64) {
        let limit = |count: u32, burst| Limit { count: count as usize, aged, burst };
        let (pods, jobs) = threads::in_place(|| {
            Observer::new(&self.retirement.informers, self.holds)
                .excess(limit(self.limits.pods, POD_BURST), limit(self.limits.jobs, JOB_BURST))
        });
        let accounted = known.min(*self.retirement.accounted.borrow());
        let pods: Vec<Unit<'_>> = pods.iter().map(|pod| vec![&pod.object]).collect();
        let jobs: Vec<Unit<'_>> = jobs.iter().map(|attempts| attempts.iter().map(|job| &***job).collect()).collect();
        for (mut units, newest) in [(pods, accounted), (jobs, known)] {
            units.retain(|unit| unit.iter().all(|object| object.revision() <= newest));
            self.retire(&units).await;
        }
    }

    /// `None`: it has stopped early.
    async fn retire(&mut self, units: &[Unit<'_>]) -> Option<()> {
        for batch in units.chunks(COMMIT_SIZE) {
            self.retirement.limits().filter(|limits| *limits == self.limits)?;
            let batch = if batch[0][0].kind.resource == "pods" { &self.confirm_logs(batch).await? } else { batch };
            // One object that has changed, or must stay, fails its whole group.
            let rest = self.commit(batch, GROUP_SIZE).await?;
            self.commit(&rest, 1).await?;
            sleep(PAUSE).await;
        }
        Some(())
    }

    /// The Pods whose logs the archive has. The others are held. `None` if the API server cannot tell now.
    async fn confirm_logs<'a>(&mut self, units: &[Unit<'a>]) -> Option<Vec<Unit<'a>>> {
        let pods = units.iter().flatten().map(|pod| key_of(&pod.namespace, &pod.name)).collect();
        let response = self.retirement.client.confirm_pod_logs(ConfirmPodLogsRequest { pods }).await;
        let response = response.inspect_err(|error| tracing::debug!(%error, "retirement is paused")).ok()?;
        let (uids, now, mut confirmed) = (HashSet::<String>::from_iter(response.uids), Instant::now(), Vec::new());
        for &pod in units.iter().flatten() {
            if uids.contains(&pod.uid) {
                self.holds.confirm(&pod.uid);
                confirmed.push(vec![pod]);
            } else if self.holds.defer(&pod.uid, now) >= OVERDUE {
                self.retirement.metrics.retirements_deferred.inc();
            }
        }
        Some(confirmed)
    }

    /// Commits groups of `size` units. Returns the units of those that were refused, or `None` if no group can succeed now.
    async fn commit<'a>(&mut self, units: &[Unit<'a>], size: usize) -> Option<Vec<Unit<'a>>> {
        let group = |units: &[Unit<'_>]| Group {
            writes: units.iter().flatten().map(|object| Write::retire(object.kind, &object.seen())).collect(),
            fence: Some(self.fence.clone()),
            ..Group::default()
        };
        let groups = units.chunks(size).map(group).collect();
        let Ok(results) = self.retirement.client.commit(groups).await else { return Some(units.to_vec()) };
        let (mut rest, mut may_continue) = (Vec::new(), true);
        for (units, result) in units.chunks(size).zip(results) {
            let (first, objects) = (units[0][0], units.iter().flatten());
            match &result {
                GroupResult::Committed { revision } => {
                    self.committed = self.committed.max(*revision);
                    self.retirement.metrics.retired(first.kind.resource, objects.count());
                }
                GroupResult::Refused { status, .. } if size == 1 && matches!(status.code, 403 | 413) => {
                    tracing::debug!(first.namespace, first.name, error = status.message, "cannot retire an object");
                    objects.for_each(|object| self.holds.refuse(&object.uid, Instant::now()));
                }
                GroupResult::Refused { status, failed: Some(_) } if status.code != PAUSED => {
                    rest.extend_from_slice(units);
                }
                _ => {
                    tracing::debug!(resource = first.kind.resource, ?result, "retirement is paused");
                    may_continue = false;
                }
            }
        }
        may_continue.then_some(rest)
    }
}

/// Recent revisions with the times at which they were seen. Ages need no wall clock, so a wrong one retires nothing early.
#[derive(Default)]
struct Ages(VecDeque<(Instant, i64)>);

impl Ages {
    /// Notes the current revision, and returns the newest one that is at least `age` old, or 0.
    fn advance(&mut self, now: Instant, revision: i64, age: Duration) -> i64 {
        self.0.push_back((now, revision));
        let Some(newest) = self.0.partition_point(|(at, _)| now - *at >= age).checked_sub(1) else { return 0 };
        self.0.drain(..newest);
        self.0[0].1
    }
}

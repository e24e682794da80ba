//! The loop: feeds the informers' changes to the [`Scheduler`], runs its passes while it leads, and hands them to `act`.

use std::time::{Duration, Instant};

use api::proto::core_v1::{Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod};
use api::proto::storage_v1::StorageClass;
use chrono::{DateTime, Utc};
use client::election::{self, Candidacy};
use client::informer::{Builder, Delta, Informer};
use client::{Client, Fence, Recorder, SharedRegistry};
use futures::future::OptionFuture;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinError, JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use crate::link::{Link, Shared};
use crate::metrics::Metrics;
use crate::model::marks::Labels;
use crate::model::pod::{Pools, SeenPod, UNFINISHED, is_unfinished};
use crate::pass::Pass;
use crate::scheduler::Scheduler;
use crate::settings::Settings;
use crate::writes::act::{self, Outcome};

/// The name of the leader lock.
const CLAIM: &str = "scheduler";

/// What a scheduler needs.
pub struct Config {
    pub client: Client,
    /// Who we are, for people: `hostname` or a member's name.
    pub holder: String,
    /// While true, this scheduler takes the leader lock from its current holder.
    pub prefer: watch::Receiver<bool>,
    pub mode: Mode,
    /// To the controllers of this process.
    pub link: Link,
    /// Where metrics are kept.
    pub metrics: SharedRegistry,
    /// Told when this scheduler knows all Pods and Nodes, whether it leads or not.
    pub ready: Option<oneshot::Sender<()>>,
}

/// The kind of process that the scheduler runs in.
#[derive(Clone, Copy)]
pub enum Mode {
    /// A server, which also has controllers.
    Member(Settings),
    /// A process of its own, which publishes its settings.
    Alone(Settings),
    /// The controllers' process. It runs only while they lead and a ClusterQueue exists, with the published settings.
    ForQueues,
}

/// Commits in flight at once: while one waits for the disk, the next is prepared.
const IN_FLIGHT_MAX: usize = 6;
/// How long the leader lock outlives a scheduler that has vanished.
const LEASE_SECONDS: i32 = 10;

/// How long a leader waits for the queue controller, whose holds other Pods would otherwise take.
const ADMISSION_WAIT: Duration = Duration::from_secs(12);

/// A change that an informer has seen.
enum Change {
    Pod(Delta<SeenPod>),
    Node(Delta<Node>),
    /// Inter-Pod rules can select namespaces by their labels.
    Namespace(Delta<Labels>),
    Claim(Delta<PersistentVolumeClaim>),
    Volume(Delta<PersistentVolume>),
    StorageClass(Delta<StorageClass>),
}

pub(crate) struct Service {
    client: Client,
    recorder: Recorder,
    fence: watch::Receiver<Option<Fence>>,
    elector: JoinHandle<()>,
    pods: Informer<SeenPod>,
    nodes: Informer<Node>,
    namespaces: Informer<Labels>,
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
    storage_classes: Informer<StorageClass>,
    changes: mpsc::UnboundedReceiver<Change>,
    settings: watch::Receiver<Settings>,
    link: Link,
    admission: watch::Receiver<Option<Shared>>,
    lacks_admission_since: Option<Instant>,
    shutdown: CancellationToken,
    scheduler: Scheduler,
    passes: JoinSet<Outcome>,
    metrics: Metrics,
}

impl Service {
    pub(crate) fn start(
        config: &Config,
        settings: watch::Receiver<Settings>,
        metrics: Metrics,
        shutdown: CancellationToken,
    ) -> Self {
        let (client, holder, link) = (config.client.clone(), &config.holder, config.link.clone());
        let prefer = link.or_attached(config.prefer.clone());
        let candidacy = Candidacy { claim: CLAIM.to_owned(), holder: holder.clone(), lease_seconds: LEASE_SECONDS };
        let (fence, elector) = election::run(client.clone(), candidacy, prefer, shutdown.clone());
        let recorder =
            Recorder::start(client.clone(), "default-scheduler", holder, Some(fence.clone()), shutdown.clone());
        let pools = Mutex::<Pools>::default();
        let pods = Builder::borrowing(move |pod: &Pod| SeenPod::of(pod, &mut pools.lock()), is_unfinished);
        let pods = pods.field_selector(UNFINISHED).start(&client, shutdown.clone());
        let nodes = Builder::<Node, Node>::of(without_images).start(&client, shutdown.clone());
        let labels = |namespace: Namespace| namespace.metadata.unwrap_or_default().labels;
        let namespaces = Builder::of(labels).start(&client, shutdown.clone());
        let (sender, changes) = mpsc::unbounded_channel();
        let to_loop = sender.clone();
        // A closed channel means that the loop has ended.
        pods.on_change(move |delta| to_loop.send(Change::Pod(delta.clone())).unwrap_or_default());
        let to_loop = sender.clone();
        nodes.on_change(move |delta| to_loop.send(Change::Node(delta.clone())).unwrap_or_default());
        let to_loop = sender.clone();
        namespaces.on_change(move |delta| to_loop.send(Change::Namespace(delta.clone())).unwrap_or_default());
        let claims = follow(&client, &shutdown, &sender, Change::Claim);
        let volumes = follow(&client, &shutdown, &sender, Change::Volume);
        let storage_classes = follow(&client, &shutdown, &sender, Change::StorageClass);
        Self {
            client,
            recorder,
            fence,
            elector,
            pods,
            nodes,
            namespaces,
            claims,
            volumes,
            storage_classes,
            changes,
            settings,
            admission: link.admission.subscribe(),
            lacks_admission_since: None,
            link,
            shutdown,
            scheduler: Scheduler::new(Settings::default()),
            passes: JoinSet::new(),
            metrics,
        }
    }

    pub(crate) async fn run(mut self, ready: Option<oneshot::Sender<()>>) {
        let synced = async {
            tokio::join!(self.pods.synced(), self.nodes.synced(), self.namespaces.synced(), self.storage_reached(1))
        };
        if self.shutdown.run_until_cancelled(synced).await.is_some()
            && let Some(ready) = ready
        {
            // Nobody may be waiting for it any more.
            ready.send(()).unwrap_or_default();
        }
        let mut leading: Option<Fence> = None;
        loop {
            self.catch_up();
            let mut wake_at = None;
            if let Some(fence) = &leading
                && self.passes.len() < IN_FLIGHT_MAX
            {
                let (pass, now) = self.pass().await;
                wake_at = pass.wake_at;
                if !pass.is_empty() {
                    let (client, recorder) = (self.client.clone(), self.recorder.clone());
                    let (fence, pods, shutdown) = (fence.clone(), self.pods.clone(), self.shutdown.clone());
                    let api = act::Api { client, fence, recorder, pods, shutdown };
                    self.passes.spawn(act::carry_out(api, pass, now));
                    self.metrics.state(&self.scheduler, true);
                    continue;
                }
            }
            self.metrics.state(&self.scheduler, leading.is_some());
            let pause = wake_at.map(|at| (at - Utc::now()).to_std().unwrap_or_default());
            tokio::select! {
                () = self.shutdown.cancelled() => break,
                Some(change) = self.changes.recv() => self.apply(change),
                Some(done) = self.passes.join_next() => self.settle(done),
                () = self.link.changed.notified() => {}
                Ok(()) = self.admission.changed() => self.scheduler.forget_queues(),
                changed = self.fence.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    leading = self.take_over().await;
                }
                () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => {}
            }
        }
        self.metrics.state(&self.scheduler, false);
        while self.passes.join_next().await.is_some() {}
        if self.elector.await.is_err() {
            tracing::warn!("the leader election task panicked");
        }
    }

    async fn pass(&mut self) -> (Pass, DateTime<Utc>) {
        let shared = {
            let attached = self.admission.borrow_and_update();
            if attached.has_changed() {
                self.scheduler.forget_queues();
            }
            attached.clone()
        };
        let lacks = shared.is_none() && self.link.has_queues();
        self.lacks_admission_since = lacks.then(|| self.lacks_admission_since.unwrap_or_else(Instant::now));
        if let Some(left) = self.lacks_admission_since.and_then(|since| ADMISSION_WAIT.checked_sub(since.elapsed())) {
            return (Pass { wake_at: Some(Utc::now() + left), ..Pass::default() }, Utc::now());
        }
        let mut admission = OptionFuture::from(shared.map(|shared| shared.lock_owned())).await;
        self.catch_up();
        self.scheduler.configure(*self.settings.borrow());
        let (now, begun) = (Utc::now(), Instant::now());
        let pass = self.scheduler.pass_with(admission.as_deref_mut().map(|it| it as _), now);
        self.metrics.passed(&pass, now, begun.elapsed());
        (pass, now)
    }

    /// Returns the fencing token of a lock that was just won, once the informers have seen all that earlier leaders wrote.
    async fn take_over(&mut self) -> Option<Fence> {
        let fence = self.fence.borrow_and_update().clone()?;
        tracing::info!(epoch = fence.epoch, "leading");
        let reached = async {
            self.pods.reached(fence.epoch).await;
            self.nodes.reached(fence.epoch).await;
            self.namespaces.reached(fence.epoch).await;
        };
        self.shutdown.run_until_cancelled(async { tokio::join!(reached, self.storage_reached(fence.epoch)) }).await?;
        // Passes of an earlier term are fenced off, and the informers show what they have committed.
        self.passes.detach_all();
        self.catch_up();
        self.scheduler.take_over();
        self.lacks_admission_since = None;
        Some(fence)
    }

    async fn storage_reached(&self, revision: i64) {
        let all = [self.claims.progress(), self.volumes.progress(), self.storage_classes.progress()];
        futures::future::join_all(all.map(|progress| progress.reached(revision))).await;
    }

    fn catch_up(&mut self) {
        while let Ok(change) = self.changes.try_recv() {
            self.apply(change);
        }
        while let Some(done) = self.passes.try_join_next() {
            self.settle(done);
        }
    }

    fn apply(&mut self, change: Change) {
        let cluster = &mut self.scheduler.cluster;
        match change {
            Change::Pod(Delta { old, new, .. }) => {
                if let Some(old) = old.filter(|old| new.as_ref().is_none_or(|new| new.uid != old.uid)) {
                    self.scheduler.pod_gone(&old.uid);
                }
                if let Some(new) = new {
                    self.scheduler.pod_changed(new, Utc::now());
                }
            }
            Change::Node(Delta { new: Some(node), .. }) => cluster.node_changed(&node),
            Change::Node(Delta { key, .. }) => cluster.node_gone(&key),
            Change::Namespace(Delta { key, new, .. }) => {
                cluster.namespace_changed(&key, new.map(|labels| Labels::clone(&labels)).unwrap_or_default());
            }
            Change::Claim(Delta { key, new, .. }) => cluster.storage_mut().claim_changed(&key, new),
            Change::Volume(Delta { key, new, .. }) => cluster.storage_mut().volume_changed(&key, new),
            Change::StorageClass(Delta { key, new, .. }) => cluster.storage_mut().class_changed(&key, new),
        }
    }

    fn settle(&mut self, done: Result<Outcome, JoinError>) {
        // `carry_out` returns an outcome even if it panics.
        let Ok(outcome) = done else { return };
        self.metrics.failed(outcome.failed.len() + outcome.rejected.len());
        self.scheduler.settle(outcome, Utc::now());
    }
}

/// Starts an informer of whole objects that sends its changes to the loop.
fn follow<K: client::Resource>(
    client: &Client,
    shutdown: &CancellationToken,
    sender: &mpsc::UnboundedSender<Change>,
    change: fn(Delta<K>) -> Change,
) -> Informer<K> {
    let informer = Builder::<K, K>::whole().start(client, shutdown.clone());
    let sender = sender.clone();
    informer.on_change(move |delta| sender.send(change(delta.clone())).unwrap_or_default());
    informer
}

fn without_images(mut node: Node) -> Node {
    if let Some(status) = &mut node.status {
        status.images = Vec::new();
    }
    node.metadata.get_or_insert_default().managed_fields = Vec::new();
    node
}

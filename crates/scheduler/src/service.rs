//! The loop: owns the state, hears changes, decides, hands passes to `act`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::meta::Object;
use api::proto::core_v1::{Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod};
use api::proto::storage_v1::StorageClass;
use chrono::Utc;
use client::election::{self, Candidacy};
use client::informer::{Builder, Delta, Informer};
use client::{Client, Fence, Recorder};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinError, JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use crate::act::{self, Outcome};
use crate::cluster::Cluster;
use crate::decide;
use crate::marks::Labels;
use crate::metrics::Metrics;
use crate::pending::{Pending, WaitingPod};
use crate::pod::{Pools, SeenPod, Stage, UNFINISHED};
use crate::{CLAIM, Config};

/// Commits under way at once: while one waits for the disk, the next is made.
const IN_FLIGHT_MAX: usize = 6;
/// How long after a failed bind the Pod is looked at again.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The delay doubles with each rejection of a Pod's bind, up to this.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// How long the claim outlives a scheduler that vanished.
const LEASE_SECONDS: i32 = 10;

/// What the loop is told by the informers, and by a bind that failed.
enum Heard {
    Pod(Delta<SeenPod>),
    Node(Delta<Node>),
    /// The labels of a namespace: rules may be about Pods in such ones.
    Namespace(Delta<Labels>),
    Claim(Delta<PersistentVolumeClaim>),
    Volume(Delta<PersistentVolume>),
    StorageClass(Delta<StorageClass>),
    /// The bind of this Pod failed: look at it again.
    Unbound(Arc<Pod>),
    /// The back-off of a Pod whose bind was rejected has ended.
    Retry(Arc<Pod>),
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
    heard: mpsc::UnboundedReceiver<Heard>,
    speak: mpsc::UnboundedSender<Heard>,
    ready: Option<oneshot::Sender<()>>,
    shutdown: CancellationToken,
    cluster: Cluster,
    pending: Pending,
    /// How often the bind of a waiting Pod was rejected, by uid.
    rejections: HashMap<String, u32>,
    passes: JoinSet<Outcome>,
    metrics: Metrics,
}

impl Service {
    pub(crate) fn start(config: Config, shutdown: CancellationToken) -> Self {
        let Config { client, holder, prefer, metrics, ready } = config;
        let candidacy = Candidacy { claim: CLAIM.to_owned(), holder: holder.clone(), lease_seconds: LEASE_SECONDS };
        let (fence, elector) = election::run(client.clone(), candidacy, prefer, shutdown.clone());
        let recorder =
            Recorder::start(client.clone(), "default-scheduler", &holder, Some(fence.clone()), shutdown.clone());
        let metrics = Metrics::register(&metrics);
        let pools = Mutex::<Pools>::default();
        let pods = Builder::of(move |pod: Pod| SeenPod::of(pod, &mut pools.lock()));
        let pods = pods.field_selector(UNFINISHED).start(&client, shutdown.clone());
        let nodes = Builder::<Node, Node>::of(without_images).start(&client, shutdown.clone());
        let labels = |namespace: Namespace| namespace.metadata.unwrap_or_default().labels;
        let namespaces = Builder::of(labels).start(&client, shutdown.clone());
        let (speak, heard) = mpsc::unbounded_channel();
        let tell = speak.clone();
        // A closed channel means that the loop has ended.
        pods.on_change(move |delta| tell.send(Heard::Pod(delta.clone())).unwrap_or_default());
        let tell = speak.clone();
        nodes.on_change(move |delta| tell.send(Heard::Node(delta.clone())).unwrap_or_default());
        let tell = speak.clone();
        namespaces.on_change(move |delta| tell.send(Heard::Namespace(delta.clone())).unwrap_or_default());
        let claims = follow(&client, &shutdown, &speak, Heard::Claim);
        let volumes = follow(&client, &shutdown, &speak, Heard::Volume);
        let storage_classes = follow(&client, &shutdown, &speak, Heard::StorageClass);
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
            heard,
            speak,
            ready,
            shutdown,
            cluster: Cluster::default(),
            pending: Pending::default(),
            rejections: HashMap::new(),
            passes: JoinSet::new(),
            metrics,
        }
    }

    pub(crate) async fn run(mut self) {
        let synced = async {
            tokio::join!(self.pods.synced(), self.nodes.synced(), self.namespaces.synced(), self.storage_reached(1))
        };
        if self.shutdown.run_until_cancelled(synced).await.is_some()
            && let Some(ready) = self.ready.take()
        {
            // Nobody may be waiting for it any more.
            ready.send(()).unwrap_or_default();
        }
        let mut leading: Option<Fence> = None;
        let mut report_at = None;
        loop {
            self.hear_all();
            self.metrics.state(self.pending.len(), leading.is_some());
            if let Some(fence) = &leading
                && self.passes.len() < IN_FLIGHT_MAX
            {
                let (now, begun) = (Utc::now(), Instant::now());
                let pass = decide::pass(&mut self.cluster, &mut self.pending, now);
                report_at = pass.report_at;
                if !pass.placements.is_empty() || !pass.refusals.is_empty() {
                    self.metrics.passed(pass.placements.len(), pass.refusals.len(), begun.elapsed());
                    let (client, recorder) = (self.client.clone(), self.recorder.clone());
                    self.passes.spawn(act::carry_out(client, fence.clone(), recorder, pass, now));
                    continue;
                }
            }
            let pause = report_at.map(|at| (at - Utc::now()).to_std().unwrap_or_default());
            tokio::select! {
                () = self.shutdown.cancelled() => break,
                heard = self.heard.recv() => heard.into_iter().for_each(|heard| self.hear(heard)),
                Some(done) = self.passes.join_next() => self.settle(done),
                changed = self.fence.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    leading = self.take_over().await;
                }
                () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => report_at = None,
            }
        }
        while self.passes.join_next().await.is_some() {}
        if self.elector.await.is_err() {
            tracing::warn!("the leader election task panicked");
        }
    }

    /// The fence of a claim that we have just won, once we know everything that earlier holders wrote.
    async fn take_over(&mut self) -> Option<Fence> {
        let fence = self.fence.borrow_and_update().clone()?;
        tracing::info!(epoch = fence.epoch, "leading");
        let reached = async {
            self.pods.reached(fence.epoch).await;
            self.nodes.reached(fence.epoch).await;
            self.namespaces.reached(fence.epoch).await;
        };
        self.shutdown.run_until_cancelled(async { tokio::join!(reached, self.storage_reached(fence.epoch)) }).await?;
        // A restore may have undone binds of an earlier epoch. Those that are still in flight are settled as usual.
        self.hear_all();
        for pod in self.pods.list() {
            if self.passes.is_empty() && matches!(pod.stage, Stage::Waiting(_)) && self.cluster.is_placed(&pod.uid) {
                self.cluster.forget(&pod.uid);
                self.seen(&pod);
            }
        }
        Some(fence)
    }

    async fn storage_reached(&self, revision: i64) {
        let all = [self.claims.progress(), self.volumes.progress(), self.storage_classes.progress()];
        futures::future::join_all(all.map(|progress| progress.reached(revision))).await;
    }

    fn hear_all(&mut self) {
        while let Ok(heard) = self.heard.try_recv() {
            self.hear(heard);
        }
        while let Some(done) = self.passes.try_join_next() {
            self.settle(done);
        }
    }

    fn hear(&mut self, heard: Heard) {
        match heard {
            Heard::Pod(Delta { old, new, .. }) => {
                // A Pod loses its node only when a snapshot is restored.
                let is_replaced = |old: &SeenPod, new: &SeenPod| {
                    new.uid != old.uid || matches!((&old.stage, &new.stage), (Stage::Placed(_), Stage::Waiting(_)))
                };
                if let Some(old) = old.filter(|old| new.as_ref().is_none_or(|new| is_replaced(old, new))) {
                    self.gone(&old.uid);
                }
                if let Some(new) = new {
                    self.seen(&new);
                }
            }
            Heard::Node(Delta { new: Some(node), .. }) => self.cluster.node_changed(&node),
            Heard::Node(Delta { key, .. }) => self.cluster.node_gone(&key),
            Heard::Namespace(Delta { key, new, .. }) => {
                let labels = new.map(|labels| Labels::clone(&labels)).unwrap_or_default();
                self.cluster.namespace_changed(&key, labels);
            }
            Heard::Claim(Delta { key, new, .. }) => self.cluster.storage_mut().claim_changed(&key, new),
            Heard::Volume(Delta { key, new, .. }) => self.cluster.storage_mut().volume_changed(&key, new),
            Heard::StorageClass(Delta { key, new, .. }) => self.cluster.storage_mut().class_changed(&key, new),
            Heard::Unbound(pod) => {
                // Its room stayed taken until now: perhaps it was bound, and only the answer was lost.
                self.cluster.forget(pod.uid());
                if let Some(pod) = self.pods.get(pod.namespace(), pod.name()) {
                    self.seen(&pod);
                }
            }
            Heard::Retry(pod) => match self.pods.get(pod.namespace(), pod.name()) {
                Some(known) if known.uid == pod.uid() => self.seen(&known),
                _ => self.gone(pod.uid()),
            },
        }
    }

    fn seen(&mut self, seen: &SeenPod) {
        match &seen.stage {
            Stage::Placed(node) => {
                self.pending.remove(&seen.uid);
                self.rejections.remove(&seen.uid);
                self.cluster.place(&seen.uid, node, &seen.class, &seen.marks);
            }
            // We have just placed it, and the watch doesn't know that yet.
            Stage::Waiting(_) if self.cluster.is_placed(&seen.uid) => {}
            Stage::Waiting(pod) => {
                let (pod, class) = (Arc::clone(pod), Arc::clone(&seen.class));
                self.pending.insert(WaitingPod::new(pod, class, seen.marks.clone(), self.cluster.census()));
            }
            Stage::Apart => self.gone(&seen.uid),
        }
    }

    fn gone(&mut self, uid: &str) {
        self.pending.remove(uid);
        self.rejections.remove(uid);
        self.cluster.forget(uid);
    }

    fn hear_later(&self, heard: Heard, delay: Duration) {
        let speak = self.speak.clone();
        tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            speak.send(heard).unwrap_or_default();
        });
    }

    /// A pass has been carried out; what failed is looked at again.
    fn settle(&mut self, done: Result<Outcome, JoinError>) {
        // `carry_out` answers also when it breaks.
        let Ok(outcome) = done else { return };
        self.metrics.failed(outcome.failed.len() + outcome.rejected.len());
        for failed in outcome.failed {
            self.hear_later(Heard::Unbound(failed.pod.pod), RETRY_AFTER);
        }
        for rejected in outcome.rejected {
            let pod = rejected.pod.pod;
            // Other Pods may have its room during the back-off. If an earlier bind with an unknown outcome was committed, the
            // API reports a conflict and not a rejection, or the informer places the Pod again.
            if self.pods.get(pod.namespace(), pod.name()).is_none_or(|known| !matches!(known.stage, Stage::Placed(_))) {
                self.cluster.forget(pod.uid());
            }
            let count = self.rejections.entry(pod.uid().to_owned()).or_default();
            let delay = RETRY_AFTER.saturating_mul(1 << (*count).min(16)).min(RETRY_AFTER_MAX);
            *count = count.saturating_add(1);
            self.hear_later(Heard::Retry(pod), delay);
        }
        let now = Utc::now();
        for uid in outcome.untold {
            self.pending.untold(&uid, now);
        }
    }
}

/// Starts an informer of whole objects that sends its changes to the loop.
fn follow<K: client::Resource>(
    client: &Client,
    shutdown: &CancellationToken,
    speak: &mpsc::UnboundedSender<Heard>,
    heard: fn(Delta<K>) -> Heard,
) -> Informer<K> {
    let informer = Builder::<K, K>::whole().start(client, shutdown.clone());
    let speak = speak.clone();
    informer.on_change(move |delta| speak.send(heard(delta.clone())).unwrap_or_default());
    informer
}

fn without_images(mut node: Node) -> Node {
    if let Some(status) = &mut node.status {
        status.images = Vec::new();
    }
    node.metadata.get_or_insert_default().managed_fields = Vec::new();
    node
}

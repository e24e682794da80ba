//! Starting a store, in order: directory, log, machine, raft, watches, services.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use proto::raftsman_store_v1::command::Action;
use proto::raftsman_store_v1::{Found, Publish};
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch as signal};
use transport::Line;
use transport::listener::{self, Encryption};
use transport::tls::{ClientTls, ServerTls};

use crate::alarms;
use crate::auto_compaction::{self, AutoCompaction};
use crate::error::Error;
use crate::failpoint;
use crate::integrity;
use crate::lease_clock::LeaseClock;
use crate::machine::{Machine, View};
use crate::marker::Marker;
use crate::marker_file::MarkerFile;
use crate::members::{self, Introduction, departure, probe, tend, version};
use crate::metrics::{Gauges, Metrics, SharedRegistry};
use crate::peers::{PeerPort, Peers};
use crate::quota::Quota;
use crate::raft::log::{self, LogStore, OpenError};
use crate::raft::state::{Cached, Handle, Pruner, RocksDisk, SnapshotDir, StateDir};
use crate::raft::{Identity, Links, Node, NodeConfig, Pending, Unanswered};
use crate::renewals::Renewals;
use crate::services::{self, Context};
use crate::timing::Timing;
use crate::tls::{self, Tls};
use crate::watch::{self, Hub};

/// How long a member that is alone may take to lead and to announce itself. One of several waits for the others.
const START_MAX: Duration = Duration::from_secs(30);

/// How to run a store.
#[derive(Debug, Default)]
pub struct Config {
    /// The member's name.
    pub name: String,
    /// Directory of log and state; made if need be.
    pub data_dir: PathBuf,
    /// Certificates of the client port; none is plaintext, which is allowed on a loopback address only.
    pub tls: Option<Tls>,
    /// URLs at which clients reach the member; empty: the listener's address.
    pub advertise_client: Vec<String>,
    /// The other members of the group; `None`: a member alone, without a peer port.
    pub peers: Option<Peers>,
    /// Bytes that the state may take before growth is refused; 0 is etcd's default of 2 GiB.
    pub quota_bytes: i64,
    /// Entries of the log between two snapshots; 0 is the default of 50,000. Members that lag further behind get a
    /// snapshot.
    pub snapshot_entries: u64,
    /// Raft's timing.
    pub timing: Timing,
    /// Keeps the cluster version at or below this; `None` is the highest that this release supports.
    pub max_cluster_version: Option<u32>,
    /// What history is forgotten by itself.
    pub auto_compaction: Option<AutoCompaction>,
    /// How often a watch that asked for it is told that it is level while nothing happens; zero is etcd's default of
    /// 10 minutes.
    pub progress_interval: Duration,
    /// Where the store's metrics are kept; what it holds is served on the client port.
    pub metrics: SharedRegistry,
    /// Told once the store serves.
    pub ready: Option<oneshot::Sender<Ready>>,
    /// Told whether this member leads.
    pub leads: Option<signal::Sender<bool>>,
    /// When told, the member gives leadership away for good, says so, and goes on serving; the shutdown does so too.
    pub hand_over: Option<oneshot::Receiver<oneshot::Sender<()>>>,
}

/// A store that serves.
#[derive(Debug, Clone)]
pub struct Ready {
    /// Address of the client port.
    pub address: SocketAddr,
    /// The member's id.
    pub member_id: u64,
    /// The way to it within this process.
    pub line: Line,
}

/// Runs a store until `shutdown`; `listener` is the client port.
pub async fn run(
    mut config: Config,
    listener: TcpListener,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<(), Error> {
    failpoint::setup();
    let address = listener.local_addr()?;
    if config.tls.is_none() && !address.ip().is_loopback() {
        let reason = format!("{address} is not a loopback address, so it requires TLS");
        return Err(Error::Stopped(reason));
    }
    let tls = config.tls.as_ref().map(tls::of_clients).transpose()?;
    if config.advertise_client.is_empty() {
        let scheme = if tls.is_some() { "https" } else { "http" };
        config.advertise_client.push(format!("{scheme}://{address}"));
    }
    let peers = config.peers.take();
    let (accepting, calling) = peers.as_ref().map(peer_tls).transpose()?.flatten().unzip();
    let shutdown = shutdown.shared();
    let mut introduction = introduce(&config, peers.as_ref(), Arc::new(Links::new(calling).with_timing(config.timing)));
    let marker = tokio::select! {
        marker = members::arrive(&config.data_dir, &mut introduction) => marker?,
        () = shutdown.clone() => return Ok(()),
    };
    let context = open(&config, introduction, marker).await?;
    let router = services::router(&context)?;
    let alone = peers.is_none();
    let port = peers.map(|peers| PeerPort::start(&context, peers.listener, accepting));
    let hand_over = config.hand_over.take();
    let compaction = config.auto_compaction;
    let outcome = {
        let serve = async {
            tokio::select! {
                joined = join(&context, &config, alone) => joined?,
                () = shutdown.clone() => return Ok(()),
            }
            serve(&context, listener, tls, router, &mut config, address, shutdown).await
        };
        tokio::select! {
            outcome = serve => outcome,
            () = context.leases.run(&context.node) => Ok(()),
            () = context.renewals.run(&context) => Ok(()),
            () = alarms::run(&context) => Ok(()),
            () = context.node.bound_log(&context.view, context.quota.bytes()) => Ok(()),
            () = probe::run(&context) => Ok(()),
            () = version::run(&context) => Ok(()),
            reason = integrity::watch(&context) => Err(Error::Stopped(reason)),
            () = auto_compaction::run(&context, compaction) => Ok(()),
            () = hand_over_when_told(&context, hand_over) => Ok(()),
            () = tend::run(&context) => Ok(()),
            reason = departure::noticed(&context) => Err(Error::Group(reason)),
            reason = context.node.failed() => Err(Error::Stopped(reason)),
        }
    };
    close(&context, port).await;
    outcome
}

type PeerConfigs = (ServerTls, ClientTls);

fn peer_tls(peers: &Peers) -> Result<Option<PeerConfigs>, Error> {
    let address = peers.listener.local_addr()?;
    match &peers.tls {
        Some(tls) => tls::of_peers(tls).map(Some),
        None if address.ip().is_loopback() => Ok(None),
        None => {
            Err(Error::Stopped(format!("the peer address {address} is not a loopback address, so it requires TLS")))
        }
    }
}

async fn hand_over_when_told(context: &Context, told: Option<oneshot::Receiver<oneshot::Sender<()>>>) {
    if let Some(told) = told
        && let Ok(done) = told.await
    {
        context.node.hand_over().await;
        // Who told it may not wait for it.
        let _unheard = done.send(()).is_err();
    }
    std::future::pending().await
}

/// Comes into the group and announces itself there.
async fn join(context: &Arc<Context>, config: &Config, alone: bool) -> Result<(), Error> {
    members::enter(context).await?;
    if !alone {
        announce(context, config).await?;
        members::voting(context).await;
        return members::readdress(context).await;
    }
    let announced = tokio::time::timeout(START_MAX, announce(context, config)).await;
    announced.map_err(|_| Error::Stopped("timed out waiting for the only member to become leader".into()))?
}

fn introduce(config: &Config, peers: Option<&Peers>, links: Arc<Links>) -> Introduction {
    let introduction = match peers {
        Some(peers) => Introduction::of(config.name.clone(), peers, links),
        None => Introduction::alone(config.name.clone(), links),
    };
    Introduction { max_version: config.max_cluster_version.unwrap_or(proto::CLUSTER_VERSION), ..introduction }
}

async fn serve(
    context: &Arc<Context>,
    listener: TcpListener,
    tls: Option<ServerTls>,
    router: axum::Router,
    config: &mut Config,
    address: SocketAddr,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<(), Error> {
    let here = Arc::new(router.clone());
    if let Some(ready) = config.ready.take() {
        let ready_now = Ready { address, member_id: context.node.id(), line: Line::here(&here) };
        // Who started the store may not want to know.
        let _unheard = ready.send(ready_now).is_err();
    }
    let closing = context.clone();
    let stop = async move {
        shutdown.await;
        // While clients are still served, so that their requests go on to the next leader.
        closing.node.hand_over().await;
        // Watches never end by themselves.
        closing.hub.close();
    };
    // Every certificate of the authority is good enough.
    let encryption = tls.map(|config| Encryption { config, admits: |_| Ok(()) });
    tokio::select! {
        () = listener::serve(listener, encryption, router, stop) => {}
        () = follow_leader(context, config.leads.take()) => {}
    }
    Ok(())
}

/// Opens the data directory and starts raft on it.
async fn open(config: &Config, introduction: Introduction, marker: Marker) -> Result<Arc<Context>, Error> {
    let dir = config.data_dir.clone();
    let metrics = Metrics::register(&mut config.metrics.lock());
    let counted = metrics.clone();
    let opened = threads::blocking(move || open_disks(&dir, marker, &counted)).await;
    let Disks { marker, log, machine, disk, snapshots } =
        opened.map_err(|error| Error::Stopped(error.to_string()))??;
    let shared = machine.shared().clone();
    let view = View::new(shared.clone(), disk.clone());
    let (compactions, compacted) = signal::channel(shared.compacted().max(0));
    let (feed, news) = watch::feed(compactions);
    let (hub, threads) = Hub::start(view.clone(), news, config.progress_interval)?;
    let prune_failure = Arc::default();
    let (pruned, pruner) = Pruner::start(shared.clone(), disk.clone(), compacted, Arc::clone(&prune_failure))?;
    let feed = feed.followed_by(threads).followed_by([pruner]);
    let pending = Pending::new(marker.member_id, rand::random());
    let worker = Handle::new(machine, disk.clone(), feed, pending.clone(), metrics.clone());
    let Marker { member_id, cluster_id, directory, .. } = marker;
    let marker = Arc::new(MarkerFile::new(config.data_dir.clone(), marker));
    let adopted = marker.clone();
    let adopt = move |cluster_id| adopted.update(|marker| marker.cluster_id = cluster_id);
    let node = NodeConfig {
        identity: Arc::new(Identity::new(member_id, cluster_id, Box::new(adopt))),
        links: introduction.links.clone(),
        snapshots: snapshots.clone(),
        snapshot_entries: config.snapshot_entries,
        pending,
        metrics: metrics.clone(),
    };
    let node = Node::start(node, log, worker).await.map_err(|error| Error::Stopped(error.to_string()))?;
    let leases = LeaseClock::new(shared.clone(), metrics.clone());
    let registry = config.metrics.clone();
    let quota = Quota::new(config.quota_bytes, &config.data_dir);
    let context = Arc::new(Context {
        introduction: Introduction { directory, ..introduction },
        peers: Default::default(),
        marker,
        changes: Default::default(),
        node,
        cached: View::new(shared.clone(), Arc::new(Cached(disk))),
        view,
        hub,
        leases,
        renewals: Renewals::default(),
        pruned,
        prune_failure,
        snapshots,
        quota,
        metrics,
        registry,
    });
    config.metrics.lock().register_collector(Box::new(Gauges::of(Arc::downgrade(&context))));
    Ok(context)
}

/// What a data directory holds, opened and checked.
struct Disks {
    marker: Marker,
    log: LogStore,
    machine: Machine<RocksDisk>,
    disk: Arc<RocksDisk>,
    snapshots: SnapshotDir,
}

/// Opens what lies under `dir`, and counts the start in the marker.
fn open_disks(dir: &Path, mut marker: Marker, metrics: &Metrics) -> Result<Disks, Error> {
    let (log_path, state_path) = (dir.join("log"), dir.join("state"));
    let log = log::open(&log_path, metrics).map_err(|error| refuse(dir, &log_path, error))?;
    log.claim(marker.member_id, marker.starts > 0).map_err(|error| refuse(dir, &log_path, error))?;
    let state_dir = StateDir::open(&state_path).map_err(|error| refuse(dir, &state_path, error.into()))?;
    let disk = Arc::new(RocksDisk::open(state_dir).map_err(|error| refuse(dir, &state_path, error))?);
    let damaged = |reason: String| Error::Damaged { path: state_path.clone(), reason };
    let stored = disk.stored().map_err(|error| damaged(error.to_string()))?;
    let machine = Machine::open(disk.clone(), stored).map_err(|error| damaged(error.to_string()))?;
    let applied = machine.progress().applied.as_ref().map_or(0, |id| id.index);
    if log.purged() > applied {
        let purged = log.purged();
        return Err(damaged(format!("it ends at entry {applied}, but the log begins after entry {purged}")));
    }
    let snapshots = open_snapshots(&dir.join("snapshots"))?;
    // A crash between the exchange of the state and the keeping of its snapshot leaves an older one, with which raft
    // can't start. Without any, raft makes one of the state.
    snapshots
        .discard_before(log.purged_under(applied))
        .map_err(|source| Error::DataDir { path: dir.join("snapshots"), source })?;
    let (found, own) = (machine.progress().cluster_id, marker.cluster_id);
    if found != 0 && own != found {
        return Err(damaged(format!("it belongs to cluster {found:x}, but this member belongs to cluster {own:x}")));
    }
    marker.starts += 1;
    marker.write(dir).map_err(|source| Error::DataDir { path: dir.to_owned(), source })?;
    Ok(Disks { marker, log, machine, disk, snapshots })
}

/// Snapshots are checked at the start, so that a damaged one is known before a member needs it.
fn open_snapshots(path: &Path) -> Result<SnapshotDir, Error> {
    let checked = SnapshotDir::open(path).and_then(|snapshots| snapshots.verify().map(|()| snapshots));
    checked.map_err(|error| match error.kind() {
        std::io::ErrorKind::InvalidData => Error::DamagedSnapshot { path: path.to_owned(), reason: error.to_string() },
        _ => Error::DataDir { path: path.to_owned(), source: error },
    })
}

fn refuse(dir: &Path, path: &Path, error: OpenError) -> Error {
    match error {
        OpenError::Locked => Error::InUse { path: dir.to_owned() },
        OpenError::Damaged(reason) => Error::Damaged { path: path.to_owned(), reason },
        OpenError::Io(source) => Error::DataDir { path: path.to_owned(), source },
    }
}

/// Tells the group its id, if it is new, and how clients reach this member. Tries until there is a leader.
async fn announce(context: &Context, config: &Config) -> Result<(), Error> {
    let publish = Publish {
        member_id: context.node.id(),
        name: config.name.clone(),
        client_urls: config.advertise_client.clone(),
        directory: context.introduction.directory,
        starts: context.introduction.starts,
        session: context.introduction.session,
    };
    loop {
        match try_announce(context, publish.clone()).await {
            Ok(()) => return Ok(()),
            Err(Unanswered::Refused(failure)) => return Err(Error::Group(failure.to_string())),
            Err(Unanswered::Stopped) => return Err(Error::Stopped(Unanswered::Stopped.to_string())),
            Err(_) => {}
        }
        let members = members::change::listed(context, context.node.members());
        let others = members.into_iter().filter(|member| member.id != context.node.id());
        let others = others.map(|member| if member.name.is_empty() { format!("{:x}", member.id) } else { member.name });
        tracing::info!("waiting for a leader; the other members are: {}", others.collect::<Vec<_>>().join(", "));
    }
}

async fn try_announce(context: &Context, publish: Publish) -> Result<(), Unanswered> {
    context.node.read_barrier().await.map_err(|_| Unanswered::NoLeader)?;
    if context.view.shared().group.read().cluster_id == 0 {
        let found = Found { cluster_id: context.node.identity().cluster(), cluster_version: version::FIRST };
        context.node.propose(Action::Found(found)).await?;
    }
    context.node.propose(Action::Publish(publish)).await?;
    // A member that is alone serves at its highest version from the first request on.
    if let Err(status) = version::raise(context).await {
        tracing::debug!("cannot raise the cluster version yet: {}", status.message());
    }
    Ok(())
}

/// Tells `leads` whether this member leads, for as long as it is polled.
async fn follow_leader(context: &Context, leads: Option<signal::Sender<bool>>) {
    let (mut leadership, mut quorum) = (context.node.leadership(), context.node.quorum());
    if let Some(leads) = leads {
        loop {
            let now = context.node.working_leader() == Some(context.node.id());
            leads.send_if_modified(|known| std::mem::replace(known, now) != now);
            let changed = tokio::select! {
                changed = leadership.changed() => changed,
                changed = quorum.changed() => changed,
            };
            if changed.is_err() {
                break;
            }
        }
    }
    std::future::pending().await
}

/// Stops raft and flushes the state, so that the next start need not apply the log again.
async fn close(context: &Arc<Context>, port: Option<PeerPort>) {
    context.node.shutdown().await;
    if let Some(port) = port {
        port.stop().await;
    }
    let context = context.clone();
    let flushed = threads::blocking(move || context.view.disk().flush()).await;
    if !matches!(flushed, Ok(Ok(()))) {
        tracing::warn!("the state was not flushed; the next start will replay the log");
    }
}

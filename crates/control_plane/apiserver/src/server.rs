//! Builds the layers, starts their background tasks, and serves the API port until shutdown.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use apiserver_core::agents::Agents;
use apiserver_core::auth::provider::IdentityProvider;
use apiserver_core::auth::{Authenticator, Authorizer, KeyError, ServiceAccountKeys, TokenFile, TokenFileError, audit};
use apiserver_core::metrics::{self, Metrics, SharedRegistry};
use apiserver_core::storage::cache::{self, Caches};
use apiserver_core::storage::client::{ConnectError, Storage, StoreEndpoint, clock, discovery, quorum};
use apiserver_core::storage::commit::Committer;
use apiserver_core::storage::handles::Handles;
use apiserver_core::storage::records::Records;
use apiserver_core::storage::version::{Outdated, Registration};
use apiserver_core::storage::{baseline, compactor, job_record};
use apiserver_files::blobs;
use apiserver_files::files::{self, Files};
use apiserver_files::log_archive::{self, LogArchive};
use futures::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::sync::broadcast;
use tokio::sync::oneshot;
use tokio::task::{JoinError, JoinSet};
use transport::sni::SniFiles;
use transport::tls;

use crate::capacity::MemoryProbe;
use crate::capacity::monitor::Monitor;
use crate::frontends::backends::Backends;
use crate::frontends::connection::{self, Inside, Port};
use crate::frontends::fairness::{self, Fairness};
use crate::frontends::{console, grpc, rest};
use crate::registry::subdomains::Subdomains;
use crate::registry::{EventLease, Registry, WriteRate};
use crate::services::advertiser::{Advertisement, Advertiser};
use crate::services::certificates::{self, Certificates};
use crate::services::gauges::Gauges;
use crate::services::network_view::NetworkViews;
use crate::services::status::disks::Disks;
use crate::services::status::monitor::Findings;
use crate::services::status::servers::Report;
use crate::services::{
    bootstrap, credentials, encryption, event_limit, history, keys, network, quota_status, role_aggregation,
    system_services, token_controller, users,
};

/// How an API server is set up.
#[derive(Debug, Default)]
pub struct Config {
    /// The store.
    pub store: StoreEndpoint,
    /// Certificate, key and authority of the API port; `None` is plaintext, on a loopback address only (`--insecure`).
    pub tls: Option<TlsFiles>,
    /// Additional certificates of the API port, for names that browsers use.
    pub sni: Vec<SniFiles>,
    /// The web console's files.
    pub console: console::Assets,
    /// The key of service accounts' tokens (PKCS#8 PEM, ECDSA P-256); without it tokens end with this process.
    pub sa_key: Option<PathBuf>,
    /// The CAs. On a managed server they include the key of service accounts' tokens, and `sa_key` is ignored.
    pub certificates: Arc<Certificates>,
    /// What service account tokens name as their issuer.
    pub issuer: apiserver_core::auth::Issuer,
    /// The identity provider whose ID tokens are accepted.
    pub oidc: Option<apiserver_core::auth::OidcConfig>,
    /// Whether a new cluster encrypts Secrets from the start, given a cluster key.
    pub encrypt_new_cluster: bool,
    /// The network settings to store at the start.
    pub network: network::Requested,
    /// Where the audit log goes.
    pub audit: audit::Config,
    /// The retention of Job records.
    pub history: job_record::Config,
    /// Above so many Events, the oldest are deleted; `None` is 100,000.
    pub max_events: Option<usize>,
    /// Where the logs of Jobs are archived.
    pub log_archive: blobs::Config,
    /// Where the uploads and results of Jobs are stored.
    pub files: blobs::Config,
    /// Without it, no Job is refused for lack of memory on this server.
    pub memory: Option<Arc<dyn MemoryProbe>>,
    /// Per-caller limits.
    pub fairness: fairness::Config,
    /// What clients learn of this server; `None` keeps it off the list.
    pub advertise: Option<Advertisement>,
    /// By flag, the settings that `raftsman status` compares between servers. No secrets.
    pub shared_settings: BTreeMap<String, String>,
    /// Hashes of bearer tokens. A managed server may lack the file.
    pub tokens: Option<PathBuf>,
    /// Whether the identity `system:simulated-nodes` is accepted.
    pub allow_simulated_nodes: bool,
    /// With `--insecure`: everybody is admin, for there are no certificates.
    pub insecure_admin: bool,
    /// How long a new Pod tolerates an unreachable node unless it says otherwise; `None` is Kubernetes' 300 seconds.
    pub unreachable_toleration: Option<api::silence::Stay>,
    /// Whether the default StorageClass, when it is created, also serves the claims of unknown classes.
    pub fallback_storage_class: bool,
    /// Keeps the cluster version at or below this; `None` is the highest that this release supports.
    pub max_cluster_version: Option<u32>,
    /// `gitVersion` of `/version`, e.g. `v1.36.0+raftsman.0.1.0`.
    pub version: String,
    /// Where metrics are kept; `/metrics` shows all that it holds, of other boxes of the process too.
    pub metrics: SharedRegistry,
    /// Told once the port answers.
    pub ready: Option<oneshot::Sender<Ready>>,
}

/// PEM files of the API port.
#[derive(Clone, Debug, Default)]
pub struct TlsFiles {
    /// The server's certificate chain.
    pub cert: PathBuf,
    /// Its key.
    pub key: PathBuf,
    /// The authority of clients' certificates, and what Pods shall trust.
    pub ca: PathBuf,
}

impl TlsFiles {
    /// Asks clients for a certificate, but lets in those that have none: they may show a token.
    fn server(&self, sni: &[SniFiles]) -> Result<tls::ServerTls, Error> {
        let files = tls::Files { certificate: &self.cert, key: &self.key, authority: &self.ca };
        let is_sni = |error: &tls::Error| sni.iter().any(|it| it.certificate == error.path || it.key == error.path);
        let server = files.server_with_sni(tls::Clients::All, sni);
        server.map_err(|error| if is_sni(&error) { Error::Sni(error) } else { Error::Tls(error) })
    }

    fn authority(&self) -> Result<String, tls::Error> {
        tls::read_pem(&self.ca)
    }
}

/// A server that answers.
#[derive(Clone, Debug)]
pub struct Ready {
    /// Where it listens.
    pub address: SocketAddr,
    /// The way to it within this process.
    pub inside: Inside,
    /// For the informers of this process.
    pub decoded: cache::DecodedObjects,
    /// The median of the members' clocks.
    pub clock: clock::ClusterClock,
}

/// Why an API server cannot run; each text names the file or flag, and what to do.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The store's endpoints or certificates.
    #[error(transparent)]
    Store(#[from] ConnectError),
    /// The port's certificates.
    #[error("{0}; create these files with `raftsman pki create`")]
    Tls(#[from] tls::Error),
    /// An additional certificate.
    #[error("{0}; --tls-sni-cert-key needs a PEM certificate and its key")]
    Sni(tls::Error),
    /// The tokens.
    #[error(transparent)]
    Tokens(#[from] TokenFileError),
    /// The service accounts' key.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The cluster key does not fit the store.
    #[error(transparent)]
    ClusterKey(#[from] encryption::KeyError),
    /// The reflection data of this build.
    #[error("gRPC reflection: {0}")]
    Reflection(#[from] tonic_reflection::server::Error),
    /// The listener.
    #[error("cannot get the address of the API listener: {0}")]
    Listener(#[from] std::io::Error),
    /// The cluster is newer than this server.
    #[error(transparent)]
    Version(#[from] Outdated),
    /// The network flags do not fit the cluster.
    #[error(transparent)]
    Network(#[from] network::Error),
    /// A fault of ours.
    #[error("an API server task exited unexpectedly: {0}")]
    Task(JoinError),
    /// Plaintext where others could listen.
    #[error("--insecure allows plaintext only on a loopback address, not on {0}; use --pki-dir to enable TLS")]
    Plaintext(SocketAddr),
}

/// How long open requests may go on after the stop.
const DRAIN: Duration = Duration::from_secs(5);

/// Runs the API server until `shutdown` is ready.
///
/// # Errors
/// [`Error`], before the port answers; afterwards a lost store is waited for, not an error.
pub async fn run(
    config: Config,
    listener: TcpListener,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<(), Error> {
    let address = listener.local_addr()?;
    if config.tls.is_none() && !address.ip().is_loopback() {
        return Err(Error::Plaintext(address));
    }
    let tls = config.tls.as_ref().map(|files| files.server(&config.sni)).transpose()?;
    let metrics = Metrics::register(&mut config.metrics.lock());
    let backends = backends(&config, &metrics)?;
    let registry = &backends.registry;
    config.metrics.lock().register_collector(Box::new(Gauges::of(Arc::downgrade(registry))));
    config.metrics.lock().register_collector(Box::new(backends.findings.clone()));
    let counted = axum::middleware::from_fn_with_state(metrics.rpcs, metrics::count_rpc);
    let console_api = console::api::router(&backends, metrics.requests.clone());
    let router = rest::router(&backends, metrics.requests, config.metrics.clone())
        .merge(grpc::router(&backends)?.layer(counted))
        .merge(console::router(registry, backends.authenticator.clone(), config.console, tls.is_some(), console_api));

    let mut tasks = spawn_tasks(&backends, &config);
    let audit = audit::Log::start(config.audit.clone(), &mut config.metrics.lock());
    let fairness = Fairness::new(config.fairness, registry.authorizer.clone(), &mut config.metrics.lock());
    let port = Port::new(connection::Listen {
        listener,
        tls,
        router,
        authenticator: backends.authenticator.clone(),
        everybody: config.insecure_admin,
        audit: audit.clone(),
        fairness,
        console_build: config.console.build,
    });
    let decoded = registry.caches.decoded.clone();
    let ready = Ready { address, inside: Inside::of(&port), decoded, clock: registry.committer.storage().into() };
    let draining = registry.caches.draining.clone();
    let stop = async move {
        shutdown.await;
        draining.cancel();
    };
    let outcome = tokio::select! {
        () = connection::serve(port, stop, DRAIN) => Ok(()),
        error = Box::pin(announce(&backends, config, ready)) => Err(error),
        error = from_baseline(registry.caches.clone(), encryption::run(registry.clone())) => Err(error.into()),
        error = panicked(&mut tasks) => Err(Error::Task(error)),
    };
    if outcome.is_ok() {
        // Sessions still have to send their error. kubectl takes a SPDY connection that just ends for a success.
        registry.caches.upgraded.close();
        tokio::time::timeout(DRAIN, registry.caches.upgraded.wait()).await.ok();
    }
    audit.flush().await;
    outcome
}

fn backends(config: &Config, metrics: &Metrics) -> Result<Backends, Error> {
    if let Some(tls) = &config.tls {
        config.certificates.trust.set_ca_file(tls.authority()?);
    }
    let keyring = config.certificates.keyring();
    let mut keys = match (&keyring, &config.sa_key) {
        (Some(keyring), _) => {
            let keys = ServiceAccountKeys::default();
            keys.install(&keyring.service_account_keys())?;
            keys
        }
        (None, Some(path)) => ServiceAccountKeys::open(path)?,
        (None, None) => ServiceAccountKeys::ephemeral()?,
    };
    keys.issuer = config.issuer.clone();
    let keys = Arc::new(keys);
    let tokens = match keyring {
        Some(_) => TokenFile::open_optional(config.tokens.as_deref())?,
        None => TokenFile::open(config.tokens.as_deref())?,
    };
    let storage = Arc::new(Storage::connect(&config.store, metrics.store.clone())?);
    let caches = Caches::start(storage.clone(), metrics.watches.clone(), config.certificates.cluster_keys().clone());
    let committer = Committer::new(storage.clone(), metrics.store.clone());
    let authenticator = Arc::new(Authenticator {
        caches: caches.clone(),
        storage: storage.clone(),
        tokens,
        provider: config.oidc.clone().map(IdentityProvider::new),
        records: Records::new(caches.clone(), committer.clone()),
        uses: Arc::default(),
        keys: keys.clone(),
        trust: config.certificates.trust.clone(),
        allow_simulated_nodes: config.allow_simulated_nodes,
    });
    let history_metrics = job_record::Metrics::register(&mut config.metrics.lock());
    let history = Arc::new(job_record::Records::new(config.history, storage.clone(), history_metrics));
    let handles = Arc::new(Handles { caches: caches.clone(), committer, history });
    let (authorizer, agents) = (Authorizer::new(caches.clone()), Arc::new(Agents::default()));
    let registry = Arc::new(Registry {
        handles: handles.clone(),
        uses: authenticator.uses.clone(),
        authorizer: authorizer.clone(),
        keys,
        event_lease: EventLease::default(),
        write_rate: WriteRate::default(),
        capacity: Arc::default(),
        ledger: Default::default(),
        locks: Default::default(),
        queue_sequence: crate::registry::QueueSequence::default(),
        unreachable_toleration: config.unreachable_toleration,
        trust: config.certificates.trust.clone(),
        agents: agents.clone(),
        subdomains: Subdomains::new(caches.clone()),
    });
    let metrics = &mut config.metrics.lock();
    let files = Files::new(handles.clone(), authorizer.clone(), config.files.clone(), metrics);
    let log_archive = LogArchive::new(handles, authorizer, agents, config.log_archive.clone(), files.clone(), metrics);
    registry.agents.fall_back_to(&log_archive);
    Ok(Backends {
        files,
        registry,
        authenticator,
        certificates: config.certificates.clone(),
        api_servers: Arc::default(),
        network_views: Arc::new(NetworkViews::new(caches)),
        log_archive,
        findings: Findings::default(),
        version: config.version.clone(),
    })
}

/// The background tasks, which are aborted when the set is dropped.
fn spawn_tasks(backends: &Backends, config: &Config) -> JoinSet<()> {
    let registry = &backends.registry;
    let storage = registry.committer.storage();
    let job_records = registry.history.clone();
    let roles = registry.authorizer.index().clone();
    let manager = certificates::Manager { registry: registry.clone(), state: backends.certificates.clone() };
    let metrics = apiserver_webhooks::Metrics::register(&mut config.metrics.lock());
    let mut tasks: Vec<BoxFuture<'static, ()>> = vec![
        Box::pin(discovery::run(storage.clone(), config.store.discover)),
        Box::pin(quorum::run(storage.clone())),
        Box::pin(clock::run(storage.clone())),
        Box::pin(cache::feed(registry.caches.clone(), storage.clone())),
        Box::pin(job_record::feed(registry.history.clone())),
        Box::pin(compactor::relieve(storage.clone())),
        Box::pin(async move { roles.follow().await }),
    ];
    let writers: Vec<BoxFuture<'static, ()>> = vec![
        Box::pin(history::prune(registry.clone())),
        Box::pin(compactor::run(storage.clone(), move || job_records.store_quota())),
        Box::pin(event_limit::run(registry.handles.clone(), config.max_events)),
        Box::pin(role_aggregation::run(registry.clone())),
        Box::pin(certificates::run(manager.clone())),
        Box::pin(keys::cluster::run(manager)),
        Box::pin(credentials::Credentials::new(registry, &backends.authenticator).run()),
        Box::pin(network::run(registry.clone())),
        Box::pin(quota_status::run(registry.clone())),
        Box::pin(token_controller::run(registry.clone())),
        Box::pin(users::share_tokens_file(registry.clone(), backends.authenticator.clone())),
        Box::pin(log_archive::run(backends.log_archive.clone())),
        Box::pin(files::run(backends.files.clone())),
        Box::pin(create_events(registry.clone(), backends.files.events())),
        Box::pin(apiserver_webhooks::run(registry.handles.clone(), metrics)),
    ];
    for writer in writers {
        tasks.push(Box::pin(from_baseline(registry.caches.clone(), writer)));
    }
    if let Some(provider) = &backends.authenticator.provider {
        tasks.push(Box::pin(provider.clone().run()));
    }
    JoinSet::from_iter(tasks)
}

/// Holds a task back while an older release may still need the data as it is.
async fn from_baseline<T>(caches: Arc<Caches>, task: impl Future<Output = T>) -> T {
    baseline::reached(&caches).await;
    task.await
}

/// Creates the Events of a subsystem. A burst that overflows the queue loses its oldest.
async fn create_events(registry: Arc<Registry>, mut events: broadcast::Receiver<proto::core_v1::Event>) {
    while !events.is_closed() {
        let Ok(event) = events.recv().await else { continue };
        let namespace = api::meta::Object::namespace(&event).to_owned();
        if let Err(error) = registry.create_if_missing(&namespace, Box::new(event)).await {
            tracing::warn!(%error, namespace, "cannot create an Event");
        }
    }
}

/// Returns when one of the tasks has panicked. Without it the port would go on to answer from a cache that grows old.
async fn panicked(tasks: &mut JoinSet<()>) -> JoinError {
    loop {
        match tasks.join_next().await {
            Some(Err(error)) => return error,
            Some(Ok(())) => {}
            None => std::future::pending().await,
        }
    }
}

/// Meanwhile the findings are evaluated, so that an upgrade that stays blocked raises an alert.
async fn wait_for_baseline(backends: &Backends) {
    let registry = &backends.registry;
    let certificates = certificates::Manager { registry: registry.clone(), state: backends.certificates.clone() };
    let findings = async {
        tokio::time::sleep(baseline::QUIET).await;
        backends.findings.run(certificates).await;
    };
    tokio::select! {
        biased;
        () = baseline::reached_or_logged(&registry.caches, registry.committer.storage()) => {}
        () = findings => {}
    }
}

/// Publishes this server's version, waits for the baseline, makes the first objects, then tells that the server is ready. Returns only if the
/// cluster is newer than this server, or its network flags are rejected.
async fn announce(backends: &Backends, config: Config, ready: Ready) -> Error {
    let registry = &backends.registry;
    let mut registration =
        Registration::new(registry.caches.clone(), registry.committer.clone(), config.max_cluster_version);
    if let Err(outdated) = registration.begin().await {
        return outdated.into();
    }
    let name = config.advertise.as_ref().map_or(&config.files.name, |own| &own.name).clone();
    let report = Report::new(&name, config.files.is_member, config.shared_settings);
    let monitor = Monitor::new(registry.handles.clone(), registry.capacity.clone(), name, &mut config.metrics.lock());
    let id = registration.id().to_owned();
    let advertiser =
        Advertiser::new(registry, backends.api_servers.clone(), config.advertise, &config.version, registration.id());
    let start = async {
        wait_for_baseline(backends).await;
        encryption::initialize(registry, config.encrypt_new_cluster).await;
        if let Err(error) = network::initialize(registry, config.network).await {
            return error.into();
        }
        bootstrap::initialize(registry, ready.address.port(), config.fallback_storage_class).await;
        // So that a kubeconfig written right after the start names this server. `run` retries a failure.
        let _retried = tokio::join!(advertiser.advertise(), report.publish(&backends.authenticator, &id));
        let listener = ready.address;
        if let Some(told) = config.ready {
            // Whoever asked may have gone away.
            told.send(ready).ok();
        }
        let objects = bootstrap::complete(registry, config.fallback_storage_class);
        let disks = Disks { files: backends.files.clone(), logs: backends.log_archive.clone() };
        let reporting = report.run(&backends.authenticator, &id, disks, &backends.findings);
        let certificates = certificates::Manager { registry: registry.clone(), state: backends.certificates.clone() };
        let findings = backends.findings.run(certificates);
        tokio::join!(advertiser.run(), reporting, findings, objects, system_services::run(registry, listener));
        std::future::pending().await
    };
    tokio::select! {
        outdated = registration.run() => outdated.into(),
        never = Box::pin(from_baseline(registry.caches.clone(), monitor.run(config.memory, &id))) => match never {},
        error = start => error,
    }
}

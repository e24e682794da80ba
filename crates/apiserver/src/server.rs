//! The box itself: builds the registry, opens the one port, runs until told to stop.

use std::future::Future;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use pki::seal::ClusterKey;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::{JoinError, JoinSet};
use transport::sni::SniFiles;
use transport::tls;

use crate::agents::Agents;
use crate::api_servers::{Advertisement, Advertiser};
use crate::auth::{Authenticator, Authorizer, KeyError, ServiceAccountKeys, TokenFile, TokenFileError};
use crate::cache::{self, Caches};
use crate::certificates::{self, Certificates};
use crate::commit::Committer;
use crate::connection::{Inside, Port};
use crate::fairness::{self, Fairness};
use crate::metrics::{self, Gauges, Metrics, SharedRegistry};
use crate::registry::{EventLease, Registry, WriteRate};
use crate::storage::{ConnectError, Storage, StoreEndpoint, clock, discovery};
use crate::subdomains::Subdomains;
use crate::version::{Outdated, Registration};
use crate::{audit, auth, bootstrap, compactor, connection, encryption, grpc, rest, token_controller, users};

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
    pub console: crate::console::Assets,
    /// The key of service accounts' tokens (PKCS#8 PEM, ECDSA P-256); without it tokens end with this process.
    pub sa_key: Option<PathBuf>,
    /// The CAs. On a managed server they include the key of service accounts' tokens, and `sa_key` is ignored.
    pub certificates: Arc<Certificates>,
    /// Seals the keys that the store holds.
    pub cluster_key: Option<Arc<ClusterKey>>,
    /// Whether a new cluster encrypts Secrets from the start, given a cluster key.
    pub encrypt_new_cluster: bool,
    /// The network settings to store at the start.
    pub network: crate::network::Requested,
    /// Where the audit log goes.
    pub audit: audit::Config,
    /// The retention of Job records.
    pub history: crate::job_record::Config,
    /// Where the logs of Jobs are archived.
    pub log_archive: crate::log_archive::Config,
    /// Per-caller limits.
    pub fairness: fairness::Config,
    /// What clients learn of this server; `None` keeps it off the list.
    pub advertise: Option<Advertisement>,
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
        std::fs::read_to_string(&self.ca).map_err(|error| tls::Error::new(&self.ca, error))
    }
}

/// A server that answers.
#[derive(Clone, Debug)]
pub struct Ready {
    /// Where it listens.
    pub address: SocketAddr,
    /// The way to it within this process.
    pub inside: Inside,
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
    Network(#[from] crate::network::Error),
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
    let registry = registry(&config, &metrics)?;
    config.metrics.lock().register_collector(Box::new(Gauges::of(Arc::downgrade(&registry))));
    let archive =
        crate::log_archive::LogArchive::new(registry.clone(), config.log_archive.clone(), &mut config.metrics.lock());
    registry.agents.fall_back_to(&archive);
    let explainer = crate::explain::Explainer::new(registry.clone(), archive.clone());
    let counted = axum::middleware::from_fn_with_state(metrics.rpcs, metrics::count_rpc);
    let router = rest::router(registry.clone(), metrics.requests.clone(), config.metrics.clone());
    let services = crate::log_archive::router(&archive).merge(grpc::explain::router(explainer.clone()));
    let router = router.merge(grpc::router(&registry, services)?.layer(counted));
    let console_api = crate::console::api::router(registry.clone(), archive.clone(), metrics.requests);
    let router = router.merge(crate::console::router(&registry, config.console, tls.is_some(), console_api));

    let mut tasks = spawn_tasks(&registry, config.store.discover);
    tasks.spawn(crate::log_archive::run(archive));
    let webhook_metrics = crate::webhooks::Metrics::register(&mut config.metrics.lock());
    tasks.spawn(crate::webhooks::run(registry.clone(), webhook_metrics));
    let audit = audit::Log::start(config.audit.clone(), &mut config.metrics.lock());
    let fairness = Fairness::new(config.fairness, registry.clone(), &mut config.metrics.lock());
    let port = Port::new(connection::Listen {
        listener,
        tls,
        router,
        authenticator: registry.authenticator.clone(),
        everybody: config.insecure_admin,
        audit: audit.clone(),
        fairness,
        console_build: config.console.build,
    });
    let ready = Ready { address, inside: Inside::of(&port) };
    let draining = registry.caches.draining.clone();
    let stop = async move {
        shutdown.await;
        draining.cancel();
    };
    let outcome = tokio::select! {
        () = connection::serve(port, stop, DRAIN) => Ok(()),
        error = announce(registry.clone(), config, ready) => Err(error),
        error = encryption::run(registry.clone()) => Err(error.into()),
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

fn registry(config: &Config, metrics: &Metrics) -> Result<Arc<Registry>, Error> {
    if let Some(tls) = &config.tls {
        config.certificates.set_ca_file(tls.authority()?);
    }
    let keyring = config.certificates.keyring();
    let keys = Arc::new(match (&keyring, &config.sa_key) {
        (Some(keyring), _) => {
            let keys = ServiceAccountKeys::default();
            keys.install(&[keyring.service_account_key()])?;
            keys
        }
        (None, Some(path)) => ServiceAccountKeys::open(path)?,
        (None, None) => ServiceAccountKeys::ephemeral()?,
    });
    let tokens = match keyring {
        Some(_) => TokenFile::open_optional(config.tokens.as_deref())?,
        None => TokenFile::open(config.tokens.as_deref())?,
    };
    let storage = Arc::new(Storage::connect(&config.store, metrics.store.clone())?);
    let caches = Caches::start(storage.clone(), metrics.watches.clone(), config.cluster_key.clone());
    let authenticator = Arc::new(Authenticator {
        caches: caches.clone(),
        storage: storage.clone(),
        tokens,
        keys: keys.clone(),
        certificates: config.certificates.clone(),
        allow_simulated_nodes: config.allow_simulated_nodes,
    });
    let history_metrics = crate::job_record::Metrics::register(&mut config.metrics.lock());
    Ok(Arc::new(Registry {
        records: Arc::new(crate::job_record::Records::new(config.history, storage.clone(), history_metrics)),
        caches: caches.clone(),
        committer: Committer::new(storage, metrics.store.clone()),
        authenticator,
        authorizer: Authorizer::new(caches.clone()),
        keys,
        event_lease: EventLease::default(),
        write_rate: WriteRate::default(),
        ledger: Default::default(),
        locks: Default::default(),
        queue_sequence: crate::registry::QueueSequence::default(),
        unreachable_toleration: config.unreachable_toleration,
        certificates: config.certificates.clone(),
        api_servers: Arc::default(),
        agents: Arc::new(Agents::default()),
        network_views: crate::network_view::NetworkViews::new(caches.clone()),
        subdomains: Subdomains::new(caches),
        version: config.version.clone(),
    }))
}

/// The background tasks, which are aborted when the set is dropped.
fn spawn_tasks(registry: &Arc<Registry>, discover_store: bool) -> JoinSet<()> {
    let storage = registry.committer.storage();
    let mut tasks = JoinSet::new();
    tasks.spawn(discovery::run(storage.clone(), discover_store));
    tasks.spawn(clock::run(storage.clone()));
    tasks.spawn(cache::feed(registry.caches.clone(), storage.clone()));
    tasks.spawn(crate::job_record::feed(registry.records.clone()));
    tasks.spawn(crate::history::prune(registry.clone()));
    tasks.spawn(compactor::relieve(storage.clone()));
    tasks.spawn(compactor::run(storage.clone(), compactor::INTERVAL));
    tasks.spawn(auth::rbac::run(registry.clone()));
    tasks.spawn(certificates::run(registry.clone()));
    tasks.spawn(crate::network::run(registry.clone()));
    tasks.spawn(crate::quota_status::run(registry.clone()));
    tasks.spawn(token_controller::run(registry.clone()));
    tasks.spawn(users::share_tokens_file(registry.clone(), registry.authenticator.clone()));
    tasks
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

/// Publishes this server's version, makes the first objects, then tells that the server is ready. Returns only if the
/// cluster is newer than this server, or its network flags are rejected.
async fn announce(registry: Arc<Registry>, config: Config, ready: Ready) -> Error {
    let mut registration =
        Registration::new(registry.caches.clone(), registry.committer.clone(), config.max_cluster_version);
    if let Err(outdated) = registration.begin().await {
        return outdated.into();
    }
    let advertiser = Advertiser::new(&registry, config.advertise, registration.id());
    let start = async {
        encryption::initialize(&registry, config.encrypt_new_cluster).await;
        if let Err(error) = crate::network::initialize(&registry, config.network).await {
            return error.into();
        }
        bootstrap::run(registry.clone(), ready.address.port()).await;
        // An existing cluster must be served even if it takes no writes now. `ensure` keeps trying.
        crate::default_storage_class::create_once(&registry, config.fallback_storage_class).await.ok();
        crate::system_priority_classes::create(&registry).await.ok();
        // So that a kubeconfig written right after the start names this server. `run` retries a failure.
        advertiser.advertise().await.ok();
        let listener = ready.address;
        if let Some(told) = config.ready {
            // Whoever asked may have gone away.
            told.send(ready).ok();
        }
        let default_class = crate::default_storage_class::ensure(&registry, config.fallback_storage_class);
        let priority_classes = crate::system_priority_classes::ensure(&registry);
        tokio::join!(
            advertiser.run(),
            default_class,
            priority_classes,
            crate::system_services::run(&registry, listener)
        );
        std::future::pending().await
    };
    tokio::select! {
        outdated = registration.run() => outdated.into(),
        error = start => error,
    }
}

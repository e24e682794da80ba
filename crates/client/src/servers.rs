//! The connections to the API servers: one lazy line each, and which of them is in use.

use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use api::clock::Clock;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint};
use transport::Line;

use crate::config::{Config, Identity};
use crate::error::Error;
use crate::server_cache;

/// The most servers that a client learns of, beside the configured ones.
const LEARNED_MAX: usize = 64;
/// A server that does not answer within this is not there.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The system accepts connections also for a process that is stopped; only the handshake tells.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// A dead server is noticed after interval + timeout, also by a watch that is silent. That is less than a claim or a node's Lease
/// lasts.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(4);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(4);
/// The same for the one connection that monitors the server in use. Its failure only starts a probe, so it may be impatient.
const MONITOR_INTERVAL: Duration = Duration::from_secs(1);
const MONITOR_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long a call that is no stream may take.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Only a backstop: the server and the keep-alive end an upload that makes no progress.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(3600);
const UPLOAD_KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(60);
const SMALL_UPLOAD_BYTES: usize = 128 << 10;
/// HTTP/2's default window of 64 KiB would make a list of 10,000 Pods wait for many round trips.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;

/// One API server: its URL, the line to it, and what every request to it carries.
#[derive(Clone, Debug)]
pub struct Server {
    pub url: Arc<str>,
    pub line: Line,
    /// The value of the `authorization` header, where the caller identifies by token.
    pub authorization: Option<MetadataValue<Ascii>>,
    /// The latest revision up to which it has promised to move our watches. Locked while it is asked.
    pub(crate) progress: Arc<tokio::sync::Mutex<i64>>,
    pub(crate) call_timeout: Duration,
    superseded: CancellationToken,
    /// Signals that the calls and streams in progress must end.
    abandoned: watch::Sender<()>,
    responses: Arc<AtomicU64>,
}

impl Server {
    fn new(config: &Config, url: &str) -> Result<Server, Error> {
        let authorization = match &config.identity {
            Identity::Token(token) => Some(MetadataValue::from_str(&format!("Bearer {token}")).map_err(|_| {
                Error::Config("the bearer token contains characters that are not valid in an HTTP header".into())
            })?),
            _ => None,
        };
        // Far beyond the limit, a server closes the connection without a response.
        api::header_limit::check(authorization.as_ref().map_or(0, |value| value.as_bytes().len()))
            .map_err(|error| Error::Limit(error.message().to_owned()))?;
        let line = match &config.line {
            Some(line) => line.clone(),
            None => Line::Network(endpoint(config, url)?.connect_lazy()),
        };
        let (progress, superseded, abandoned, responses) = Default::default();
        Ok(Server {
            url: url.into(),
            line,
            authorization,
            progress,
            call_timeout: CALL_TIMEOUT,
            superseded,
            abandoned,
            responses,
        })
    }

    /// This server, for an upload over a link that may be slow. A large one gets its own connection, because keep-alive pings and
    /// Lease renewals would wait behind it.
    pub(crate) fn for_upload(&self, config: &Config, bytes: usize) -> Result<Server, Error> {
        let mut server = Server { call_timeout: UPLOAD_TIMEOUT, ..self.clone() };
        if bytes > SMALL_UPLOAD_BYTES && config.line.is_none() {
            let endpoint = endpoint(config, &self.url)?.keep_alive_timeout(UPLOAD_KEEP_ALIVE_TIMEOUT);
            server.line = Line::Network(endpoint.connect_lazy());
        }
        Ok(server)
    }

    /// This server, over a new connection that breaks soon after the server falls silent.
    pub(crate) fn for_monitoring(&self, config: &Config) -> Result<Server, Error> {
        let endpoint = endpoint(config, &self.url)?;
        let endpoint = endpoint.http2_keep_alive_interval(MONITOR_INTERVAL).keep_alive_timeout(MONITOR_TIMEOUT);
        Ok(Server { line: Line::Network(endpoint.connect_lazy()), ..self.clone() })
    }

    /// The number of successful calls and of stream messages since the server was last abandoned.
    pub(crate) fn responses(&self) -> u64 {
        self.responses.load(Ordering::Relaxed)
    }

    pub(crate) fn count_response(&self) {
        self.responses.fetch_add(1, Ordering::Relaxed);
    }

    /// For a call or stream that begins now.
    pub(crate) fn abandonment(&self) -> Abandonment {
        Abandonment(self.abandoned.subscribe())
    }

    /// Returns when the client makes no more calls on this connection: its credentials have changed, or the server has
    /// left the cluster. Open streams continue, but should move.
    pub async fn superseded(&self) {
        self.superseded.cancelled().await;
    }

    /// Whether [`Server::superseded`] would return at once.
    pub fn is_superseded(&self) -> bool {
        self.superseded.is_cancelled()
    }

    /// Whether both are the same connection.
    pub fn is(&self, other: &Server) -> bool {
        Arc::ptr_eq(&self.url, &other.url)
    }

    /// Puts the caller's token on a request. A client certificate needs nothing here.
    pub fn authorize<T>(&self, request: &mut tonic::Request<T>) {
        if let Some(value) = &self.authorization {
            request.metadata_mut().insert("authorization", value.clone());
        }
    }
}

/// Tells a call or stream that the client has abandoned its server; see [`crate::failover`].
pub(crate) struct Abandonment(watch::Receiver<()>);

impl Abandonment {
    pub(crate) fn has_happened(&self) -> bool {
        self.0.has_changed().unwrap_or(true)
    }

    /// Waits for that, and returns the status with which to end. Cancel-safe.
    pub(crate) async fn status(&mut self) -> tonic::Status {
        self.0.changed().await.expect("the caller holds the server");
        tonic::Status::unavailable("the server has stopped responding")
    }
}

/// All servers, and which one is in use. Every call goes to that one: it knows at once what was written through it.
pub(crate) struct Servers {
    state: Mutex<State>,
    /// Signals a change of the list, or of the connections in it.
    changed: watch::Sender<()>,
    /// Signals a reason to probe the servers.
    pub(crate) failures: watch::Sender<()>,
    /// The server to which a file transfer last failed over. One whose disk hangs still serves all other calls.
    pub(crate) for_files: Mutex<Option<Server>>,
    /// Goes by what they say.
    pub(crate) clock: Clock,
    /// Whether any call has succeeded.
    pub(crate) has_responded: AtomicBool,
    /// Locked while the credentials are reloaded, so that one plugin runs at a time.
    pub(crate) kubeconfig: tokio::sync::Mutex<crate::kubeconfig::Known>,
}

struct State {
    config: Config,
    /// The configured servers, then the learned ones. Never empty.
    all: Vec<Server>,
    current: usize,
    failover_logged_at: Option<Instant>,
}

impl Servers {
    pub(crate) fn new(config: &Config) -> Result<Servers, Error> {
        if config.servers.is_empty() {
            return Err(Error::Config("no API server is configured (--server URL or a kubeconfig)".into()));
        }
        let all = config.servers.iter().map(|url| Server::new(config, url)).collect::<Result<_, _>>()?;
        let mut state = State { config: config.clone(), all, current: 0, failover_logged_at: None };
        if let Some(path) = &config.server_cache {
            let cached = server_cache::read(path);
            state.set_learned(&cached);
            // The servers before it may still be down, and each would cost a timeout.
            state.current = cached.first().and_then(|url| state.position(url)).unwrap_or(0);
        }
        Ok(Servers {
            state: Mutex::new(state),
            changed: watch::Sender::new(()),
            failures: watch::Sender::new(()),
            for_files: Mutex::default(),
            clock: Clock::default(),
            has_responded: AtomicBool::new(false),
            kubeconfig: tokio::sync::Mutex::default(),
        })
    }

    pub(crate) fn config(&self) -> Config {
        self.state.lock().config.clone()
    }

    pub(crate) fn all(&self) -> Vec<Server> {
        self.state.lock().all.clone()
    }

    pub(crate) fn count(&self) -> usize {
        self.state.lock().all.len()
    }

    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    pub(crate) fn current(&self) -> Server {
        let state = self.state.lock();
        state.all[state.current].clone()
    }

    /// `failed` didn't answer: the next one is in use, unless another caller has moved on already.
    pub(crate) fn move_on(&self, failed: &Server) {
        let mut state = self.state.lock();
        if state.all.len() > 1 && state.all[state.current].is(failed) {
            let next = (state.current + 1) % state.all.len();
            state.fail_over(next);
            self.failures.send_replace(());
        }
    }

    /// Ends the calls and streams on `failed`. If that is the server in use, `working` takes its place.
    pub(crate) fn abandon(&self, failed: &Server, working: &Server) {
        let mut state = self.state.lock();
        if let Some(next) = state.position(&working.url).filter(|_| state.all[state.current].is(failed)) {
            state.fail_over(next);
        }
        drop(state);
        self.for_files.lock().take_if(|server| server.url == failed.url);
        failed.responses.store(0, Ordering::Relaxed);
        failed.abandoned.send_replace(());
    }

    /// Replaces all connections if the credentials differ from those in use. After an error nothing has changed.
    pub(crate) fn set_credentials(&self, ca: Option<Vec<u8>>, identity: Identity) -> Result<(), Error> {
        let mut state = self.state.lock();
        if state.config.ca == ca && state.config.identity == identity {
            return Ok(());
        }
        let config = Config { ca, identity, ..state.config.clone() };
        // An in-process line carries no credentials.
        if config.line.is_none() {
            // Streams stay on the old connections, and must still end when their server is abandoned.
            let reconnect =
                |old: &Server| Ok(Server { abandoned: old.abandoned.clone(), ..Server::new(&config, &old.url)? });
            let all = state.all.iter().map(reconnect).collect::<Result<_, Error>>()?;
            state.replace(all);
        }
        state.config = config;
        self.changed.send_replace(());
        tracing::info!("reloaded the credentials");
        Ok(())
    }

    /// The cluster's servers are these. The configured ones stay, because one may be a load balancer.
    pub(crate) fn learn(&self, urls: Vec<String>) {
        self.state.lock().set_learned(&urls);
        self.changed.send_replace(());
        self.save();
    }

    /// Adds the servers of a list that may be outdated.
    pub(crate) fn add(&self, urls: impl Iterator<Item = String>) {
        self.learn(self.all().iter().map(|server| server.url.to_string()).chain(urls).collect());
    }

    /// Records the servers, and which of them is in use, for the next start.
    pub(crate) fn save(&self) {
        let state = self.state.lock();
        let (path, cached) = (state.config.server_cache.clone(), state.cached());
        drop(state);
        if let Some(Err(error)) = path.as_ref().map(|path| server_cache::write(path, &cached)) {
            tracing::debug!(?path, %error, "cannot save the list of API servers");
        }
    }
}

impl Drop for State {
    fn drop(&mut self) {
        self.all.iter().for_each(|server| server.superseded.cancel());
    }
}

impl State {
    fn fail_over(&mut self, next: usize) {
        // During an outage, every call fails over.
        if self.failover_logged_at.is_none_or(|at| at.elapsed() >= Duration::from_secs(60)) {
            self.failover_logged_at = Some(Instant::now());
            let (from, to) = (&self.all[self.current].url, &self.all[next].url);
            tracing::info!(%from, %to, "failing over to another API server");
        }
        self.current = next;
    }

    fn position(&self, url: &str) -> Option<usize> {
        self.all.iter().position(|server| *server.url == *url)
    }

    fn set_learned(&mut self, urls: &[String]) {
        let mut all = self.all[..self.config.servers.len()].to_vec();
        for url in usable(&self.config.servers, urls) {
            match self.position(url) {
                Some(known) => all.push(self.all[known].clone()),
                None => all.extend(Server::new(&self.config, url).ok()),
            }
        }
        self.replace(all);
    }

    /// Stays with the server in use, if it is among `all`.
    fn replace(&mut self, all: Vec<Server>) {
        let old = std::mem::replace(&mut self.all, all);
        self.current = self.position(&old[self.current].url).unwrap_or(self.all.len() - 1);
        for server in old.iter().filter(|server| !self.all.iter().any(|kept| kept.is(server))) {
            server.superseded.cancel();
        }
    }

    /// The content of the cache file: the server in use, then the learned ones. Empty if it would add nothing to the configuration.
    fn cached(&self) -> Vec<String> {
        let (current, learned) = (&self.all[self.current], &self.all[self.config.servers.len()..]);
        let first = (self.current > 0 || !learned.is_empty()).then_some(current);
        let others = learned.iter().filter(|server| !server.is(current));
        first.into_iter().chain(others).map(|server| server.url.to_string()).collect()
    }
}

/// The learned URLs that add something. A client that uses TLS never learns a plaintext URL.
fn usable<'a>(configured: &[String], learned: &'a [String]) -> Vec<&'a String> {
    let scheme = if configured.iter().all(|url| url.starts_with("http://")) { "http://" } else { "https://" };
    let mut usable = Vec::new();
    for url in learned {
        if url.starts_with(scheme) && !configured.contains(url) && !usable.contains(&url) && usable.len() < LEARNED_MAX
        {
            usable.push(url);
        }
    }
    usable
}

fn endpoint(config: &Config, url: &str) -> Result<Endpoint, Error> {
    let wrong = |error: &dyn std::fmt::Display| Error::Config(format!("API server {url}: {error}"));
    let endpoint = Endpoint::from_shared(url.to_owned()).map_err(|error| wrong(&error))?;
    let endpoint = endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    if url.starts_with("http://") {
        return Ok(endpoint);
    }
    let mut tls = ClientTlsConfig::new().timeout(HANDSHAKE_TIMEOUT);
    match &config.ca {
        Some(ca) => tls = tls.ca_certificate(Certificate::from_pem(ca)),
        None => {
            return Err(wrong(&"https requires a CA certificate (certificate-authority in the kubeconfig)"));
        }
    }
    if let Some(name) = &config.server_name {
        tls = tls.domain_name(name);
    }
    if let Identity::Certificate { certificate, key } = &config.identity {
        tls = tls.identity(tonic::transport::Identity::from_pem(certificate, key));
    }
    endpoint.tls_config(tls).map_err(|error| wrong(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(servers: &[&str]) -> Config {
        Config { servers: servers.iter().map(|server| server.to_string()).collect(), ..Default::default() }
    }

    #[tokio::test]
    async fn moves_on_once_per_failure() {
        let servers = Servers::new(&config(&["http://127.0.0.1:1", "http://127.0.0.1:2"])).unwrap();
        let first = servers.current();
        servers.move_on(&first);
        assert_eq!(&*servers.current().url, "http://127.0.0.1:2");
        servers.move_on(&first);
        assert_eq!(&*servers.current().url, "http://127.0.0.1:2");
    }

    #[test]
    fn only_new_urls_with_the_same_scheme_are_learned() {
        let learned = ["https://a:1", "http://b:1", "https://c:1", "https://c:1", "junk"].map(String::from);
        assert_eq!(usable(&["https://a:1".into()], &learned), ["https://c:1"]);
        assert_eq!(usable(&["http://a:1".into()], &learned), ["http://b:1"]);
    }

    #[tokio::test]
    async fn the_next_start_begins_with_the_learned_server_that_was_in_use() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config { server_cache: Some(dir.path().join("cache/servers")), ..config(&["http://a:1"]) };
        let urls = |servers: &Servers| servers.all().iter().map(|server| server.url.to_string()).collect::<Vec<_>>();
        let servers = Servers::new(&config).unwrap();
        servers.learn(vec!["http://a:1".into(), "http://b:1".into()]);
        assert_eq!(&*Servers::new(&config).unwrap().current().url, "http://a:1");

        servers.move_on(&servers.current());
        servers.learn(vec!["http://b:1".into(), "http://c:1".into()]);
        let restarted = Servers::new(&config).unwrap();
        assert_eq!(urls(&restarted), ["http://a:1", "http://b:1", "http://c:1"]);
        let removed = restarted.current();
        assert_eq!(&*removed.url, "http://b:1");

        restarted.learn(vec!["http://c:1".into()]);
        assert!(removed.is_superseded());
        assert_eq!(&*restarted.current().url, "http://c:1");
    }

    #[tokio::test]
    async fn a_failover_between_configured_servers_is_remembered() {
        let dir = tempfile::tempdir().unwrap();
        let server_cache = Some(dir.path().join("servers"));
        let config = Config { server_cache, ..config(&["http://a:1", "http://b:1", "http://c:1"]) };
        let servers = Servers::new(&config).unwrap();
        servers.abandon(&servers.current(), &servers.all()[2]);
        servers.save();
        assert_eq!(&*Servers::new(&config).unwrap().current().url, "http://c:1");
    }

    #[tokio::test]
    async fn new_credentials_replace_the_connections_and_bad_ones_do_not() {
        let servers = Servers::new(&config(&["http://a:1"])).unwrap();
        let old = servers.current();
        assert!(servers.set_credentials(None, Identity::Token("line\nbreak".into())).is_err());
        servers.set_credentials(None, Identity::Anonymous).unwrap();
        assert!(!old.is_superseded());
        servers.set_credentials(None, Identity::Token("new".into())).unwrap();
        assert!(old.is_superseded());
        assert_eq!(servers.current().authorization.unwrap(), "Bearer new");
    }

    #[tokio::test]
    async fn says_what_the_configuration_lacks() {
        let error = Servers::new(&config(&[])).err().unwrap().to_string();
        assert!(error.starts_with("no API server"), "{error}");
        let error = Servers::new(&config(&["https://127.0.0.1:1"])).err().unwrap().to_string();
        assert!(error.contains("requires a CA certificate"), "{error}");
    }
}

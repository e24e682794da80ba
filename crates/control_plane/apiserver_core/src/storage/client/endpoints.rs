//! The store's members as this API server knows them, and which of them it talks to.
//!
//! The first is home: the member of the same process, or the first that the flag names. After a failure, [`super::quorum`]
//! selects a member that works. Calls return home when home serves again ([`super::discovery`]).

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};
use transport::Line;
use transport::handshake::Probe;
use transport::reload::Reloading;

/// A member that does not answer within this is not there.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The system accepts connections also for a process that is stopped; only the handshake tells.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// A dead connection is noticed after interval + timeout, also by the watch, which is silent for long. etcd takes pings
/// every five seconds at most.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(6);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(4);

/// Where the store is and how to be let in. Paths are PEM files.
#[derive(Clone, Debug, Default)]
pub struct StoreEndpoint {
    /// `https://HOST:PORT` (or `http://` where the store speaks plaintext), one or more members of one store.
    pub endpoints: Vec<String>,
    /// The way to the first of them, where that runs in this process.
    pub home: Option<Line>,
    /// Whether the store is asked which further members it has, and where they serve clients.
    pub discover: bool,
    /// With `discover`: where further members may serve clients until the store has told. A member without a vote yet tells
    /// nothing and serves next to nothing, so there its API server needs a way out before.
    pub others: Vec<String>,
    /// The store's authority; required for `https`.
    pub ca: Option<PathBuf>,
    /// The client certificate.
    pub cert: Option<PathBuf>,
    /// Its key.
    pub key: Option<PathBuf>,
}

/// A store that cannot be reached as configured.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// A certificate file is missing or unreadable.
    #[error("cannot read {path} ({flag}): {source}; specify a readable PEM file")]
    File {
        /// The flag that named the file.
        flag: &'static str,
        /// The file.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// An endpoint is no URL, or its TLS settings do not fit.
    #[error("invalid --store-endpoints {endpoint}: {source}; use https://HOST:PORT")]
    Endpoint {
        /// The endpoint.
        endpoint: String,
        /// Why.
        source: tonic::transport::Error,
    },
    /// There is no endpoint.
    #[error("--store-endpoints is empty; specify at least one https://HOST:PORT")]
    None,
}

/// One member of the store.
#[derive(Clone, Debug)]
pub struct StoreServer {
    pub url: Arc<str>,
    pub line: Line,
}

/// All of them.
pub(super) struct Endpoints {
    /// For the certificate files.
    config: StoreEndpoint,
    known: RwLock<Known>,
    /// The store has told who its members are, or is not asked.
    told: AtomicBool,
}

struct Known {
    /// Never empty; home first.
    servers: Vec<StoreServer>,
    current: usize,
}

impl Known {
    fn switch_to(&mut self, index: usize) {
        if index != self.current {
            let (from, to) = (&self.servers[self.current].url, &self.servers[index].url);
            tracing::info!(%from, %to, "failing over to another store member");
            self.current = index;
        }
    }
}

impl Endpoints {
    /// A line to each; connecting happens at first use.
    pub(super) fn new(config: &StoreEndpoint) -> Result<Self, ConnectError> {
        let mut servers: Vec<StoreServer> =
            config.endpoints.iter().map(|url| server(url, config)).collect::<Result<_, _>>()?;
        let Some(first) = servers.first_mut() else { return Err(ConnectError::None) };
        if let Some(home) = &config.home {
            first.line = home.clone();
        }
        let endpoints = Endpoints {
            config: config.clone(),
            known: RwLock::new(Known { servers, current: 0 }),
            told: AtomicBool::new(!config.discover),
        };
        if config.discover {
            endpoints.set_others(&config.others);
        }
        Ok(endpoints)
    }

    pub(super) fn current(&self) -> StoreServer {
        let known = self.known.read();
        known.servers[known.current].clone()
    }

    pub(super) fn are_told(&self) -> bool {
        self.told.load(Ordering::Relaxed)
    }

    /// The members beside home are these, by the store's own word.
    pub(super) fn tell(&self, urls: &[String]) {
        self.set_others(urls);
        self.told.store(true, Ordering::Relaxed);
    }

    /// The known server with this URL, or else a new line to it.
    pub(super) fn reach(&self, url: &str) -> Result<StoreServer, ConnectError> {
        let known = self.known.read().servers.iter().find(|server| *server.url == *url).cloned();
        known.map_or_else(|| server(url, &self.config), Ok)
    }

    /// Why the TLS handshake with `url` fails.
    pub(super) async fn rejection(&self, url: &str) -> Option<impl std::error::Error + use<>> {
        let read = |path: &Option<PathBuf>| std::fs::read(path.as_ref()?).ok();
        let (ca, certificate, key) = (read(&self.config.ca)?, read(&self.config.cert)?, read(&self.config.key)?);
        let probe = Probe { ca: &ca, certificate: &certificate, key: &key, server_name: None };
        probe.rejection(url).await
    }

    pub(super) fn all(&self) -> Vec<StoreServer> {
        self.known.read().servers.clone()
    }

    pub(super) fn home(&self) -> StoreServer {
        self.known.read().servers[0].clone()
    }

    /// Whether home is a member in this process.
    pub(super) fn home_is_here(&self) -> bool {
        matches!(self.home().line, Line::Here(_))
    }

    pub(super) fn is_home(&self) -> bool {
        self.known.read().current == 0
    }

    /// Leaves `failed`, unless another caller has already. Until [`Self::select`], calls go to the member in this process, which
    /// never makes them wait for a dead connection, or else to the next one.
    pub(super) fn move_on(&self, failed: &StoreServer) {
        let is_embedded = self.home_is_here();
        let mut known = self.known.write();
        if known.servers[known.current].url == failed.url {
            let next = if is_embedded { 0 } else { (known.current + 1) % known.servers.len() };
            known.switch_to(next);
        }
    }

    /// Sends calls to this member, if it still is one.
    pub(super) fn select(&self, server: &StoreServer) {
        let mut known = self.known.write();
        if let Some(index) = known.servers.iter().position(|known| known.url == server.url) {
            known.switch_to(index);
        }
    }

    /// Home serves again.
    pub(super) fn come_home(&self) {
        let mut known = self.known.write();
        if known.current != 0 {
            known.current = 0;
            tracing::info!(to = %known.servers[0].url, "switched back to the preferred store member");
        }
    }

    /// The members beside home are these. A line that is known stays; one that can't be made is told and left out.
    pub(super) fn set_others(&self, urls: &[String]) {
        let mut known = self.known.write();
        let in_use = known.servers[known.current].url.clone();
        let mut servers = vec![known.servers[0].clone()];
        for url in urls.iter().filter(|url| **url != *known.servers[0].url) {
            match known.servers.iter().find(|server| *server.url == **url) {
                Some(server) => servers.push(server.clone()),
                None => match server(url, &self.config) {
                    Ok(server) => servers.push(server),
                    Err(error) => tracing::warn!(%error, "a store member has an invalid client URL"),
                },
            }
        }
        known.current = servers.iter().position(|server| server.url == in_use).unwrap_or(0);
        known.servers = servers;
    }
}

fn server(url: &str, config: &StoreEndpoint) -> Result<StoreServer, ConnectError> {
    let files = [&config.ca, &config.cert, &config.key].into_iter().flatten().cloned().collect();
    let (address, config) = (url.to_owned(), config.clone());
    let channel = Reloading::new(files, move || channel(&address, tls(&config)?))?;
    Ok(StoreServer { url: url.into(), line: Line::Reloading(channel) })
}

fn channel(url: &str, tls: ClientTlsConfig) -> Result<Channel, ConnectError> {
    let wrap = |source| ConnectError::Endpoint { endpoint: url.to_owned(), source };
    let mut endpoint = Endpoint::from_shared(url.to_owned())
        .map_err(wrap)?
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .initial_connection_window_size(16 << 20)
        .initial_stream_window_size(8 << 20);
    if url.starts_with("https:") {
        endpoint = endpoint.tls_config(tls).map_err(wrap)?;
    }
    Ok(endpoint.connect_lazy())
}

fn tls(config: &StoreEndpoint) -> Result<ClientTlsConfig, ConnectError> {
    let read = |flag, path: &PathBuf| {
        text_file::read_pem(path).map_err(|source| ConnectError::File { flag, path: path.clone(), source })
    };
    let mut tls = ClientTlsConfig::new().timeout(HANDSHAKE_TIMEOUT);
    if let Some(ca) = &config.ca {
        tls = tls.ca_certificate(Certificate::from_pem(read("--store-ca", ca)?));
    }
    if let (Some(cert), Some(key)) = (&config.cert, &config.key) {
        tls = tls.identity(Identity::from_pem(read("--store-cert", cert)?, read("--store-key", key)?));
    }
    Ok(tls)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoints(urls: &[&str]) -> Endpoints {
        let endpoints = urls.iter().map(|url| (*url).to_owned()).collect();
        Endpoints::new(&StoreEndpoint { endpoints, ..StoreEndpoint::default() }).unwrap()
    }

    #[tokio::test]
    async fn moves_on_once_per_failure_and_comes_home() {
        let endpoints = endpoints(&["http://h:1", "http://h:2", "http://h:3"]);
        let home = endpoints.current();
        endpoints.move_on(&home);
        endpoints.move_on(&home);
        assert_eq!(&*endpoints.current().url, "http://h:2");
        assert!(!endpoints.is_home());
        endpoints.come_home();
        assert_eq!(endpoints.current().url, home.url);
    }

    #[tokio::test]
    async fn others_are_known_by_hearsay_until_the_store_tells() {
        let config = StoreEndpoint {
            endpoints: vec!["http://h:1".into()],
            discover: true,
            others: vec!["http://h:1".into(), "http://h:2".into()],
            ..StoreEndpoint::default()
        };
        let endpoints = Endpoints::new(&config).unwrap();
        endpoints.move_on(&endpoints.home());
        assert_eq!(&*endpoints.current().url, "http://h:2");
        endpoints.set_others(&["http://h:3".to_owned()]);
        assert!(endpoints.is_home());
    }

    #[tokio::test]
    async fn a_changed_membership_keeps_home_and_what_is_in_use() {
        let endpoints = endpoints(&["http://h:1"]);
        endpoints.move_on(&endpoints.current());
        assert!(endpoints.is_home(), "there is nowhere to go");
        let urls = |list: &[&str]| list.iter().map(|url| (*url).to_owned()).collect::<Vec<_>>();
        endpoints.set_others(&urls(&["http://h:2", "http://h:3"]));
        endpoints.move_on(&endpoints.home());
        endpoints.set_others(&urls(&["http://h:4", "http://h:1", "http://h:2"]));
        assert_eq!((endpoints.known.read().servers.len(), &*endpoints.current().url), (3, "http://h:2"));
        endpoints.set_others(&urls(&["http://h:4"]));
        assert!(endpoints.is_home(), "the one in use has left the group");
    }
}

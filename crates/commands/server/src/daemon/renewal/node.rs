//! Keeps an agent's kubeconfig current: its CA bundle, and its certificate, which the servers renew on request.
//!
//! Checks use the agent's connection, which saves the server a second one for each node. They have their own before the agent has
//! started, until it has loaded new credentials, and after a check has found no server or was not authenticated.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use chrono::Utc;
use client::Client;
use data_dir::credentials::Credentials;
use data_dir::files::{self, Access};
use data_dir::renew::{self, Method, RenewError};
use exit_code::Failure;
use rand::seq::SliceRandom;
use sha2::{Digest, Sha256};
use tokio::sync::oneshot;

use super::monitor::Monitor;
use crate::daemon::components::Components;
use crate::daemon::remote;

/// The copy of a kubeconfig that cannot be replaced, in the data directory.
const COPY: &str = "renewed.kubeconfig";
const RETRY: Duration = Duration::from_secs(3);
/// A server that hangs must not use up the rest of a short lifetime.
const TIMEOUT: Duration = Duration::from_secs(10);

pub struct Config {
    /// `None` for servers with `--insecure`.
    pub kubeconfig: Option<PathBuf>,
    /// In place of the kubeconfig's servers, if there are any.
    pub servers: Vec<String>,
    pub data_dir: PathBuf,
    pub metrics: client::SharedRegistry,
    /// The agent's client, once it has one.
    pub shared_client: Arc<OnceLock<Client>>,
}

struct Renewer {
    /// The file that is renewed.
    path: PathBuf,
    /// The file that `path` is a copy of.
    original: Option<PathBuf>,
    servers: Vec<String>,
    data_dir: PathBuf,
    monitor: Monitor,
    /// The connection, and the credentials that it was made with.
    client: Option<(Credentials, Client)>,
    shared_client: Arc<OnceLock<Client>>,
    /// Whether the last check got a response.
    may_share: bool,
    /// What the servers said last.
    is_managed: Option<bool>,
    /// Whether the last check failed, too.
    is_failing: bool,
    /// The interval that the servers last asked for. It grows with the number of nodes.
    interval: Duration,
}

/// Starts the task, and returns the kubeconfig that the agent must use.
pub async fn start(components: &mut Components, config: Config) -> Result<Option<PathBuf>, Failure> {
    let Some(given) = config.kubeconfig else { return Ok(None) };
    // Reports an unusable file in the usual words.
    remote::config(Some(&given), config.servers.clone())?;
    let (path, original) = match files::is_replaceable(&given) {
        true => (given, None),
        false => (config.data_dir.join(COPY), Some(given)),
    };
    if let Some(original) = &original {
        update_copy(original, &path)?;
    }
    let renewer = Renewer {
        path: path.clone(),
        original,
        servers: config.servers,
        data_dir: config.data_dir,
        monitor: Monitor::register(&mut config.metrics.lock()),
        client: None,
        shared_client: config.shared_client,
        may_share: true,
        is_managed: None,
        is_failing: false,
        interval: Duration::ZERO,
    };
    let run = |said: oneshot::Sender<()>, stop| async move {
        said.send(()).ok();
        tokio::select! {
            () = renewer.run() => {}
            () = stop => {}
        }
        Ok::<(), Infallible>(())
    };
    components.start("certificate renewal", run).await?;
    Ok(Some(path))
}

/// Copies the original if it has changed since it was last copied. Otherwise the copy has the newer certificate.
fn update_copy(original: &Path, copy: &Path) -> Result<(), data_dir::Error> {
    let text = Credentials::self_contained(original)?;
    let (marker, digest) = (copy.with_extension("sha256"), format!("{:x}\n", Sha256::digest(&text)));
    if !copy.exists() || files::read(&marker).ok().as_ref() != Some(&digest) {
        files::write(copy, &text, Access::Owner)?;
        files::write(&marker, &digest, Access::Owner)?;
    }
    Ok(())
}

impl Renewer {
    /// Runs until it is dropped.
    async fn run(mut self) {
        loop {
            let pause = match tokio::time::timeout(TIMEOUT, self.turn()).await {
                Ok(Ok(pause)) => pause,
                Ok(Err(error)) => {
                    self.monitor.failed(error, Utc::now());
                    RETRY
                }
                Err(_) => {
                    // The next client starts with another server.
                    self.client = None;
                    Duration::ZERO
                }
            };
            // A new client costs TLS handshakes, which must not come faster than the checks did.
            let least = if self.client.is_none() {
                self.interval.mul_f64(rand::random_range(0.5..1.0))
            } else {
                Duration::ZERO
            };
            tokio::time::sleep(pause.max(least)).await;
        }
    }

    /// Returns the time until the next turn.
    async fn turn(&mut self) -> Result<Duration, Failure> {
        if let Some(original) = &self.original {
            update_copy(original, &self.path)?;
        }
        let config = self.config()?;
        let old = Credentials::of(&config);
        let is_due = self.observe(&old);
        let previous = self.client.take().filter(|(credentials, _)| *credentials == old).map(|(_, client)| client);
        let client = match self.shared_client(&config).filter(|_| self.may_share).or(previous) {
            Some(client) => client,
            None => remote::connect(&config)?,
        };
        self.may_share = false;
        self.client = Some((old.clone(), client.clone()));
        let response = match client.check_certificate(&old.certificate).await {
            Ok(response) => response,
            Err(error) if error.is_unreachable() || error.reason() == "Unauthorized" => {
                // The next client knows the servers that the agent has learned of meanwhile.
                self.client = None;
                return self.recover(&config, &old, is_due).await;
            }
            Err(error) => {
                tracing::debug!(%error, "cannot check the node's certificate");
                return Ok(RETRY);
            }
        };
        (self.is_managed, self.is_failing) = (Some(response.managed), false);
        self.may_share = true;
        if let Some(shared) = self.shared_client(&config) {
            // Closes a separate connection now, because after an outage every node has one.
            self.client = Some((old.clone(), shared));
        }
        let paths = [self.path.clone()];
        if response.renew {
            let new = renew::exchange(&client, Method::Renew, &old, &paths).await.map_err(Failure::failed)?;
            let expires = new.info().map(|info| api::time::rfc3339(info.not_after));
            tracing::info!(expires, "renewed the node's certificate");
            return Ok(Duration::from_secs(1));
        }
        if response.managed {
            renew::trust(&old, response.ca_bundle, &paths)?;
        }
        self.interval = Duration::from_secs(response.poll_seconds.clamp(1, 60) as u64);
        Ok(self.interval)
    }

    /// The agent's client, if a check through it would test the credentials of `config`.
    fn shared_client(&self, config: &client::Config) -> Option<Client> {
        self.shared_client.get().filter(|client| client.has_credentials_of(config)).cloned()
    }

    /// Reads the kubeconfig, which a join may have replaced, and adds the servers that the agent has learned of.
    fn config(&self) -> Result<client::Config, Failure> {
        let mut config = remote::config(Some(&self.path), self.servers.clone())?;
        config.servers.extend(agent::directory::learned_servers(&self.data_dir.join("agent")));
        config.servers.sort();
        config.servers.dedup();
        config.servers.shuffle(&mut rand::rng());
        Ok(client::Config { source: None, ..config })
    }

    /// Asks for readmission. A failed TLS handshake looks like a server that is down, so this follows either.
    async fn recover(&mut self, config: &client::Config, old: &Credentials, is_due: bool) -> Result<Duration, Failure> {
        // A server that merely restarts is back by the next turn.
        if !std::mem::replace(&mut self.is_failing, true) || old.certificate.is_empty() {
            return Ok(Duration::from_secs(1));
        }
        let anonymous = remote::connect(&client::Config { identity: client::Identity::Anonymous, ..config.clone() })?;
        match renew::exchange(&anonymous, Method::Readmit, old, std::slice::from_ref(&self.path)).await {
            Ok(_) => tracing::info!("the node was readmitted with a new certificate"),
            Err(RenewError::Server(error)) if error.is_servers_fault() && !is_due => {
                tracing::debug!(%error, "cannot check the node's certificate");
            }
            Err(error) => return Err(Failure::failed(error)),
        }
        Ok(RETRY)
    }

    /// Updates the metrics and warns. Returns whether the certificate should have been renewed by now.
    fn observe(&mut self, credentials: &Credentials) -> bool {
        let now = Utc::now();
        if let Some(authority) = pki::Info::all_from_pem(&credentials.ca).last() {
            self.monitor.observe("ca", authority, "", now);
        }
        let Some(info) = credentials.info() else { return false };
        let advice = match self.is_managed {
            Some(false) => "it does not renew itself; run `raftsman pki adopt`",
            _ if info.validity().is_expired(now) => "an administrator must run `raftsman certificate readmit`",
            _ => "it should have been renewed",
        };
        self.monitor.observe("node", &info, advice, now);
        now.timestamp() >= info.renew_at()
    }
}

//! `agent --join`: getting a node's certificate, and getting another when the cluster no longer accepts it.
//!
//! | The cluster says | The token is | The agent |
//! |---|---|---|
//! | its Node is gone | valid | joins again |
//! | its Node is gone | missing or invalid | exits, and says what to do |
//! | its Node exists, but the certificate has expired | valid | joins again, and keeps its Node |
//! | its Node exists | for another cluster | exits at startup |
//! | nothing, or has an unknown CA | for another CA that responds | joins there, as after a restore without the key |

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use chrono::Utc;
use data_dir::files::{self, Access};
use data_dir::kubeconfig::{Kubeconfig, Server};
use exit_code::Failure;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use pacing::Congestion;
use pki::join_token::{Kind, Token};
use proto::raftsman_v1::{CheckNodeRequest, JoinNodeRequest};
use tokio::sync::Notify;

use super::flags::JoinFlags;
use super::pinned::{self, Joiner};
use crate::daemon::components::Components;

const KUBECONFIG: &str = "node.kubeconfig";
/// The key with which this data directory joins. Renewals replace the certificate's key, but not this one.
pub(super) const JOIN_KEY: &str = "join.key";
/// The ID of the last token whose pin this node has trusted.
const TOKEN_ID: &str = "join.token-id";
/// How often an idle agent looks for a new token in its file.
const NOTE_TOKEN_EVERY: Duration = Duration::from_secs(60);
/// How long the servers may take to say whether the Node exists.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// The least pause between two checks while the Lease cannot be renewed.
const CHECK_EVERY: Duration = Duration::from_secs(10);

/// The membership of an agent that joins, or has joined, with a token.
pub struct Membership {
    pub flags: JoinFlags,
    pub data_dir: PathBuf,
    /// `--node-name`, or else the host name.
    pub name: String,
    pub name_is_default: bool,
    /// `--server`.
    pub servers: Vec<String>,
}

/// What the kubeconfig holds.
struct Credential {
    name: String,
    certificate: pki::Info,
    bundle: String,
    /// The servers that the flags and the kubeconfig name.
    configured: Vec<String>,
    /// The learned ones, then those.
    servers: Vec<String>,
}

/// What the cluster says about the Node that a certificate is bound to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    Registered,
    Deleted,
    /// No server has answered, and some have a CA that this node does not trust.
    Untrusted,
    Unknown,
}

/// Whether an agent has joined with this data directory.
pub fn has_joined(data_dir: &Path) -> bool {
    data_dir.join(JOIN_KEY).exists() && data_dir.join(KUBECONFIG).exists()
}

impl Membership {
    pub fn kubeconfig(&self) -> PathBuf {
        self.data_dir.join(KUBECONFIG)
    }

    /// Joins if necessary. Returns the node's name and the servers to start with.
    pub async fn establish(&self) -> Result<(String, Vec<String>), Failure> {
        match self.credential() {
            Ok(credential) => self.review_at_start(&credential).await?,
            Err(damaged) if self.kubeconfig().exists() && !(self.flags.is_joining() && self.flags.has_token()) => {
                return Err(damaged.and("join again with --join URL --token TOKEN"));
            }
            Err(_) => {
                let token = self.flags.wait_for_token(Kind::Agent).await?;
                self.join(&self.flags.urls, &token, None, self.flags.join_timeout).await?;
            }
        }
        let credential = self.credential()?;
        Ok((credential.name, credential.configured))
    }

    /// Asks the cluster what is wrong whenever `lease_failed` is notified, and joins again if that helps.
    pub async fn supervise(self, components: &mut Components, lease_failed: Arc<Notify>) -> Result<(), Failure> {
        let run = |said: tokio::sync::oneshot::Sender<()>, stop| async move {
            said.send(()).ok();
            tokio::select! {
                () = stop => Ok(()),
                Err(failure) = self.watch(&lease_failed) => Err(failure.to_string()),
            }
        };
        components.start("join", run).await
    }

    async fn watch(&self, lease_failed: &Notify) -> Result<Infallible, Failure> {
        let (mut logged, mut congestion) = (None, Congestion::default());
        loop {
            if tokio::time::timeout(NOTE_TOKEN_EVERY, lease_failed.notified()).await.is_err() {
                if let (Ok(token), Ok(credential)) = (self.flags.token(Kind::Agent), self.credential()) {
                    self.repin(token, &credential);
                }
                continue;
            }
            let begun = Instant::now();
            let problem = match self.credential() {
                Ok(credential) => self.review(&credential).await?,
                Err(failure) => Some(failure.to_string()),
            };
            if let Some(problem) = problem.as_ref().filter(|_| problem != logged) {
                tracing::warn!("{problem}");
            }
            logged = problem;
            tokio::time::sleep(CHECK_EVERY.max(congestion.pause(begun.elapsed(), rand::random()))).await;
        }
    }

    async fn review_at_start(&self, credential: &Credential) -> Result<(), Failure> {
        let (name, directory) = (&credential.name, self.data_dir.display());
        let wanted = if self.name_is_default { name } else { &self.name };
        let (standing, patience) = (standing(credential).await, self.flags.join_timeout);
        if standing == Standing::Deleted {
            let token = self.flags.wait_for_token(Kind::Agent).await.map_err(|error| revoked(name, error.into()))?;
            let token = self.repin(token, credential);
            let joined = self.join(&credential.servers, &token, Some(wanted), patience).await;
            return joined.map_err(|failure| revoked(name, failure));
        }
        let token = self.flags.token(Kind::Agent).ok().map(|token| self.repin(token, credential));
        if let Some(token) = &token
            && pinned::is_other_cluster(&self.flags.urls, token, &credential.bundle).await
        {
            if standing == Standing::Registered {
                return Err(Failure::Failed(format!(
                    "{directory} belongs to node {name} of another cluster; delete the node there (kubectl delete node \
                     {name}), or choose another --data-dir"
                )));
            }
            return self.join(&self.flags.urls, token, Some(wanted), patience).await;
        }
        if wanted != name {
            return Err(Failure::Failed(format!(
                "{directory} belongs to node {name}, not {wanted}; remove --node-name, or delete that node first (kubectl \
                 delete node {name})"
            )));
        }
        // During an outage this would only delay the supervision of running Pods. `watch` does it when the Lease fails.
        if standing != Standing::Unknown
            && let Some(problem) = self.refresh(credential, standing, token).await
        {
            tracing::warn!("{problem}");
        }
        Ok(())
    }

    /// Returns a problem that the agent can wait out. An error ends the agent.
    async fn review(&self, credential: &Credential) -> Result<Option<String>, Failure> {
        let (name, token) =
            (&credential.name, self.flags.token(Kind::Agent).map(|token| self.repin(token, credential)));
        match standing(credential).await {
            Standing::Deleted => {
                tracing::warn!("node {name} was deleted, or is absent from a restored snapshot");
                let token = token.map_err(|error| revoked(name, error.into()))?;
                match self.join(&credential.servers, &token, Some(name), Duration::ZERO).await {
                    Ok(()) => Ok(None),
                    Err(Failure::Unreachable(problem)) => Ok(Some(problem)),
                    Err(failure) => Err(revoked(name, failure)),
                }
            }
            standing => Ok(self.refresh(credential, standing, token.ok()).await),
        }
    }

    /// Joins again if the certificate has expired or the token pins an unknown CA. Returns a problem that remains.
    async fn refresh(&self, credential: &Credential, standing: Standing, token: Option<Token>) -> Option<String> {
        let is_expired = credential.certificate.not_after <= Utc::now();
        let helps = |token: &Token| is_expired || !pinned::pins(&credential.bundle).contains(&token.pin);
        let (servers, bundle) = (&credential.servers, &credential.bundle);
        let failure = match token.filter(helps) {
            Some(token)
                if standing == Standing::Registered && pinned::is_other_cluster(servers, &token, bundle).await =>
            {
                None
            }
            Some(token) => {
                Some(self.join(&credential.servers, &token, Some(&credential.name), Duration::ZERO).await.err()?)
            }
            None => None,
        };
        if standing == Standing::Untrusted {
            return Some(format!("this node does not trust the servers' CA; if the cluster has a new one, {REJOIN}"));
        }
        failure.filter(|_| is_expired).map(|failure| format!("cannot replace the expired certificate: {failure}"))
    }

    /// The token, with the pin that this node should verify.
    ///
    /// A pin that the node once trusted and no longer does is that of a retired CA, whose key may have leaked. Such a token
    /// is still sent, but only to a server that the current CA verifies.
    fn repin(&self, mut token: Token, credential: &Credential) -> Token {
        let trusted = pinned::pins(&credential.bundle);
        if trusted.contains(&token.pin) {
            if let Err(error) = self.note(&token) {
                tracing::warn!(%error, "cannot record the ID of the join token");
            }
        } else if files::read(&self.data_dir.join(TOKEN_ID)).is_ok_and(|id| id == token.id) {
            // Servers present the oldest trusted CA in every phase of a rotation.
            token.pin = trusted.first().copied().unwrap_or_default();
        }
        token
    }

    fn note(&self, token: &Token) -> Result<(), data_dir::Error> {
        files::update(&self.data_dir.join(TOKEN_ID), &token.id, Access::Owner)
    }

    /// Writes the kubeconfig. `name` is the name to insist on; `None` follows the flags.
    async fn join(
        &self,
        urls: &[String],
        token: &Token,
        name: Option<&str>,
        patience: Duration,
    ) -> Result<(), Failure> {
        let key = self.join_key()?;
        store::failpoint("join-key-saved");
        let request = JoinNodeRequest {
            token: token.credential(),
            name: name.unwrap_or(&self.name).to_owned(),
            name_is_default: name.is_none() && self.name_is_default,
            csr: key.csr,
            os: std::env::consts::OS.to_owned(),
            arch: agent::node::architecture().to_owned(),
        };
        let send = |mut joiner: Joiner| {
            let request = request.clone();
            async move { joiner.join_node(request).await }
        };
        let (url, joined) = pinned::call(urls, token, patience, send).await?;
        store::failpoint("join-answered");
        self.note(token)?;
        let identity = pki::Identity { certificate: joined.certificate, key: key.key };
        let (servers, user) = (Server::alone(&url), format!("system:node:{}", joined.name));
        let kubeconfig =
            Kubeconfig { servers: &servers, authority: &joined.ca_bundle, user: &user, identity: &identity };
        files::write(&self.kubeconfig(), &kubeconfig.render(), Access::Owner)?;
        store::failpoint("join-written");
        tracing::info!(node = joined.name, server = url, token = token.id, "joined the cluster");
        Ok(())
    }

    /// The key is saved before it is used, so that the server recognizes a repeated request.
    fn join_key(&self) -> Result<pki::Request, Failure> {
        let path = self.data_dir.join(JOIN_KEY);
        if path.exists() {
            let damaged = |error| Failure::Failed(format!("{}: {error}; remove the file", path.display()));
            return pki::Request::for_key(&files::read(&path)?).map_err(damaged);
        }
        let request = pki::Request::generate().map_err(Failure::failed)?;
        files::write(&path, &request.key, Access::Owner)?;
        Ok(request)
    }

    fn credential(&self) -> Result<Credential, Failure> {
        let config = client::Config::from_kubeconfig(self.kubeconfig()).map_err(Failure::failed)?;
        let invalid = || Failure::Failed(format!("{} has no node certificate", self.kubeconfig().display()));
        let client::Identity::Certificate { certificate, .. } = &config.identity else { return Err(invalid()) };
        let certificate = pki::Info::from_pem(&String::from_utf8_lossy(certificate)).map_err(|_| invalid())?;
        let name = certificate.common_name.strip_prefix("system:node:").ok_or_else(invalid)?.to_owned();
        let bundle = String::from_utf8_lossy(config.ca.as_deref().unwrap_or_default()).into_owned();
        let named = if self.servers.is_empty() { &config.servers } else { &self.servers };
        let mut configured = self.flags.urls.clone();
        configured.extend(named.iter().filter(|url| !self.flags.urls.contains(url)).cloned());
        let mut servers = agent::directory::learned_servers(&self.data_dir.join("agent"));
        servers.retain(|url| url.starts_with("https://") && !configured.contains(url));
        servers.extend(configured.iter().cloned());
        Ok(Credential { name, certificate, bundle, configured, servers })
    }
}

const REJOIN: &str = "start the agent with --join URL --token TOKEN, using a token from `raftsman join-token create`";

fn revoked(name: &str, failure: Failure) -> Failure {
    let message = format!(
        "node {name} was deleted or is absent from a restored snapshot, so its certificate is revoked, and it cannot join \
         again: {failure}. To add it again, {REJOIN}"
    );
    if matches!(failure, Failure::Unreachable(_)) { Failure::Unreachable(message) } else { Failure::Denied(message) }
}

/// The first answer of any server. It is asked anonymously, because a rejected certificate gets only 401.
async fn standing(credential: &Credential) -> Standing {
    let uid = credential.certificate.uid.clone().unwrap_or_default();
    let request = CheckNodeRequest { name: credential.name.clone(), uid };
    let ask = |url: &String| {
        let (url, request, bundle) = (url.clone(), request.clone(), credential.bundle.clone());
        async move {
            match pinned::trusting(&url, bundle.as_bytes()).await {
                Ok(mut joiner) => match joiner.check_node(request).await {
                    Ok(response) if response.get_ref().registered => Standing::Registered,
                    Ok(_) => Standing::Deleted,
                    Err(_) => Standing::Unknown,
                },
                Err(pinned::Error::Untrusted(_)) => Standing::Untrusted,
                Err(_) => Standing::Unknown,
            }
        }
    };
    let mut answers: FuturesUnordered<_> = credential.servers.iter().map(ask).collect();
    let (deadline, mut standing) = (tokio::time::Instant::now() + CHECK_TIMEOUT, Standing::Unknown);
    while let Ok(Some(answer)) = tokio::time::timeout_at(deadline, answers.next()).await {
        match answer {
            Standing::Registered | Standing::Deleted => return answer,
            Standing::Untrusted => standing = answer,
            Standing::Unknown => {}
        }
    }
    standing
}

//! How a command reaches the store itself: etcd's protocol, with the store's own certificates.
//!
//! Whoever may do that may do everything, so the certificates lie on the members' machines only.

use std::path::{Path, PathBuf};
use std::time::Duration;

pub use api::findings::{uncopied_files, uncopied_logs};
use chrono::{DateTime, Utc};
use clap::Args;
use client::Client;
use connection_error::Cause;
use data_dir::flags::StoreFlags;
use data_dir::{default_data_dir, server_record};
use exit_code::Failure;
use proto::etcd;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{RangeRequest, StatusRequest};
use proto::raftsman_v1::ClusterStatus;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};
use tonic::{Code, Status};

/// Where a store on this machine serves clients.
const DEFAULT_ENDPOINT: &str = "https://127.0.0.1:2379";
/// The default data directory of `raftsman server`.
const SERVER_DATA_DIR: &str = "/var/lib/raftsman";
/// How long a member may take to answer for the first time.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// How long a member may take for a request that needs a quorum. An election fits in.
pub const QUORUM_TIMEOUT: Duration = Duration::from_secs(4);
/// A member that falls silent later is noticed after both together. etcd takes pings every five seconds at most.
const PING_EVERY: Duration = Duration::from_secs(10);
const PING_MAX: Duration = Duration::from_secs(5);

/// The flags by which a command finds a store.
#[derive(Clone, Debug, Args)]
pub struct StoreConnection {
    #[command(flatten)]
    store: StoreFlags,
    /// A member's PKI directory, which contains the store's certificates [default: that of `raftsman dev`, else
    /// that of the server in /var/lib/raftsman]
    #[arg(long, value_name = "DIR", env = "RAFTSMAN_PKI_DIR")]
    pki_dir: Option<PathBuf>,
}

/// A connection to one member of a store, and the means to reach the others.
pub struct StoreSession {
    pub channel: Channel,
    tls: Option<ClientTlsConfig>,
}

impl StoreConnection {
    /// Whether a flag or a variable names the store.
    pub fn is_named(&self) -> bool {
        let StoreFlags { store_endpoints, store_ca, store_cert, .. } = &self.store;
        self.pki_dir.is_some() || !store_endpoints.is_empty() || store_ca.is_some() || store_cert.is_some()
    }

    /// The store of the server with this data directory, as far as the flags name no other.
    pub fn with_data_dir(&self, data_dir: &Path) -> StoreConnection {
        let mut connection = self.clone();
        connection.pki_dir.get_or_insert_with(|| data_dir.join("pki"));
        if connection.store.store_endpoints.is_empty() {
            connection.store.store_endpoints.extend(server_record::store_url(data_dir));
        }
        connection
    }

    /// The PKI directory that the flags name, or else that of the server in `data_dir` or on this machine.
    #[cfg(feature = "full")]
    pub fn pki_dir(&self, data_dir: Option<&Path>) -> Option<PathBuf> {
        let data_dir = data_dir.map(Path::to_owned).or_else(local_data_dir);
        self.pki_dir.clone().or(data_dir.map(|dir| dir.join("pki")))
    }

    /// Connects to the first endpoint that answers.
    pub async fn open(&self) -> Result<StoreSession, Failure> {
        match local_data_dir().filter(|_| !self.is_named()) {
            Some(data_dir) => self.with_data_dir(&data_dir).connect().await,
            None => self.connect().await,
        }
    }

    async fn connect(&self) -> Result<StoreSession, Failure> {
        let endpoints = match self.store.store_endpoints.as_slice() {
            [] => vec![DEFAULT_ENDPOINT.to_owned()],
            named => named.to_vec(),
        };
        let secure = endpoints.iter().any(|url| url.starts_with("https:"));
        let tls = if secure { Some(self.tls()?) } else { None };
        match connect_first(&endpoints, tls.as_ref()).await {
            Ok(channel) => Ok(StoreSession { channel, tls }),
            Err((Failure::Unreachable(why), cause)) => {
                Err(Failure::unreachable(&format!("{why} (--store-endpoints)"), cause, "store"))
            }
            Err((failure, _)) => Err(failure),
        }
    }

    /// The flags' files; without them those of the member's folder.
    fn tls(&self) -> Result<ClientTlsConfig, Failure> {
        let folder = match &self.pki_dir {
            Some(folder) => folder.clone(),
            None => default_data_dir()?.join("pki"),
        };
        let path = |named: &Option<PathBuf>, name: &str| named.clone().unwrap_or_else(|| folder.join(name));
        let read = |path: PathBuf| {
            text_file::read_pem(&path).map_err(|error| {
                Failure::Failed(format!(
                    "cannot read {}: {error}; the store takes no kubeconfig, so run this on a server, specify a \
                     member's PKI directory with --pki-dir, or set --store-ca, --store-cert and --store-key",
                    path.display()
                ))
            })
        };
        let ca = read(path(&self.store.store_ca, "store-ca.crt"))?;
        let certificate = read(path(&self.store.store_cert, "store-client.crt"))?;
        let key = read(path(&self.store.store_key, "store-client.key"))?;
        Ok(ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(ca))
            .identity(Identity::from_pem(certificate, key)))
    }
}

/// The default data directory of `dev` or else of a server, if it has the store's certificates.
pub fn local_data_dir() -> Option<PathBuf> {
    let candidates = default_data_dir().ok().into_iter().chain([PathBuf::from(SERVER_DATA_DIR)]);
    { candidates }.find(|directory| directory.join("pki/store-client.key").exists())
}

impl StoreSession {
    /// A connection to another member, by the client URLs that it published.
    pub async fn at(&self, urls: &[String]) -> Result<Channel, Failure> {
        if urls.is_empty() {
            let reason = "that member has not published a client URL; check that it has started".to_owned();
            return Err(Failure::Unreachable(reason));
        }
        connect_first(urls, self.tls.as_ref()).await.map_err(|(failure, _)| failure)
    }
}

/// A connection to the first of these members that answers. Of several causes, a certificate's says the most.
async fn connect_first(urls: &[String], tls: Option<&ClientTlsConfig>) -> Result<Channel, (Failure, Cause)> {
    let (mut reasons, mut causes) = (Vec::new(), Vec::new());
    for url in urls {
        match connect(url, tls, ANSWER_MAX).await {
            Err((Failure::Unreachable(reason), cause)) => {
                reasons.push(reason);
                causes.push(cause);
            }
            answered => return answered,
        }
    }
    let rank = |cause: &Cause| (cause.defect().is_some(), *cause == Cause::Io(std::io::ErrorKind::BrokenPipe));
    Err((Failure::Unreachable(reasons.join("; ")), causes.into_iter().max_by_key(rank).unwrap_or_default()))
}

/// A connection to a member that answers. The system accepts connections also for a process that is stopped, so it is asked.
async fn connect(url: &str, tls: Option<&ClientTlsConfig>, within: Duration) -> Result<Channel, (Failure, Cause)> {
    let wrong = |error: &dyn std::fmt::Display| {
        (Failure::Usage(format!("--store-endpoints {url:?}: {error}; expected https://HOST:PORT")), Cause::Other)
    };
    let mut endpoint = Endpoint::from_shared(url.to_owned())
        .map_err(|error| wrong(&error))?
        .http2_keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_MAX);
    if url.starts_with("https:") {
        let tls = tls.ok_or_else(|| wrong(&"no TLS certificates are configured for the store"))?;
        endpoint = endpoint.tls_config(tls.clone()).map_err(|error| wrong(&error))?;
    }
    let silent = |why: String| Failure::Unreachable(format!("cannot connect to {url}: {why}"));
    let broken = |error: &(dyn std::error::Error + 'static)| {
        (silent(connection_error::root(error).to_string()), Cause::of(error))
    };
    let answered = async {
        let channel = endpoint.connect().await.map_err(|error| broken(&error))?;
        match MaintenanceClient::new(channel.clone()).status(StatusRequest {}).await {
            Err(status) if is_no_answer(&status) => Err(broken(&status)),
            // A refusal is an answer, too.
            _ => Ok(channel),
        }
    };
    match tokio::time::timeout(within, answered).await {
        Ok(connected) => connected,
        Err(_) => Err((silent(format!("no response within {} s", within.as_secs())), Cause::NoResponse)),
    }
}

/// Whether the member serves a read in time. Unless that is `serializable`, it then has a quorum and has caught up.
pub async fn serves_reads(channel: &Channel, serializable: bool) -> bool {
    let read = RangeRequest { key: "health".into(), count_only: true, serializable, ..Default::default() };
    matches!(tokio::time::timeout(QUORUM_TIMEOUT, KvClient::new(channel.clone()).range(read)).await, Ok(Ok(_)))
}

pub struct ReceivedStatus {
    pub status: ClusterStatus,
    /// By this machine's clock. Asking other servers afterwards can take long.
    pub at: DateTime<Utc>,
}

/// The store's state, through the API. A server that is cut off reports no quorum although the others may have one, so they are
/// asked, too.
pub async fn best_status(client: &Client) -> Result<ReceivedStatus, Failure> {
    let status = client.cluster_status().await?;
    let at = Utc::now();
    for _ in 1..client.each_server().len() {
        if status.quorum {
            break;
        }
        client.move_on(&client.server());
        if let Ok(other) = client.cluster_status().await
            && other.quorum
        {
            return Ok(ReceivedStatus { status: other, at: Utc::now() });
        }
    }
    Ok(ReceivedStatus { status, at })
}

/// Whether the connection broke.
fn is_no_answer(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled)
        && etcd::Error::of(status).is_none()
}

/// A store's refusal as a command's end.
pub fn refused(status: Status) -> Failure {
    match status.code() {
        Code::PermissionDenied | Code::Unauthenticated => Failure::Denied(status.message().to_owned()),
        Code::Unavailable if etcd::Error::of(&status).is_none() => {
            Failure::Unreachable(format!("the store is unavailable: {}", connection_error::root(&status)))
        }
        _ => Failure::Failed(status.message().to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn who_accepts_connections_and_says_nothing_is_passed_over() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", silent.local_addr().unwrap());
        let Err((Failure::Unreachable(reason), _)) = connect(&url, None, Duration::from_millis(300)).await else {
            panic!("nobody answered")
        };
        assert!(reason.contains(&url), "{reason}");
    }

    #[tokio::test]
    async fn a_member_without_a_url_is_told_as_such() {
        let channel = Endpoint::from_static("http://127.0.0.1:1").connect_lazy();
        let session = StoreSession { channel, tls: None };
        let Err(Failure::Unreachable(reason)) = session.at(&[]).await else { panic!("there is nobody to reach") };
        assert!(reason.contains("not published a client URL"), "{reason}");
    }
}

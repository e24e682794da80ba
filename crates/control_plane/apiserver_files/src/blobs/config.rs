//! The settings of a blob store, and what it needs from the process that runs it.

use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use object_store::ObjectStore;
use proto::raftsman_v1::{
    PeerFileFetchRequest, PeerLogCheckRequest, PeerLogCopyRequest, PeerLogCopyResponse, PeerLogFetchRequest,
    PeerLogListRequest, PeerLogListResponse, PeerReplicateRequest,
};

/// The default stores nothing.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// `None`: this server stores nothing, but reads from other servers.
    pub backend: Option<Backend>,
    /// The retention that an administrator has set. Without one, data stays until its space is needed.
    pub max_age: Option<Duration>,
    pub max_bytes: u64,
    /// Free space that a directory leaves on its file system.
    pub min_free_bytes: u64,
    /// This server's name.
    pub name: String,
    /// The URL at which other servers reach this one.
    pub url: String,
    /// Whether it is also the store member of this name.
    pub is_member: bool,
    /// `None`: this server has no credentials for other servers.
    pub peers: Option<Arc<dyn Peers>>,
}

/// Where a server stores blobs.
#[derive(Clone, Debug)]
pub enum Backend {
    Directory(PathBuf),
    Bucket(Arc<dyn Bucket>),
}

/// A prefix in an S3 bucket.
pub trait Bucket: Debug + Send + Sync {
    /// Equal on the servers that share it.
    fn id(&self) -> String;
    /// A client with the current credentials, whose requests fail after `stall` without progress. Blocking.
    fn open(&self, stall: Duration) -> std::io::Result<Arc<dyn ObjectStore>>;
    /// The cause of an error, without credentials.
    fn describe(&self, error: &object_store::Error) -> String;
}

/// A `StatusError` if the server has responded.
pub type PeerError = Box<dyn std::error::Error + Send + Sync>;

/// Calls `LogPeerService` and `FilePeerService` on other servers.
pub trait Peers: Debug + Send + Sync {
    fn list(&self, url: &str, request: PeerLogListRequest) -> BoxFuture<'_, Result<PeerLogListResponse, PeerError>>;
    /// The positions of the runs or objects that that server stores.
    fn check(&self, url: &str, request: PeerLogCheckRequest) -> BoxFuture<'_, Result<Vec<u32>, PeerError>>;
    /// `None`: that server does not store the run. Fails if the connection stalls, and has no other time limit.
    fn fetch(&self, url: &str, request: PeerLogFetchRequest) -> BoxFuture<'_, Result<Option<Vec<u8>>, PeerError>>;
    /// Makes that server fetch and store runs.
    fn copy(&self, url: &str, request: PeerLogCopyRequest) -> BoxFuture<'_, Result<PeerLogCopyResponse, PeerError>>;
    /// Empty if that server does not have the object.
    fn fetch_file(&self, url: &str, request: PeerFileFetchRequest) -> BoxFuture<'_, Result<Vec<u8>, PeerError>>;
    /// Whether that server now has the whole bundle.
    fn replicate(&self, url: &str, request: PeerReplicateRequest) -> BoxFuture<'_, Result<bool, PeerError>>;
}

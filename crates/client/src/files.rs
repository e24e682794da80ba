//! The calls of `FileService`. The crate `transfer` builds uploads and downloads from them.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use http::uri::PathAndQuery;
use parking_lot::Mutex;
use prost::Message;
use proto::raftsman_v1::{
    BeginBundleRequest, BundleIndex, BundleProgress, BundleRef, CheckJobsRequest, CheckJobsResponse, ChunkData,
    DeleteFilesRequest, DeleteFilesResponse, ListFilesRequest, ListFilesResponse, ListResultsRequest,
    ListResultsResponse, PutChunkRequest, PutChunkResponse, ReadChunkRequest, ReleaseResultsRequest,
    ReleaseResultsResponse, SkipCheckpointRequest, SkipCheckpointResponse,
};
use tokio::time::timeout;

use crate::client::Client;
use crate::error::Error;
use crate::servers::{Abandonment, Server};

/// Enough for eight chunks at once at 20 kB/s. The keep-alive detects a dead connection much sooner.
const CALL_TIMEOUT: Duration = Duration::from_secs(900);
/// Only the server in use is monitored. While a call to another one is pending, the servers are probed this often.
const PROBE_EVERY: Duration = Duration::from_secs(3);

/// Moves bundles over a connection of its own, so that Lease renewals never wait behind them. Clones share it.
///
/// Each call is one attempt. If the server is at fault, the next call goes to another one.
#[derive(Clone)]
pub struct Files {
    client: Client,
    /// Its keep-alive is patient, so it is dropped when the client abandons its server, also while it is idle.
    connection: Arc<Mutex<Option<(Server, Abandonment)>>>,
}

impl Client {
    /// A new connection for bundles, which is opened by its first call.
    pub fn files(&self) -> Files {
        Files { client: self.clone(), connection: Arc::default() }
    }

    /// One page of a Job's results.
    pub async fn list_results(&self, request: ListResultsRequest) -> Result<ListResultsResponse, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.FileService/ListResults"), request).await
    }

    /// Lets the servers evict results that the caller has received. It is idempotent, so it is tried on every server.
    pub async fn release_results(&self, request: ReleaseResultsRequest) -> Result<ReleaseResultsResponse, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.FileService/Release"), request).await
    }

    /// Makes the next attempt of a task start from an older checkpoint.
    pub async fn skip_checkpoint(&self, request: SkipCheckpointRequest) -> Result<SkipCheckpointResponse, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.FileService/SkipCheckpoint"), request).await
    }

    /// Which of the Jobs for which a node keeps files are gone.
    pub async fn check_jobs(&self, request: CheckJobsRequest) -> Result<CheckJobsResponse, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.FileService/CheckJobs"), request).await
    }

    /// One page of a namespace's uploads and results.
    pub async fn list_files(&self, request: ListFilesRequest) -> Result<ListFilesResponse, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.FileService/List"), request).await
    }

    /// Deletes an upload, or all results of a Job.
    pub async fn delete_files(&self, request: DeleteFilesRequest) -> Result<DeleteFilesResponse, Error> {
        self.call(PathAndQuery::from_static("/raftsman.v1.FileService/Delete"), request).await
    }
}

impl Files {
    pub async fn begin(&self, request: BeginBundleRequest) -> Result<BundleProgress, Error> {
        self.call("/raftsman.v1.FileService/Begin", request).await
    }

    pub async fn put(&self, request: PutChunkRequest) -> Result<PutChunkResponse, Error> {
        self.call("/raftsman.v1.FileService/Put", request).await
    }

    pub async fn seal(&self, bundle: BundleRef) -> Result<BundleProgress, Error> {
        self.call("/raftsman.v1.FileService/Seal", bundle).await
    }

    pub async fn index(&self, bundle: BundleRef) -> Result<BundleIndex, Error> {
        self.call("/raftsman.v1.FileService/GetIndex", bundle).await
    }

    pub async fn read(&self, request: ReadChunkRequest) -> Result<ChunkData, Error> {
        self.call("/raftsman.v1.FileService/Read", request).await
    }

    /// Sends later calls to the next server.
    pub fn fail_over(&self) -> Result<(), Error> {
        self.leave(&self.current()?)
    }

    async fn call<Q: Message, A: Message + Default>(&self, path: &'static str, request: Q) -> Result<A, Error> {
        let server = self.current()?;
        let mut call = pin!(self.client.call_on(&server, PathAndQuery::from_static(path), request));
        let response = loop {
            match timeout(PROBE_EVERY, &mut call).await {
                Ok(response) => break response,
                Err(_) if self.client.server().url == server.url => {}
                Err(_) => self.client.servers.failures.send_replace(()),
            }
        };
        if response.as_ref().is_err_and(is_server_failure) {
            self.leave(&server)?;
        }
        response
    }

    fn current(&self) -> Result<Server, Error> {
        let mut current = self.connection.lock();
        match &*current {
            Some((server, abandonment)) if !server.is_superseded() && !abandonment.has_happened() => Ok(server.clone()),
            _ => {
                let preferred = self.client.servers.for_files.lock().clone().filter(|server| !server.is_superseded());
                Ok(current.insert(self.connect(&preferred.unwrap_or_else(|| self.client.server()))?).0.clone())
            }
        }
    }

    /// Calls that fail together cause one failover.
    fn leave(&self, failed: &Server) -> Result<(), Error> {
        let mut current = self.connection.lock();
        if current.as_ref().is_some_and(|(server, _)| server.is(failed)) {
            let all = self.client.each_server();
            let next = all.iter().rposition(|server| server.url == failed.url).map_or(0, |at| (at + 1) % all.len());
            *current = Some(self.connect(&all[next])?);
            *self.client.servers.for_files.lock() = Some(all[next].clone());
        }
        Ok(())
    }

    fn connect(&self, server: &Server) -> Result<(Server, Abandonment), Error> {
        let mut own = server.for_upload(&self.client.servers.config(), usize::MAX)?;
        // `Server::is` compares this pointer. With a new one, a failure here does not move the client's other calls.
        own.url = Arc::from(&*server.url);
        own.call_timeout = CALL_TIMEOUT;
        Ok((own, server.abandonment()))
    }
}

fn is_server_failure(error: &Error) -> bool {
    error.is_unreachable() || matches!(error, Error::Api { status } if status.code >= 500)
}

/// Whether the same call may succeed later.
pub fn is_temporary(error: &Error) -> bool {
    is_server_failure(error) || matches!(error, Error::Api { status } if matches!(status.code, 408 | 429))
}

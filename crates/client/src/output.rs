//! Reading what a container printed, and the log archive.

use http::uri::PathAndQuery;
use prost::Message;
use proto::raftsman_v1::{
    ConfirmPodLogsRequest, ConfirmPodLogsResponse, ListLogRunsRequest, ListLogRunsResponse, LogRun, LogUpload,
    LogUploadResult, OutputChunk, OutputRequest, PeerLogCheckRequest, PeerLogCheckResponse, PeerLogCopyRequest,
    PeerLogCopyResponse, PeerLogFetchRequest, PeerLogListRequest, PeerLogListResponse, ReadLogRunRequest,
    UploadLogsRequest, UploadLogsResponse,
};

use crate::client::{Client, Stream};
use crate::error::Error;
use crate::servers::Server;

/// A container's output as it comes.
pub struct Output {
    stream: Stream<OutputChunk>,
}

impl Client {
    /// Opens the output of one container; the request says which, how much, and whether to follow.
    pub async fn read_output(&self, request: OutputRequest) -> Result<Output, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.OutputService/Read");
        Ok(Output { stream: self.stream(path, request).await? })
    }

    /// A page of the container runs of a Job, including those of deleted Pods.
    pub async fn list_log_runs(&self, request: ListLogRunsRequest) -> Result<ListLogRunsResponse, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.LogArchiveService/ListRuns"), request).await
    }

    /// Opens the log of a run, on its node or in the archive.
    pub async fn read_log_run(&self, run: LogRun, options: OutputRequest) -> Result<Output, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.LogArchiveService/ReadRun");
        Ok(Output { stream: self.stream(path, ReadLogRunRequest { run: Some(run), options: Some(options) }).await? })
    }

    /// Stores logs in the archive, and returns one result for each. It tries the next server while one accepts none of them,
    /// without moving the client's other calls there.
    pub async fn upload_logs(&self, uploads: Vec<LogUpload>) -> Result<Vec<LogUploadResult>, Error> {
        let request = UploadLogsRequest { uploads, checks: Vec::new() };
        let current = self.server();
        let mut outcome = self.upload_logs_to(&current, &request).await;
        for server in self.each_server() {
            if outcome.as_ref().is_ok_and(|results| results.iter().any(|result| !result.retry)) {
                break;
            }
            if !server.is(&current) {
                outcome = match (outcome, self.upload_logs_to(&server, &request).await) {
                    (Ok(earlier), Ok(latest)) => Ok(with_earlier_causes(latest, &earlier)),
                    (Err(earlier), Err(latest)) if earlier.is_absence() => Err(latest),
                    (earlier, latest) => latest.or(earlier),
                };
            }
        }
        outcome
    }

    /// All servers, in the order in which to try them.
    pub fn current_server_first(&self) -> Vec<Server> {
        let current = self.server();
        let mut servers = self.each_server();
        servers.sort_by_key(|server| !server.is(&current));
        servers
    }

    /// One result for each upload and each check, from this server only.
    pub async fn upload_logs_to(
        &self,
        server: &Server,
        request: &UploadLogsRequest,
    ) -> Result<Vec<LogUploadResult>, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.LogArchiveService/Upload");
        let server = server.for_upload(&self.servers.config(), request.encoded_len())?;
        let UploadLogsResponse { results } = self.call_on(&server, path, request.clone()).await?;
        let count = request.uploads.len() + request.checks.len();
        if results.len() == count {
            return Ok(results);
        }
        Err(Error::Config(format!("{} returned {} results for {count} logs", server.url, results.len())))
    }

    /// For servers: the runs that the client's server stores itself.
    pub async fn list_peer_logs(&self, request: PeerLogListRequest) -> Result<PeerLogListResponse, Error> {
        self.call_on(&self.server(), PathAndQuery::from_static("/raftsman.v1.LogPeerService/List"), request).await
    }

    /// For servers: which of these runs the client's server stores itself.
    pub async fn check_peer_logs(&self, request: PeerLogCheckRequest) -> Result<PeerLogCheckResponse, Error> {
        self.call_on(&self.server(), PathAndQuery::from_static("/raftsman.v1.LogPeerService/Check"), request).await
    }

    /// For servers: makes the client's server fetch and store these runs.
    pub async fn copy_peer_logs(&self, request: PeerLogCopyRequest) -> Result<PeerLogCopyResponse, Error> {
        let server = self.server().for_upload(&self.servers.config(), request.encoded_len())?;
        self.call_on(&server, PathAndQuery::from_static("/raftsman.v1.LogPeerService/Copy"), request).await
    }

    /// For the control plane: which of these Pods can be deleted without losing a log.
    pub async fn confirm_pod_logs(&self, request: ConfirmPodLogsRequest) -> Result<ConfirmPodLogsResponse, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.LogPeerService/ConfirmPods"), request).await
    }

    /// For servers: the stored object of a run, in chunks.
    pub async fn fetch_peer_log(&self, request: PeerLogFetchRequest) -> Result<Output, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.LogPeerService/Fetch");
        Ok(Output { stream: self.stream(path, request).await? })
    }
}

/// Keeps each server's reason for a refusal: that the last one stores no logs must not hide the full disk of the first.
fn with_earlier_causes(mut latest: Vec<LogUploadResult>, earlier: &[LogUploadResult]) -> Vec<LogUploadResult> {
    for (result, earlier) in latest.iter_mut().zip(earlier) {
        if result.retry && result.message != earlier.message {
            result.message = format!("{}; {}", earlier.message, result.message);
        }
    }
    latest
}

impl Output {
    /// The next chunk; None at the end of the log.
    pub async fn next(&mut self) -> Result<Option<OutputChunk>, Error> {
        self.stream.next().await
    }
}

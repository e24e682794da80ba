//! A server's calls of the log archives and file stores of the other servers.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

use apiserver::blobs::{PeerError, Peers};
use client::Client;
use futures::future::BoxFuture;
use proto::raftsman_v1::{
    PeerFileFetchRequest, PeerLogCheckRequest, PeerLogCopyRequest, PeerLogCopyResponse, PeerLogFetchRequest,
    PeerLogListRequest, PeerLogListResponse, PeerReplicateRequest,
};
use tokio::sync::watch;

use super::remote;

/// The other servers, called with this one's control-plane credentials.
pub struct Servers {
    /// `None`: plaintext.
    kubeconfig: Option<PathBuf>,
    /// By URL.
    peers: Mutex<HashMap<String, Peer>>,
}

#[derive(Clone)]
struct Peer {
    client: Client,
    /// Why the last attempt to connect has failed.
    absence: watch::Sender<String>,
}

impl std::fmt::Debug for Servers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Servers").field("kubeconfig", &self.kubeconfig).finish_non_exhaustive()
    }
}

impl Servers {
    pub fn new(kubeconfig: Option<PathBuf>) -> Servers {
        Servers { kubeconfig, peers: Mutex::default() }
    }

    fn peer(&self, url: &str) -> Result<Peer, PeerError> {
        let mut peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(peer) = peers.get(url) {
            return Ok(peer.clone());
        }
        let config =
            remote::config(self.kubeconfig.as_deref(), vec![url.to_owned()]).map_err(|error| error.to_string())?;
        // Without discovery, because another server cannot respond for this one.
        let client = Client::connect(&client::Config { server_cache: None, ..config })?;
        Ok(peers.entry(url.to_owned()).or_insert(Peer { client, absence: watch::Sender::default() }).clone())
    }

    /// Fails with the first call that cannot connect. The channel would give each waiting call an attempt of its own, one after
    /// the other, so that the tenth would wait for ten timeouts. Every call here is safe to repeat.
    fn call<'a, T, F>(
        &self,
        url: &str,
        call: impl FnOnce(Client) -> F + Send + 'a,
    ) -> BoxFuture<'a, Result<T, PeerError>>
    where
        T: Send,
        F: Future<Output = Result<T, client::Error>> + Send,
    {
        let peer = self.peer(url);
        Box::pin(async move {
            let Peer { client, absence } = peer?;
            let mut failures = absence.subscribe();
            let outcome = tokio::select! {
                biased;
                outcome = call(client) => outcome,
                Ok(()) = failures.changed() => return Err(absence.borrow().as_str().into()),
            };
            if let Some(error) = outcome.as_ref().err().filter(|error| error.is_absence()) {
                absence.send_replace(error.to_string());
            }
            outcome.map_err(peer_error)
        })
    }
}

/// Keeps the Status of a server that has responded.
fn peer_error(error: client::Error) -> PeerError {
    match error {
        client::Error::Api { status } => api::status::StatusError::from_status(*status).into(),
        error => error.into(),
    }
}

impl Peers for Servers {
    fn copy(&self, url: &str, request: PeerLogCopyRequest) -> BoxFuture<'_, Result<PeerLogCopyResponse, PeerError>> {
        self.call(url, |client| async move { client.copy_peer_logs(request).await })
    }

    fn list(&self, url: &str, request: PeerLogListRequest) -> BoxFuture<'_, Result<PeerLogListResponse, PeerError>> {
        self.call(url, |client| async move { client.list_peer_logs(request).await })
    }

    fn check(&self, url: &str, request: PeerLogCheckRequest) -> BoxFuture<'_, Result<Vec<u32>, PeerError>> {
        self.call(url, |client| async move { Ok(client.check_peer_logs(request).await?.stored) })
    }

    fn fetch(&self, url: &str, request: PeerLogFetchRequest) -> BoxFuture<'_, Result<Option<Vec<u8>>, PeerError>> {
        self.call(url, |client| async move {
            let mut chunks = match client.fetch_peer_log(request).await {
                Err(error) if error.is_not_found() => return Ok(None),
                opened => opened?,
            };
            let mut object = Vec::new();
            while let Some(chunk) = chunks.next().await? {
                object.extend(chunk.data);
            }
            Ok(Some(object))
        })
    }

    fn fetch_file(&self, url: &str, request: PeerFileFetchRequest) -> BoxFuture<'_, Result<Vec<u8>, PeerError>> {
        self.call(url, |client| async move { Ok(client.fetch_peer_file(request).await?.data) })
    }

    fn replicate(&self, url: &str, request: PeerReplicateRequest) -> BoxFuture<'_, Result<bool, PeerError>> {
        self.call(url, |client| async move { Ok(client.replicate_bundle(request).await?.sealed) })
    }
}

//! A store in memory that serves the part of etcd's gRPC API which the API server needs.

mod keyspace;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Ready, ready};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::watch_request::RequestUnion;
use tokio::sync::watch;
use tonic::server::{Grpc, StreamingService};
use tonic::{Request, Response, Status, Streaming};
use transport::Line;

pub use self::keyspace::{Commit, Keyspace};
use crate::host;

const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

/// Clones are the same store.
#[derive(Clone, Default)]
pub struct Store {
    keyspace: Arc<Mutex<Keyspace>>,
    revision: watch::Sender<i64>,
}

impl Store {
    pub fn start() -> Store {
        let store = Store::default();
        let expiring = store.clone();
        threads::spawn(async move {
            loop {
                tokio::time::sleep(EXPIRY_INTERVAL).await;
                expiring.change(|keyspace| keyspace.expire_leases(host::elapsed()));
            }
        });
        store
    }

    /// Writes a key behind the API server's back.
    pub fn put(&self, key: &'static str, value: &'static str) {
        let put = pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() };
        let success = vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }];
        self.change(|keyspace| keyspace.txn(&pb::TxnRequest { success, ..Default::default() }, host::elapsed()));
    }

    pub fn keyspace(&self) -> MutexGuard<'_, Keyspace> {
        self.keyspace.lock()
    }

    pub fn line(&self) -> Line {
        let store = self.clone();
        Line::Here(Arc::new(move |request| {
            let call = Call { store: store.clone(), path: request.uri().path().to_owned() };
            Some(Box::pin(async move { Grpc::new(proto::BytesCodec).streaming(call, request).await }))
        }))
    }

    fn change<T>(&self, change: impl FnOnce(&mut Keyspace) -> T) -> T {
        let mut keyspace = self.keyspace();
        let result = change(&mut keyspace);
        self.revision.send_if_modified(|known| std::mem::replace(known, keyspace.revision()) != *known);
        result
    }
}

fn decode<M: Message + Default>(request: Bytes) -> M {
    M::decode(request).expect("the API server sends valid messages")
}

fn respond(keyspace: &mut Keyspace, path: &str, request: Bytes) -> Result<Bytes, Status> {
    let now = host::elapsed();
    let header = keyspace.header();
    let response = match path {
        "/etcdserverpb.KV/Range" => keyspace.range(&decode(request)).encode_to_vec(),
        "/etcdserverpb.KV/Txn" => keyspace.txn(&decode(request), now).encode_to_vec(),
        "/etcdserverpb.KV/Compact" => pb::CompactionResponse { header }.encode_to_vec(),
        "/etcdserverpb.Lease/LeaseGrant" => {
            let pb::LeaseGrantRequest { ttl, .. } = decode(request);
            pb::LeaseGrantResponse { header, id: keyspace.grant(ttl, now), ttl, error: String::new() }.encode_to_vec()
        }
        "/etcdserverpb.Lease/LeaseKeepAlive" => {
            let pb::LeaseKeepAliveRequest { id } = decode(request);
            pb::LeaseKeepAliveResponse { header, id, ttl: keyspace.keep_alive(id, now) }.encode_to_vec()
        }
        "/etcdserverpb.Lease/LeaseTimeToLive" => {
            let pb::LeaseTimeToLiveRequest { id, .. } = decode(request);
            let keys = keyspace.leased_keys(id);
            pb::LeaseTimeToLiveResponse { header, id, keys, ..Default::default() }.encode_to_vec()
        }
        "/etcdserverpb.Lease/LeaseRevoke" => {
            let pb::LeaseRevokeRequest { id } = decode(request);
            keyspace.revoke(id, now);
            pb::LeaseRevokeResponse { header: keyspace.header() }.encode_to_vec()
        }
        // The API server works with an etcd that denies it the other calls.
        _ => return Err(Status::permission_denied(format!("the store in memory does not serve {path}"))),
    };
    Ok(response.into())
}

/// One call. A unary one is a stream of one request and one response.
struct Call {
    store: Store,
    path: String,
}

impl StreamingService<Bytes> for Call {
    type Response = Bytes;
    type ResponseStream = BoxStream<'static, Result<Bytes, Status>>;
    type Future = Ready<Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: Request<Streaming<Bytes>>) -> Self::Future {
        let store = self.store.clone();
        let path = self.path.clone();
        let requests = request.into_inner();
        let responses = if path == "/etcdserverpb.Watch/Watch" {
            let watcher = Watcher { changes: store.revision.subscribe(), store, requests, range: None, sent: 0 };
            futures::stream::unfold(watcher, Watcher::next).map(|response| Ok(response.encode_to_vec().into())).boxed()
        } else {
            requests.and_then(move |request| ready(store.change(|keyspace| respond(keyspace, &path, request)))).boxed()
        };
        ready(Ok(Response::new(responses)))
    }
}

/// A stream with one watch.
struct Watcher {
    store: Store,
    changes: watch::Receiver<i64>,
    requests: Streaming<Bytes>,
    range: Option<pb::WatchCreateRequest>,
    /// The revision up to which it has sent events.
    sent: i64,
}

impl Watcher {
    async fn next(mut self) -> Option<(pb::WatchResponse, Watcher)> {
        let mut is_progress_due = false;
        loop {
            let response = self.unsent();
            if is_progress_due || !response.events.is_empty() {
                return Some((response, self));
            }
            let request = tokio::select! {
                biased;
                _ = self.changes.changed() => continue,
                request = self.requests.message() => decode::<pb::WatchRequest>(request.ok()??),
            };
            match request.request_union? {
                RequestUnion::CreateRequest(create) => {
                    self.sent = create.start_revision - 1;
                    self.range = Some(create);
                    return Some((pb::WatchResponse { created: true, ..response }, self));
                }
                RequestUnion::ProgressRequest(_) => is_progress_due = true,
                RequestUnion::CancelRequest(_) => return None,
            }
        }
    }

    fn unsent(&mut self) -> pb::WatchResponse {
        let keyspace = self.store.keyspace();
        let mut response = pb::WatchResponse { header: keyspace.header(), ..Default::default() };
        if let Some(range) = &self.range {
            let is_watched = |key: &Bytes| keyspace::contains(&range.key, &range.range_end, key);
            let events = keyspace.commits_after(self.sent).iter().flat_map(|commit| &commit.events);
            response.events = events.filter(|event| event.kv.iter().any(|kv| is_watched(&kv.key))).cloned().collect();
            self.sent = keyspace.revision();
        }
        response
    }
}

//! Real stores in this process, and etcd clients for them: one alone here, several in `group`.

pub mod certificates;
pub mod group;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::lease_client::LeaseClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::watch_client::WatchClient;
use proto::etcdserverpb::{
    DeleteRangeRequest, HashKvRequest, PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp, TxnRequest,
    WatchCreateRequest, WatchRequest, WatchResponse, request_op, watch_request::RequestUnion,
};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;

/// How long anything may take on a machine that is busy with other tests.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// What `attempt` gives once it succeeds.
pub async fn eventually<T, E: std::fmt::Debug>(mut attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
    let begun = Instant::now();
    loop {
        match attempt().await {
            Ok(done) => return done,
            Err(seen) if begun.elapsed() > PATIENCE => panic!("not within {PATIENCE:?}: {seen:?}"),
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
}

/// A store that was started.
pub struct Process {
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<(), store::Error>>,
    data_dir: PathBuf,
}

impl Process {
    /// Starts a store with that client port. The receiver is told when it serves.
    pub fn start(config: store::Config, client: TcpListener) -> (Self, oneshot::Receiver<store::Ready>) {
        let (said, ready) = oneshot::channel();
        let (stop, stopped) = oneshot::channel::<()>();
        let data_dir = config.data_dir.clone();
        let config = store::Config { ready: Some(said), ..config };
        let task = tokio::spawn(store::run(config, client, async {
            let _gone = stopped.await.is_err();
        }));
        (Self { stop, task, data_dir }, ready)
    }

    /// Stops it as SIGTERM does.
    pub async fn stop(self) -> Result<(), store::Error> {
        let _ended = self.stop.send(()).is_err();
        exited(self.task, &self.data_dir).await
    }

    /// Waits until it ends by itself.
    pub async fn end(self) -> Result<(), store::Error> {
        exited(self.task, &self.data_dir).await
    }
}

/// Also waits for the store's databases to close. Its detached tasks hold them for a moment after `store::run` returns,
/// and here no process exit ends those.
async fn exited(task: JoinHandle<Result<(), store::Error>>, data_dir: &Path) -> Result<(), store::Error> {
    let outcome = tokio::time::timeout(PATIENCE, task).await.expect("an end in time").expect("no panic");
    // In that case, the locks are those of another store.
    if !matches!(outcome, Err(store::Error::InUse { .. })) {
        eventually(async || held_lock(data_dir).map_or(Ok(()), Err)).await;
    }
    outcome
}

/// A RocksDB lock file under `data_dir` that this process has open.
fn held_lock(data_dir: &Path) -> Option<PathBuf> {
    let data_dir = data_dir.canonicalize().ok()?;
    let descriptors = std::fs::read_dir("/proc/self/fd").expect("the open files").flatten();
    let mut paths = descriptors.filter_map(|descriptor| std::fs::read_link(descriptor.path()).ok());
    paths.find(|path| path.starts_with(&data_dir) && path.ends_with("LOCK"))
}

/// A store that serves; `stop` ends it.
pub struct Running {
    pub channel: Channel,
    pub address: SocketAddr,
    process: Process,
}

/// Starts a store named `a` on `dir`.
pub async fn start(dir: &Path) -> Running {
    try_start(dir, "a").await.expect("the store starts")
}

/// Starts a store named `a` with so many entries between two snapshots.
pub async fn start_with(dir: &Path, snapshot_entries: u64) -> Running {
    let config = store::Config { name: "a".into(), data_dir: dir.into(), snapshot_entries, ..Default::default() };
    run(config).await.expect("the store starts")
}

/// Starts a store, or answers why it does not.
pub async fn try_start(dir: &Path, name: &str) -> Result<Running, store::Error> {
    run(store::Config { name: name.into(), data_dir: dir.into(), ..Default::default() }).await
}

/// Starts a store, or answers why it does not.
pub async fn run(config: store::Config) -> Result<Running, store::Error> {
    let client = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let (process, ready) = Process::start(config, client);
    let Ok(store::Ready { address, .. }) = ready.await else {
        return Err(process.end().await.expect_err("it ended before it was ready"));
    };
    let channel = Channel::from_shared(format!("http://{address}")).expect("a URL");
    Ok(Running { channel: channel.connect().await.expect("a connection"), address, process })
}

impl Running {
    pub fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX)
    }

    pub fn lease(&self) -> LeaseClient<Channel> {
        LeaseClient::new(self.channel.clone())
    }

    pub fn maintenance(&self) -> MaintenanceClient<Channel> {
        MaintenanceClient::new(self.channel.clone())
    }

    /// Hash of all that can be read.
    pub async fn hash(&self) -> u32 {
        self.maintenance().hash_kv(HashKvRequest { revision: 0 }).await.expect("a hash").into_inner().hash
    }

    pub async fn put(&self, key: &str, value: &str) -> PutResponse {
        let put = PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..Default::default() };
        self.kv().put(put).await.expect("a put").into_inner()
    }

    pub async fn get(&self, key: &str) -> RangeResponse {
        let range = RangeRequest { key: key.to_owned().into(), ..Default::default() };
        self.kv().range(range).await.expect("a range").into_inner()
    }

    pub async fn delete(&self, key: &str) -> i64 {
        let delete = DeleteRangeRequest { key: key.to_owned().into(), ..Default::default() };
        self.kv().delete_range(delete).await.expect("a deletion").into_inner().deleted
    }

    pub async fn watch(&self) -> Watch {
        let (requests, stream) = mpsc::channel(8);
        let mut client = WatchClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        let responses = client.watch(ReceiverStream::new(stream)).await.expect("a stream").into_inner();
        Watch { requests, responses }
    }

    pub async fn stop(self) -> Result<(), store::Error> {
        drop(self.channel);
        self.process.stop().await
    }
}

/// A watch stream.
pub struct Watch {
    requests: mpsc::Sender<WatchRequest>,
    responses: Streaming<WatchResponse>,
}

impl Watch {
    pub async fn create(&mut self, create: WatchCreateRequest) -> WatchResponse {
        self.send(RequestUnion::CreateRequest(create)).await;
        self.next().await
    }

    pub async fn send(&mut self, request: RequestUnion) {
        self.requests.send(WatchRequest { request_union: Some(request) }).await.expect("the stream is open");
    }

    pub fn responses(&mut self) -> &mut Streaming<WatchResponse> {
        &mut self.responses
    }

    pub async fn next(&mut self) -> WatchResponse {
        let next = tokio::time::timeout(PATIENCE, self.responses.message());
        next.await.expect("an answer in time").expect("no error").expect("the stream goes on")
    }
}

/// All keys that begin with `prefix`, from revision `from` on.
pub fn prefix_watch(prefix: &str, from: i64) -> WatchCreateRequest {
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().expect("a prefix") += 1;
    WatchCreateRequest {
        key: prefix.to_owned().into(),
        range_end: end.into(),
        start_revision: from,
        prev_kv: true,
        ..Default::default()
    }
}

/// A transaction of puts.
pub fn puts(pairs: &[(&str, &str)]) -> TxnRequest {
    let op = |(key, value): &(&str, &str)| RequestOp {
        request: Some(request_op::Request::RequestPut(PutRequest {
            key: key.to_string().into(),
            value: value.to_string().into(),
            ..Default::default()
        })),
    };
    TxnRequest { success: pairs.iter().map(op).collect(), ..Default::default() }
}

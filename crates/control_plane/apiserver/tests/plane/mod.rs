//! A real store and a real API server on ports of their own, in this process, in plaintext on loopback.

use std::time::Duration;

use proto::core_v1::{Container, Namespace, Pod, PodSpec};
use proto::meta_v1::ObjectMeta;
use proto::raftsman_v1 as pb;
use sha2::{Digest, Sha256};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tonic::transport::{Channel, Endpoint};

/// What a test holds; the servers end with it.
pub struct Plane {
    pub channel: Channel,
    pub address: std::net::SocketAddr,
    /// The store's URL.
    pub store: String,
    stops: Vec<Stop>,
    data: tempfile::TempDir,
}

/// How a server is told to stop, and when it has.
type Stop = (oneshot::Sender<()>, tokio::task::JoinHandle<()>);

impl Drop for Plane {
    /// Waits for the end, API servers before the store: RocksDB minds a process that exits under it.
    fn drop(&mut self) {
        let stops: Vec<Stop> = self.stops.drain(..).rev().collect();
        threads::in_place(|| {
            tokio::runtime::Handle::current().block_on(async {
                for (stop, ended) in stops {
                    stop.send(()).ok();
                    tokio::time::timeout(Duration::from_secs(10), ended).await.ok();
                }
            });
        });
    }
}

/// Starts both and waits until they are ready. `RAFTSMAN_TEST_ETCD=http://...` uses that store instead of ours.
pub async fn start() -> Plane {
    let data = tempfile::tempdir().expect("a directory");
    let mut stops = Vec::new();
    let endpoint = match std::env::var("RAFTSMAN_TEST_ETCD") {
        Ok(endpoint) => endpoint,
        Err(_) => {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let (ready, is_ready) = oneshot::channel();
            let config = store::Config {
                name: "a".into(),
                data_dir: data.path().join("store"),
                ready: Some(ready),
                ..store::Config::default()
            };
            stops.push(spawn(|stop| store::run(config, listener, stop)));
            let ready =
                tokio::time::timeout(Duration::from_secs(30), is_ready).await.expect("in time").expect("the store");
            format!("http://{}", ready.address)
        }
    };
    let address = serve(&endpoint, &mut stops, None).await;
    let channel = Endpoint::from_shared(format!("http://{address}")).expect("a URL").connect().await;
    Plane { channel: channel.expect("connected"), address, store: endpoint, stops, data }
}

impl Plane {
    /// Starts another API server on the same store, which knows nothing of what the first has seen.
    pub async fn another(&mut self) -> std::net::SocketAddr {
        serve(&self.store.clone(), &mut self.stops, None).await
    }

    /// As [`Plane::another`], with these settings.
    pub async fn another_with(&mut self, config: apiserver::Config) -> std::net::SocketAddr {
        serve_with(&self.store.clone(), &mut self.stops, config).await
    }

    /// Starts another API server on the same store that asks for credentials: a bearer token each for these users and groups.
    /// Token and user have the same name.
    pub async fn guarded(&mut self, users: &[(&str, &str)]) -> std::net::SocketAddr {
        let entry = |(user, group): &(&str, &str)| {
            let hash: String = Sha256::digest(user).iter().map(|byte| format!("{byte:02x}")).collect();
            serde_json::json!({"sha256": hash, "user": user, "groups": [group]})
        };
        let tokens = serde_json::json!({"tokens": users.iter().map(entry).collect::<Vec<_>>()});
        std::fs::write(self.tokens(), tokens.to_string()).expect("written");
        let tokens = self.tokens();
        serve(&self.store.clone(), &mut self.stops, Some(tokens)).await
    }

    /// Stops the store under the API servers. `false`: it is not ours.
    pub async fn stop_store(&mut self) -> bool {
        if std::env::var_os("RAFTSMAN_TEST_ETCD").is_some() {
            return false;
        }
        let (stop, ended) = self.stops.remove(0);
        stop.send(()).ok();
        ended.await.expect("the store ends");
        true
    }

    pub fn store_channel(&self) -> Channel {
        Endpoint::from_shared(self.store.clone()).expect("a URL").connect_lazy()
    }

    /// The tokens of [`Plane::guarded`].
    pub fn tokens(&self) -> std::path::PathBuf {
        self.data.path().join("tokens.json")
    }
}

async fn serve(store: &str, stops: &mut Vec<Stop>, tokens: Option<std::path::PathBuf>) -> std::net::SocketAddr {
    serve_with(store, stops, apiserver::Config { tokens, ..apiserver::Config::default() }).await
}

async fn serve_with(store: &str, stops: &mut Vec<Stop>, config: apiserver::Config) -> std::net::SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let (ready, is_ready) = oneshot::channel();
    let config = apiserver::Config {
        store: apiserver::StoreEndpoint { endpoints: vec![store.to_string()], ..Default::default() },
        insecure_admin: config.tokens.is_none(),
        version: "v1.36.0+raftsman.test".into(),
        ready: Some(ready),
        ..config
    };
    stops.push(spawn(|stop| apiserver::run(config, listener, stop)));
    let ready =
        tokio::time::timeout(Duration::from_secs(30), is_ready).await.expect("in time").expect("the API server");
    ready.address
}

fn spawn<F, E>(run: impl FnOnce(std::pin::Pin<Box<dyn Future<Output = ()> + Send>>) -> F) -> Stop
where
    F: Future<Output = Result<(), E>> + Send + 'static,
    E: std::fmt::Display + Send,
{
    let (stop, stopped) = oneshot::channel::<()>();
    let running = run(Box::pin(async move {
        stopped.await.ok();
    }));
    let ended = tokio::spawn(async move {
        if let Err(error) = running.await {
            panic!("a server ended: {error}");
        }
    });
    (stop, ended)
}

pub fn meta(namespace: &str, name: &str) -> ObjectMeta {
    ObjectMeta { namespace: namespace.into(), name: name.into(), ..ObjectMeta::default() }
}

/// A Pod with one container.
pub fn pod(namespace: &str, name: &str) -> Pod {
    let container = Container { name: "c".into(), image: "i".into(), ..Container::default() };
    let spec = PodSpec { containers: vec![container], ..PodSpec::default() };
    Pod { metadata: Some(meta(namespace, name)), spec: Some(spec), ..Pod::default() }
}

/// A fresh namespace, so that tests may share a store.
pub async fn namespace(plane: &Plane, prefix: &str) -> String {
    let mut client = pb::namespace_service_client::NamespaceServiceClient::new(plane.channel.clone());
    let metadata = ObjectMeta { generate_name: format!("{prefix}-"), ..ObjectMeta::default() };
    let namespace = Namespace { metadata: Some(metadata), ..Namespace::default() };
    let request = pb::NamespaceCreateRequest { namespace: Some(namespace), ..Default::default() };
    let made = client.create(request).await.expect("made").into_inner();
    made.metadata.expect("metadata").name
}

pub fn create(object: pb::object::Object) -> pb::Write {
    pb::Write { op: Some(pb::write::Op::Create(pb::Object { object: Some(object) })) }
}

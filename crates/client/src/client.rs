//! The typed client: one method a verb, for every kind alike.
//!
//! The generic methods only encode and decode. The rest works on bytes and returns boxed futures, because the body of an
//! `async fn` is compiled again in every crate that awaits it.

use std::marker::PhantomData;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::time::Instant;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::uri::PathAndQuery;
use prost::{DecodeError, Message};

use proto::RootList;
use proto::meta_v1::DeleteOptions;
use proto::raftsman_v1::{ApiServer, DeleteRequest, GetRequest, ListRequest, ServersRequest, ServersResponse};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataMap;

use proto::BytesCodec;

use crate::certificate::ClientCertificate;
use crate::config::Config;
use crate::error::Error;
use crate::foreign::GrpcOnly;
use crate::handoff::Handoff;
pub use crate::list::{ListOptions, Page};
use crate::resource::Resource;
use crate::servers::{Abandonment, Server, Servers};
use crate::warnings::warnings;
use crate::{commit, discovery, failover, foreign, reload, wire};

/// A list of 10,000 Pods is one message; the server bounds what it sends.
const MESSAGE_BYTES_MAX: usize = 256 << 20;
/// How long the first successful call waits for the list of servers.
const DISCOVERY_WAIT: Duration = Duration::from_secs(1);
/// How long a call is repeated while no server has a quorum. A restart of a server fits in.
const QUORUM_WAIT: Duration = Duration::from_secs(10);
const QUORUM_PAUSE: Duration = Duration::from_millis(500);

/// A handle to the API; clones share its connections.
///
/// A read is tried on each server before it fails, and so is a write that could not be sent, or was refused for lack of a quorum.
/// No other write is repeated. If its answer is lost, nobody knows whether it was stored, and the caller must look again. That
/// is why every write of a controller carries a precondition.
#[derive(Clone)]
pub struct Client {
    pub(crate) servers: Arc<Servers>,
    /// Set when discovery has started. `None`: the client keeps to the configured servers.
    discovery: Option<Arc<OnceLock<()>>>,
    warning_handler: fn(&str),
    pub(crate) handoff: Option<Handoff>,
    renews_lease: bool,
}

impl Client {
    /// Makes the handle. Connections are made when they are needed, so this fails on a bad configuration alone.
    /// Must be called within a tokio runtime.
    pub fn connect(config: &Config) -> Result<Client, Error> {
        let servers = Arc::new(Servers::new(config)?);
        if let Some(source) = &config.source {
            tokio::spawn(reload::run(Arc::downgrade(&servers), source.clone()));
        }
        tokio::spawn(failover::run(Arc::downgrade(&servers), servers.failures.subscribe()));
        let discovery = config.server_cache.is_some().then(Arc::default);
        Ok(Client { servers, discovery, warning_handler: |_| {}, handoff: None, renews_lease: false })
    }

    /// Its informers reuse the objects that are offered to `handoff`. Those must come from the server that it calls.
    #[must_use]
    pub fn with_handoff(self, handoff: Handoff) -> Client {
        Client { handoff: Some(handoff), ..self }
    }

    /// Marks its calls as those of a node's Lease renewal, which have their own priority level.
    #[must_use]
    pub fn for_lease_renewals(self) -> Client {
        Client { renews_lease: true, ..self }
    }

    /// Passes the server's warnings about single writes to `handler`, except those that a method returns.
    #[must_use]
    pub fn with_warning_handler(self, handler: fn(&str)) -> Client {
        Client { warning_handler: handler, ..self }
    }

    /// The CA certificates that the client trusts now, in PEM.
    pub fn authority(&self) -> Vec<u8> {
        self.servers.config().ca.unwrap_or_default()
    }

    /// Whether it now uses the identity and the CA certificates of `config`.
    pub fn has_credentials_of(&self, config: &Config) -> bool {
        let own = self.servers.config();
        own.identity == config.identity && own.ca == config.ca
    }

    /// The cluster's API servers, according to one of them.
    pub async fn servers(&self) -> Result<Vec<ApiServer>, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.ClusterService/Servers");
        self.read(path, ServersRequest {}).await.map(|response: ServersResponse| response.servers)
    }

    /// Signals when [`Client::each_server`] may have changed.
    pub fn server_changes(&self) -> watch::Receiver<()> {
        self.servers.changes()
    }

    /// Starts discovery once a server has answered. The first caller waits for it, because a command may exit next.
    async fn discover(&self) {
        self.servers.has_responded.store(true, Ordering::Relaxed);
        if self.discovery.as_ref().is_some_and(|started| started.set(()).is_ok()) {
            let answered = CancellationToken::new();
            tokio::spawn(discovery::run(Arc::downgrade(&self.servers), answered.clone()));
            tokio::time::timeout(DISCOVERY_WAIT, answered.cancelled()).await.ok();
        }
    }

    /// The cluster's time, as of the last response.
    pub fn now(&self) -> Instant {
        self.servers.clock.now()
    }

    /// Each server by itself, for streams that must reach all of them.
    pub fn each_server(&self) -> Vec<Server> {
        self.servers.all()
    }

    /// The server that calls go to now.
    pub fn server(&self) -> Server {
        self.servers.current()
    }

    /// `failed` does not serve, or not in time: calls go to another one from now on. If a probe confirms the failure, its
    /// streams end, too.
    pub fn move_on(&self, failed: &Server) {
        self.servers.move_on(failed);
    }

    pub async fn get<K: Resource>(&self, namespace: &str, name: &str) -> Result<K, Error> {
        let request =
            GetRequest { namespace: namespace.to_owned(), name: name.to_owned(), resource_version: String::new() };
        self.read(K::path("Get"), request).await
    }

    /// All objects that match, at least as new as anything acknowledged before the call.
    pub async fn list<K: Resource>(&self, options: ListOptions) -> Result<Page<K>, Error> {
        let ListOptions { namespace, label_selector, field_selector } = options;
        let request = ListRequest { namespace, label_selector, field_selector, ..Default::default() };
        let list: K::List = self.read(K::path("List"), request).await?;
        let metadata = list.metadata().cloned().unwrap_or_default();
        Ok(Page { metadata, items: list.into_items() })
    }

    pub async fn create<K: Resource>(&self, object: K) -> Result<K, Error> {
        self.write(K::path("Create"), wire::WriteRequest { object: Some(object) }).await
    }

    /// Replaces the object. Its `metadata.resourceVersion`, where given, is the precondition.
    pub async fn update<K: Resource>(&self, object: K) -> Result<K, Error> {
        self.write(K::path("Update"), wire::WriteRequest { object: Some(object) }).await
    }

    /// Replaces the object's status alone.
    pub async fn update_status<K: Resource>(&self, object: K) -> Result<K, Error> {
        self.write(K::path("UpdateStatus"), wire::WriteRequest { object: Some(object) }).await
    }

    /// Deletes; the object is answered where it still exists (a grace period, finalizers), None where it is gone.
    pub async fn delete<K: Resource>(
        &self,
        namespace: &str,
        name: &str,
        options: DeleteOptions,
    ) -> Result<Option<K>, Error> {
        let request = DeleteRequest { namespace: namespace.to_owned(), name: name.to_owned(), options: Some(options) };
        let answer: wire::DeleteResponse<K> = self.write(K::path("Delete"), request).await?;
        Ok(answer.object)
    }

    /// A call that changes nothing: tried on every server.
    pub(crate) async fn read<Q: Message, A: Message + Default>(
        &self,
        path: PathAndQuery,
        request: Q,
    ) -> Result<A, Error> {
        let mut response = A::default();
        self.call_while(path, encode(request), &mut response, Error::is_servers_fault).await?;
        Ok(response)
    }

    /// A call that is sent once. If a server has certainly not processed it, the next server is tried.
    pub(crate) async fn call<Q: Message, A: Message + Default>(
        &self,
        path: PathAndQuery,
        request: Q,
    ) -> Result<A, Error> {
        let mut response = A::default();
        self.call_while(path, encode(request), &mut response, Error::is_unprocessed).await?;
        Ok(response)
    }

    /// Like [`Client::call`], and reports the response's warnings.
    pub(crate) async fn write<Q: Message, A: Message + Default>(
        &self,
        path: PathAndQuery,
        request: Q,
    ) -> Result<A, Error> {
        let mut response = A::default();
        let metadata = self.call_while(path, encode(request), &mut response, Error::is_unprocessed).await?;
        warnings(&metadata).iter().for_each(|warning| (self.warning_handler)(warning));
        Ok(response)
    }

    /// Tries the servers in turn while `again` accepts the failure: each once, or for a while if they lack a quorum.
    pub(crate) fn call_while<'a>(
        &'a self,
        path: PathAndQuery,
        request: Bytes,
        response: &'a mut dyn Response,
        again: fn(&Error) -> bool,
    ) -> BoxFuture<'a, Result<MetadataMap, Error>> {
        Box::pin(async move {
            let (mut earlier, deadline) = (Vec::new(), tokio::time::Instant::now() + QUORUM_WAIT);
            loop {
                let server = self.servers.current();
                // A write may still be connecting, and that failure would prove it safe to repeat. The caller of a Commit
                // copes with an unknown outcome.
                let may_abandon = server.responses() > 0 || path == commit::PATH || again(&Error::timeout(&server.url));
                let error = match self.exchange(&server, path.clone(), request.clone(), response, may_abandon).await {
                    Err(error) if again(&error) => error,
                    result => {
                        if !earlier.is_empty() {
                            self.servers.save();
                        }
                        return result;
                    }
                };
                self.leave(&server, &error).await;
                if earlier.len() + 1 < self.servers.count() {
                    earlier.push(error);
                    continue;
                }
                let lacks_quorum = earlier.iter().chain([&error]).any(Error::is_no_quorum);
                if !lacks_quorum || tokio::time::Instant::now() >= deadline {
                    return Err(error.after(earlier));
                }
                earlier.clear();
                tokio::time::sleep(QUORUM_PAUSE).await;
            }
        })
    }

    /// Runs `attempt`, which changes nothing, on the first server that responds and has a quorum, starting with the one in use.
    pub(crate) async fn on_reachable<T, F: Future<Output = Result<T, Error>>>(
        &self,
        attempt: impl Fn(Server) -> F,
    ) -> Result<T, Error> {
        let mut earlier = Vec::new();
        loop {
            let server = self.servers.current();
            let error = match attempt(server.clone()).await {
                Err(error) if error.is_unreachable() || error.is_no_quorum() => error,
                result => return result,
            };
            self.leave(&server, &error).await;
            if earlier.len() + 1 >= self.servers.count() {
                return Err(error.after(earlier));
            }
            earlier.push(error);
        }
    }

    /// Moves on from a server. A new client may know no other, so it first asks one that still responds for the last that it knew.
    async fn leave(&self, server: &Server, error: &Error) {
        if !error.is_unreachable() && self.discovery.as_ref().is_some_and(|started| started.get().is_none()) {
            tokio::time::timeout(DISCOVERY_WAIT, discovery::ask(&self.servers, server).boxed()).await.ok();
        }
        self.servers.move_on(server);
    }

    /// A call to one server, sent once.
    pub(crate) async fn call_on<Q: Message, A: Message + Default>(
        &self,
        server: &Server,
        path: PathAndQuery,
        request: Q,
    ) -> Result<A, Error> {
        let mut response = A::default();
        self.exchange(server, path, encode(request), &mut response, true).await?;
        Ok(response)
    }

    /// Like [`Client::call_on`], keeping the response's metadata.
    fn exchange<'a>(
        &'a self,
        server: &'a Server,
        path: PathAndQuery,
        message: Bytes,
        response: &'a mut dyn Response,
        may_abandon: bool,
    ) -> BoxFuture<'a, Result<MetadataMap, Error>> {
        Box::pin(async move {
            let mut throttled = Throttled::default();
            let (server, mut tokens) = (&mut server.clone(), 0);
            let (asked, answer) = loop {
                let mut request = tonic::Request::new(message.clone());
                request.set_timeout(server.call_timeout);
                request.metadata_mut().insert(proto::SCHEMA_HEADER, proto::CLUSTER_VERSION.into());
                if self.renews_lease {
                    request.metadata_mut().insert(proto::LEASE_RENEWAL_HEADER, 1_u32.into());
                }
                request.extensions_mut().insert(transport::line::ResponseTimeout(server.call_timeout));
                server.authorize(&mut request);
                let mut grpc = ready(server).await.map_err(|status| self.failed(server, status))?;
                let asked = self.servers.clock.own();
                let mut abandonment = server.abandonment();
                let result = tokio::select! {
                    biased;
                    result = grpc.unary(request, path.clone(), BytesCodec) => result,
                    // A diagnosis would wait for the same server again.
                    status = abandonment.status(), if may_abandon => return Err(self.failed(server, status)),
                };
                match result {
                    Ok(answer) => break (asked, answer),
                    Err(status) if reload::await_token(&self.servers, server, &status, tokens).await => tokens += 1,
                    Err(status) => throttled.wait(self.diagnose(server, status).await).await?,
                }
            };
            if let Some(told) =
                answer.metadata().get(proto::TIME_HEADER).and_then(|told| told.to_str().ok()?.parse().ok())
            {
                self.servers.clock.follow(told, asked);
            }
            server.count_response();
            self.discover().await;
            let (metadata, message, _) = answer.into_parts();
            response.decode_from(message).map_err(|error| self.undecodable(server, &error))?;
            Ok(metadata)
        })
    }

    fn undecodable(&self, server: &Server, error: &DecodeError) -> Error {
        self.failed(server, tonic::Status::internal(format!("cannot decode the response: {error}")))
    }

    /// Opens a stream of responses, on the first server that can be reached.
    pub(crate) async fn stream<Q: Message, A>(&self, path: PathAndQuery, request: Q) -> Result<Stream<A>, Error> {
        let (path, message) = (&path, &encode(request));
        self.on_reachable(|server| async move {
            let mut abandonment = server.abandonment();
            let answers = tokio::select! {
                biased;
                answers = self.open_stream(&server, path.clone(), message.clone()) => answers?,
                status = abandonment.status() => return Err(self.failed(&server, status)),
            };
            Ok(Stream { client: self.clone(), server, answers, abandonment, read_as: PhantomData })
        })
        .await
    }

    fn open_stream<'a>(
        &'a self,
        server: &'a Server,
        path: PathAndQuery,
        message: Bytes,
    ) -> BoxFuture<'a, Result<tonic::Streaming<Bytes>, Error>> {
        Box::pin(async move {
            let mut throttled = Throttled::default();
            let (server, mut tokens) = (&mut server.clone(), 0);
            let answers = loop {
                let mut request = tonic::Request::new(message.clone());
                request.metadata_mut().insert(proto::SCHEMA_HEADER, proto::CLUSTER_VERSION.into());
                server.authorize(&mut request);
                let mut grpc = ready(server).await.map_err(|status| self.failed(server, status))?;
                match grpc.server_streaming(request, path.clone(), BytesCodec).await {
                    Ok(answer) => break answer.into_inner(),
                    Err(status) if reload::await_token(&self.servers, server, &status, tokens).await => tokens += 1,
                    Err(status) => throttled.wait(self.diagnose(server, status).await).await?,
                }
            };
            self.discover().await;
            Ok(answers)
        })
    }

    /// Like [`Client::failed`], and asks why the server has closed the connection. Later calls skip that, to fail over at once.
    async fn diagnose(&self, server: &Server, status: tonic::Status) -> Error {
        let error = self.failed(server, status);
        if !error.is_broken() || self.servers.has_responded.load(Ordering::Relaxed) {
            return error;
        }
        let alert = Box::pin(crate::certificate::rejection(&self.servers.config(), &server.url)).await;
        error.with_cause(alert)
    }

    fn failed(&self, server: &Server, status: tonic::Status) -> Error {
        if let Some(error) = foreign::recognize(&server.url, &status) {
            self.servers.move_on(server);
            return error;
        }
        let error = Error::from_grpc(&server.url, status);
        if error.is_servers_fault() {
            self.servers.move_on(server);
        }
        match ClientCertificate::of(&self.servers.config()) {
            Some(certificate) => error.explained_by(&certificate),
            None => error,
        }
    }
}

pub(crate) fn encode(request: impl Message) -> Bytes {
    request.encode_to_vec().into()
}

/// A response message of any type. It is decoded within the call, so that an undecodable response causes a failover.
pub(crate) trait Response: Send {
    fn decode_from(&mut self, message: Bytes) -> Result<(), DecodeError>;
}

impl<M: Message + Default> Response for M {
    fn decode_from(&mut self, message: Bytes) -> Result<(), DecodeError> {
        *self = M::default();
        // Unlike `decode`, this reuses the `&[u8]` decoders that `proto` has compiled for nested objects.
        self.merge(&message[..])
    }
}

/// Counts the 429s of one call that fairness has rejected. Such a call was not executed, so even a write can be repeated.
#[derive(Default)]
struct Throttled(u32);

impl Throttled {
    /// As often as client-go.
    const RETRIES: u32 = 10;

    /// Waits for as long as the server asks. Returns `error` if it is another one, or has come too often.
    async fn wait(&mut self, error: Error) -> Result<(), Error> {
        let Error::Api { status } = &error else { return Err(error) };
        let details = status.details.as_ref().filter(|details| details.group == "flowcontrol.apiserver.k8s.io");
        let Some(details) = details.filter(|_| status.code == 429 && self.0 < Self::RETRIES) else { return Err(error) };
        self.0 += 1;
        tokio::time::sleep(Duration::from_secs(details.retry_after_seconds.clamp(1, 30).unsigned_abs().into())).await;
        Ok(())
    }
}

/// The server's connection, once it can take a call.
async fn ready(server: &Server) -> Result<tonic::client::Grpc<GrpcOnly>, tonic::Status> {
    let mut grpc = tonic::client::Grpc::new(GrpcOnly(server.line.clone()))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    grpc.ready().await.map_err(tonic::Status::from_error)?;
    Ok(grpc)
}

/// Answers that come as they happen.
pub(crate) struct Stream<A> {
    client: Client,
    server: Server,
    answers: tonic::Streaming<Bytes>,
    abandonment: Abandonment,
    read_as: PhantomData<fn() -> A>,
}

impl<A: Message + Default> Stream<A> {
    /// The server that answers.
    pub(crate) fn server(&self) -> &Server {
        &self.server
    }

    /// The next answer; None when the server ended the stream.
    pub(crate) async fn next(&mut self) -> Result<Option<A>, Error> {
        self.receive().await?.map(|message| self.read(message)).transpose()
    }

    /// The same as it came, for [`Stream::read`].
    pub(crate) async fn receive(&mut self) -> Result<Option<Bytes>, Error> {
        let next = tokio::select! {
            biased;
            next = self.answers.message() => next,
            status = self.abandonment.status() => Err(status),
        };
        next.inspect(|_| self.server.count_response()).map_err(|status| self.client.failed(&self.server, status))
    }

    pub(crate) fn read(&self, message: Bytes) -> Result<A, Error> {
        A::decode(message).map_err(|error| self.client.undecodable(&self.server, &error))
    }
}

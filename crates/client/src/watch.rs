//! A watch: changes as they happen, in batches of whole revisions.

use std::marker::PhantomData;

use api::kind::KindInfo;
use bytes::Bytes;
use http::uri::PathAndQuery;
use prost::Message as _;
use proto::meta_v1::{ObjectMeta, Status};
use proto::raftsman_v1::{ProgressRequest, ProgressResponse, WatchRequest};

use crate::client::{Client, Stream};
use crate::error::Error;
use crate::resource::Resource;
use crate::servers::Server;
use crate::wire::{WatchEvent, WatchResponse};

/// The annotation of the bookmark that ends the initial objects.
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";

pub(crate) const ADDED: &str = "ADDED";
pub(crate) const MODIFIED: &str = "MODIFIED";
/// The type of the event for an object that is gone, or no longer selected.
pub(crate) const DELETED: &str = "DELETED";

/// What to watch. Empty strings are absent.
#[derive(Clone, Debug, Default)]
pub struct WatchOptions {
    /// Empty: all namespaces.
    pub namespace: String,
    pub label_selector: String,
    pub field_selector: String,
    /// The events after this revision; empty: the present objects first.
    pub resource_version: String,
}

/// One change, or a mark.
#[derive(Clone, Debug, PartialEq)]
pub enum Event<K> {
    Added(Box<K>),
    Modified(Box<K>),
    Deleted(Box<K>),
    /// Nothing more up to the batch's revision. `initial_end`: the present objects have all been sent.
    Bookmark {
        initial_end: bool,
    },
}

/// Events of whole revisions. `revision` is that of the last event; 0 while the present objects are being sent.
#[derive(Clone, Debug)]
pub struct Batch<K> {
    pub revision: i64,
    pub events: Vec<Event<K>>,
}

/// A running watch.
pub struct Watch<K: Watched> {
    stream: Stream<WatchResponse>,
    /// The messages so far of a revision that the server has split.
    begun: Vec<u8>,
    read_as: PhantomData<fn() -> K>,
}

/// A watch message of any kind, without its events.
#[derive(Clone, PartialEq, prost::Message)]
struct Continuation {
    /// The next message continues this revision.
    #[prost(bool, tag = "3")]
    partial: bool,
}

/// A batch as it came. To read it is most of the work with a watch.
pub(crate) struct Unread(Bytes);

impl Unread {
    pub(crate) fn bytes(&self) -> usize {
        self.0.len()
    }
}

/// What the objects of a watch can be read as: as themselves, or of any kind as [`Metadata`].
pub trait Watched: prost::Message + Clone + Default + std::fmt::Debug + 'static {
    /// The object's metadata.
    fn about(&self) -> Option<&ObjectMeta>;
}

impl<K: Resource> Watched for K {
    fn about(&self) -> Option<&ObjectMeta> {
        self.metadata()
    }
}

/// Reads an object of any kind, and of it the metadata alone: all kinds have it as their first field.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Metadata {
    #[prost(message, optional, tag = "1")]
    pub metadata: Option<ObjectMeta>,
}

impl Watched for Metadata {
    fn about(&self) -> Option<&ObjectMeta> {
        self.metadata.as_ref()
    }
}

/// The method that watches a kind.
pub(crate) fn path(kind: &KindInfo) -> PathAndQuery {
    format!("/raftsman.v1.{}Service/Watch", kind.kind).parse().expect("kinds are identifiers")
}

impl Client {
    /// Opens a watch. Without a resourceVersion it begins with the objects that there are, all as of one revision, and a
    /// bookmark after them.
    pub async fn watch<K: Resource>(&self, options: WatchOptions) -> Result<Watch<K>, Error> {
        self.watch_as(K::INFO, options).await
    }

    /// The same, but reads the objects as `K`, mostly as [`Metadata`]: that is much less work.
    pub async fn watch_as<K: Watched>(&self, kind: &KindInfo, options: WatchOptions) -> Result<Watch<K>, Error> {
        self.open_watch(path(kind), options).await
    }

    pub(crate) async fn open_watch<K: Watched>(
        &self,
        path: PathAndQuery,
        options: WatchOptions,
    ) -> Result<Watch<K>, Error> {
        let request = WatchRequest {
            namespace: options.namespace,
            label_selector: options.label_selector,
            field_selector: options.field_selector,
            send_initial_events: options.resource_version.is_empty(),
            resource_version: options.resource_version,
            allow_bookmarks: true,
            ..Default::default()
        };
        Ok(Watch { stream: self.stream(path, request).await?, begun: Vec::new(), read_as: PhantomData })
    }

    /// Asks `server` to send every watch of this connection a bookmark at the store's current revision, and answers that
    /// revision.
    pub(crate) async fn progress(&self, server: &Server) -> Result<i64, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.WatchService/Progress");
        let answer: ProgressResponse = self.call_on(server, path, ProgressRequest::default()).await?;
        Ok(answer.revision)
    }

    /// The same for callers who wait for `revision` or an earlier one: of several at the same time one asks, and the others
    /// share the answer.
    pub(crate) async fn progress_to(&self, server: &Server, revision: i64) -> Result<(), Error> {
        let mut told = server.progress.lock().await;
        if *told < revision {
            *told = self.progress(server).await?;
        }
        Ok(())
    }
}

impl<K: Watched> Watch<K> {
    /// The next batch; None when the server ended the watch (resume from the last revision). An error with
    /// [`Error::is_expired`] means that the revision is gone: start anew.
    pub async fn next(&mut self) -> Result<Option<Batch<K>>, Error> {
        let Some(unread) = self.receive().await? else { return Ok(None) };
        let WatchResponse { revision, events } = self.read(unread)?;
        let events = events.into_iter().map(|event| self.decode(event)).collect::<Result<_, _>>()?;
        Ok(Some(Batch { revision, events }))
    }

    /// As `next`, for who has no time to read it now. Cancel-safe.
    pub(crate) async fn receive(&mut self) -> Result<Option<Unread>, Error> {
        while let Some(message) = self.stream.receive().await? {
            // `read` reports a message that cannot be decoded.
            let partial = Continuation::decode(&message[..]).is_ok_and(|continuation| continuation.partial);
            if !partial && self.begun.is_empty() {
                return Ok(Some(Unread(message)));
            }
            // Concatenated protobuf messages decode as one, with all events and the last revision.
            self.begun.extend_from_slice(&message);
            if !partial {
                return Ok(Some(Unread(std::mem::take(&mut self.begun).into())));
            }
        }
        Ok(None)
    }

    /// Splits a batch into its events, whose objects stay encoded.
    pub(crate) fn read(&self, Unread(message): Unread) -> Result<WatchResponse, Error> {
        self.stream.read(message)
    }

    /// Decodes one event of [`Watch::read`], as `K` or as less of it.
    pub(crate) fn decode<T: Watched>(&self, event: WatchEvent) -> Result<Event<T>, Error> {
        let mut object = Box::<T>::default();
        T::merge(&mut object, &event.object[..]).map_err(|error| {
            Error::from_grpc(&self.server().url, tonic::Status::internal(format!("cannot decode an object: {error}")))
        })?;
        match event.r#type.as_str() {
            ADDED => Ok(Event::Added(object)),
            MODIFIED => Ok(Event::Modified(object)),
            DELETED => Ok(Event::Deleted(object)),
            "BOOKMARK" => {
                let annotations = object.about().map(|metadata| &metadata.annotations);
                let initial_end = annotations.is_some_and(|annotations| annotations.contains_key(INITIAL_EVENTS_END));
                Ok(Event::Bookmark { initial_end })
            }
            "ERROR" => Err(Error::Api { status: event.status.unwrap_or_default() }),
            other => {
                let message = format!("unknown watch event type {other:?}");
                Err(Error::Api { status: Box::new(Status { message, ..Default::default() }) })
            }
        }
    }

    pub(crate) fn server(&self) -> &Server {
        self.stream.server()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicI64, Ordering};
    use std::time::Duration;

    use proto::raftsman_v1::watch_service_server::{WatchService, WatchServiceServer};
    use tonic::transport::server::TcpIncoming;
    use tonic::{Request, Response};

    use super::*;
    use crate::config::Config;

    /// Answers each question with the next number, after a while.
    #[derive(Clone, Default)]
    struct Counter(Arc<AtomicI64>);

    #[tonic::async_trait]
    impl WatchService for Counter {
        async fn progress(
            &self,
            _request: Request<ProgressRequest>,
        ) -> Result<Response<ProgressResponse>, tonic::Status> {
            tokio::time::sleep(Duration::from_millis(100)).await;
            Ok(Response::new(ProgressResponse {
                revision: self.0.fetch_add(1, Ordering::SeqCst) + 1,
                cluster_version: 1,
            }))
        }
    }

    #[test]
    fn an_object_of_any_kind_can_be_read_as_its_metadata() {
        let metadata = ObjectMeta { name: "a".into(), uid: "u".into(), ..Default::default() };
        let secret = proto::core_v1::Secret {
            metadata: Some(metadata.clone()),
            string_data: [("password".to_owned(), "x".to_owned())].into(),
            ..Default::default()
        };
        let read = Metadata::decode(&*secret.encode_to_vec()).unwrap();
        assert_eq!(read.about(), Some(&metadata));
    }

    #[tokio::test]
    async fn those_who_wait_together_ask_once() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let servers = vec![format!("http://{}", listener.local_addr().unwrap())];
        let counter = Counter::default();
        let service = WatchServiceServer::new(counter.clone());
        let incoming = TcpIncoming::from(listener);
        tokio::spawn(tonic::transport::Server::builder().add_service(service).serve_with_incoming(incoming));
        let client = Client::connect(&Config { servers, ..Default::default() }).unwrap();
        let server = client.server();
        let all = (0..20).map(|_| client.progress_to(&server, 1));
        assert!(futures::future::join_all(all).await.iter().all(Result::is_ok));
        assert_eq!(counter.0.load(Ordering::SeqCst), 1);
        client.progress_to(&server, 2).await.unwrap();
        assert_eq!(counter.0.load(Ordering::SeqCst), 2, "what is newer is asked for");
    }
}

use futures::FutureExt;
use http_body_util::{BodyExt, Full};
use parking_lot::Mutex;
use prost::Message;
use prost::bytes::Bytes;
use proto::core_v1::Pod;
use proto::meta_v1::{ObjectMeta, Status};
use proto::raftsman_v1::{PodEvent, PodWatchResponse, WatchRequest};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use transport::Line;

use super::*;
use crate::client::Client;
use crate::config::Config;
use crate::informer::{Builder, Informer, Shared, Transform};

fn informer() -> Informer<String> {
    let config = Config { servers: vec!["http://127.0.0.1:1".into()], ..Default::default() };
    Informer { shared: Shared::new(&Client::connect(&config).unwrap(), Vec::new()) }
}

fn pod(name: &str, revision: i64) -> Box<Pod> {
    let metadata = ObjectMeta {
        name: name.into(),
        namespace: "ns".into(),
        resource_version: revision.to_string(),
        ..Default::default()
    };
    Box::new(Pod { metadata: Some(metadata), ..Default::default() })
}

fn version(pod: Pod) -> String {
    pod.metadata.unwrap().resource_version
}

fn batch(revision: i64, events: Vec<Event<Pod>>) -> Batch<String> {
    let transformer = Transformer::new(Transform::Consuming(Box::new(version)));
    Batch { revision, changes: events.into_iter().map(|event| Change::of(event, &transformer)).collect() }
}

/// What a handler has heard: `+a`, `~a`, `-a`.
fn record(informer: &Informer<String>) -> Arc<Mutex<Vec<String>>> {
    let heard = Arc::new(Mutex::new(Vec::new()));
    let into = heard.clone();
    informer.on_change(move |delta| {
        let sign = match (&delta.old, &delta.new) {
            (None, _) => '+',
            (_, None) => '-',
            _ => '~',
        };
        into.lock().push(format!("{sign}{}", delta.key));
    });
    heard
}

const END: Event<Pod> = Event::Bookmark { initial_end: true };

#[tokio::test]
async fn a_list_becomes_known_as_a_whole() {
    let informer = informer();
    let heard = record(&informer);
    let mut state = State::Listing(HashMap::new());
    take(&informer.shared, batch(0, vec![Event::Added(pod("a", 3)), Event::Added(pod("b", 4))]), &mut state);
    assert_eq!((informer.list().len(), informer.progress().revision()), (0, 0));
    take(&informer.shared, batch(9, vec![END]), &mut state);
    assert_eq!((informer.list().len(), informer.progress().revision()), (2, 9));
    assert_eq!(informer.get("ns", "a").as_deref().map(String::as_str), Some("3"));
    heard.lock().sort();
    assert_eq!(*heard.lock(), ["+ns/a", "+ns/b"]);
    informer.synced().await;
}

#[tokio::test]
async fn changes_follow_in_order_and_move_the_revision() {
    let informer = informer();
    let mut state = State::Listing(HashMap::new());
    take(&informer.shared, batch(9, vec![Event::Added(pod("a", 3)), END]), &mut state);
    let heard = record(&informer);
    let changes = vec![Event::Modified(pod("a", 11)), Event::Added(pod("b", 11)), Event::Deleted(pod("a", 12))];
    take(&informer.shared, batch(12, changes), &mut state);
    take(&informer.shared, batch(20, vec![Event::Bookmark { initial_end: false }]), &mut state);
    assert_eq!(*heard.lock(), ["+ns/a", "~ns/a", "+ns/b", "-ns/a"]);
    assert_eq!(informer.progress().revision(), 20);
    assert!(matches!(state, State::Following(20)));
    informer.reached(20).await;
}

#[tokio::test]
async fn listing_again_tells_what_was_missed() {
    let informer = informer();
    let mut state = State::Listing(HashMap::new());
    let first = vec![Event::Added(pod("same", 3)), Event::Added(pod("gone", 4)), Event::Added(pod("old", 5)), END];
    take(&informer.shared, batch(9, first), &mut state);
    let heard = record(&informer);
    heard.lock().clear();
    state = State::Listing(HashMap::new());
    let second = vec![Event::Added(pod("same", 3)), Event::Added(pod("old", 15)), Event::Added(pod("new", 16)), END];
    take(&informer.shared, batch(19, second), &mut state);
    heard.lock().sort();
    assert_eq!(*heard.lock(), ["+ns/new", "-ns/gone", "~ns/old"]);
    assert_eq!(informer.progress().revision(), 19);
}

/// What a server says to one who watches Pods, before it ends the watch: the end of an empty list, or that the revision is gone.
fn said(asked: &WatchRequest) -> PodEvent {
    if asked.resource_version.is_empty() {
        let annotations = [("k8s.io/initial-events-end".to_owned(), "true".to_owned())].into();
        let pod = Pod { metadata: Some(ObjectMeta { annotations, ..Default::default() }), ..Default::default() };
        return PodEvent { r#type: "BOOKMARK".into(), pod: Some(pod), ..Default::default() };
    }
    let status = Status { reason: "Expired".into(), ..Default::default() };
    PodEvent { r#type: "ERROR".into(), status: Some(status), ..Default::default() }
}

#[tokio::test]
async fn what_a_watch_said_last_is_read_even_if_it_was_not_the_informers_turn() {
    let revisions = Arc::new(Mutex::new(Vec::new()));
    let asked = revisions.clone();
    let line = Line::Here(Arc::new(move |request| {
        let asked = asked.clone();
        let answer = async move {
            // Five bytes of gRPC stand before each message.
            let sent = request.into_body().collect().await.unwrap().to_bytes();
            let request = WatchRequest::decode(&sent[5..]).unwrap();
            let message =
                PodWatchResponse { revision: 9, events: vec![said(&request)], partial: false }.encode_to_vec();
            asked.lock().push(request.resource_version);
            let length = u32::try_from(message.len()).unwrap().to_be_bytes();
            let trailers = http::HeaderMap::from_iter([(http::HeaderName::from_static("grpc-status"), 0.into())]);
            let body = Full::new(Bytes::from([&[0][..], &length, &message].concat()));
            let body = body.with_trailers(std::future::ready(Some(Ok(trailers))));
            http::Response::builder().header("content-type", "application/grpc").body(Body::new(body)).unwrap()
        };
        Some(answer.boxed())
    }));
    let config = Config { servers: vec!["http://here".into()], line: Some(line), ..Default::default() };
    let client = Client::connect(&config).unwrap();
    let turn = Arc::new(|| tokio::time::sleep(Duration::from_secs(60)).boxed());
    let stop = CancellationToken::new();
    let _informer = Builder::of(version).in_turn(turn).start(&client, stop.clone());
    let listed_again = async {
        while revisions.lock().len() < 3 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), listed_again).await.unwrap();
    stop.cancel();
    assert_eq!(revisions.lock()[..3], ["", "9", ""]);
}

#[tokio::test]
async fn a_kind_that_an_older_server_lacks_is_empty_only_below_its_version() {
    for (cluster_version, is_skipped) in [(1, true), (2, false)] {
        let line = Line::Here(Arc::new(move |_| {
            let message = ProgressResponse { revision: 9, cluster_version }.encode_to_vec();
            let length = u32::try_from(message.len()).unwrap().to_be_bytes();
            let trailers = http::HeaderMap::from_iter([(http::HeaderName::from_static("grpc-status"), 0.into())]);
            let body = Full::new(Bytes::from([&[0][..], &length, &message].concat()));
            let body = Body::new(body.with_trailers(std::future::ready(Some(Ok(trailers)))));
            let response = http::Response::builder().header("content-type", "application/grpc").body(body).unwrap();
            Some(std::future::ready(response).boxed())
        }));
        let config = Config { servers: vec!["http://here".into()], line: Some(line), ..Default::default() };
        let shared = Shared::<String>::new(&Client::connect(&config).unwrap(), Vec::new());
        assert_eq!(skip_unsupported(&shared.progress, 2).await, is_skipped);
        assert_eq!(shared.progress.revision(), if is_skipped { 9 } else { 0 });
    }
}

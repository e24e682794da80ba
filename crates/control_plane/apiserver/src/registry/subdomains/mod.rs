//! Subdomains: Pods that find each other by name, because their `subdomain` names a headless Service of their namespace.
//!
//! ```text
//!  watch cache --> one task for each subdomain that somebody follows --> all its names, encoded once --> a stream for each Pod
//! ```
//!
//! `headless.rs` says which Pods have names.

mod headless;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use apiserver_core::model::resource::{pods, services};
use apiserver_core::storage::cache::{CachedObject, Caches, EventType, Filter, WatchEvent, WatchItem, Watcher};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use headless::Headless;
use parking_lot::Mutex;
use prost::Message;
use proto::core_v1::{Pod, Service};
use proto::raftsman_v1::{PodPeer, PodPeersResponse};
use tokio::sync::watch;
use tokio_stream::wrappers::WatchStream;

/// A subdomain has at most so many names.
const NAMES_MAX: usize = 10_000;
/// An answer follows the one before after this pause, and a little more for each name. All Pods of a subdomain get each answer, so a
/// large one must have fewer of them.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_EACH: Duration = Duration::from_millis(1);

/// The names of a subdomain, now and after each change: `PodPeersResponse`, encoded.
pub(crate) type Names = BoxStream<'static, Bytes>;

/// The newest answer; `None` before the first.
type Answer = watch::Sender<Option<Bytes>>;

/// All subdomains.
pub(crate) struct Subdomains {
    caches: Arc<Caches>,
    /// Those that somebody follows, by namespace and name.
    followed: Mutex<HashMap<(String, String), Weak<Answer>>>,
}

impl Subdomains {
    pub fn new(caches: Arc<Caches>) -> Self {
        Subdomains { caches, followed: Mutex::default() }
    }

    /// Ends when the server stops.
    pub fn follow(&self, namespace: &str, name: &str) -> Names {
        let key = (namespace.to_string(), name.to_string());
        let mut followed = self.followed.lock();
        let answers = match followed.get(&key).and_then(Weak::upgrade) {
            Some(answer) => answer.subscribe(),
            None => {
                followed.retain(|_, answer| answer.strong_count() > 0);
                let (answer, answers) = watch::channel(None);
                let answer = Arc::new(answer);
                followed.insert(key.clone(), Arc::downgrade(&answer));
                threads::spawn(tell(self.caches.clone(), key, answer));
                answers
            }
        };
        WatchStream::new(answers).filter_map(|answer| async { answer }).boxed()
    }
}

/// Tells the names of a subdomain for as long as somebody follows it.
async fn tell(caches: Arc<Caches>, (namespace, name): (String, String), answer: Arc<Answer>) {
    let names = async {
        let (services, key) = (caches.kind(services()), api::meta::key_of(&namespace, &name));
        let mut changed = services.subscribe();
        loop {
            let service = services.get(&key);
            let revision = |service: &Option<Arc<CachedObject>>| service.as_ref().map(|service| service.revision());
            let replaced = async {
                changed.wait_for(|_| revision(&services.get(&key)) != revision(&service)).await.ok();
            };
            let headless =
                service.as_ref().and_then(|service| Headless::of(service.decode().downcast_ref::<Service>()?));
            tokio::select! {
                () = tell_members(&caches, &namespace, headless, &answer) => {}
                () = replaced => {}
            }
        }
    };
    tokio::select! {
        () = names => {}
        () = answer.closed() => {}
        () = caches.draining.cancelled() => {}
    }
}

/// Returns when the cache has forgotten what comes next, so that all must be read anew.
async fn tell_members(caches: &Arc<Caches>, namespace: &str, headless: Option<Headless>, answer: &Answer) {
    let Some(headless) = headless else {
        say(answer, Vec::new());
        return std::future::pending().await;
    };
    // Not even decoded are those that the Service does not select.
    let filter = Filter { namespace: namespace.to_string(), labels: Some(headless.selector.clone()), fields: None };
    let mut changes = Watcher::initial(caches.clone(), pods(), filter).into_stream();
    let mut members = BTreeMap::new();
    let mut is_whole = false;
    while let Some(item) = changes.next().await {
        match item {
            WatchItem::Initial(events) | WatchItem::Events { events, .. } => {
                events.iter().for_each(|event| note(&mut members, &headless, event));
            }
            WatchItem::InitialEnd { .. } => is_whole = true,
            WatchItem::Bookmark { .. } => {}
            WatchItem::Error(_) => return,
        }
        if is_whole && say(answer, members.values().take(NAMES_MAX).cloned().collect()) {
            let names = u32::try_from(members.len().min(NAMES_MAX)).unwrap_or(u32::MAX);
            tokio::time::sleep(PAUSE + PAUSE_EACH * names).await;
        }
    }
}

/// Tells these names; false: they are no news.
fn say(answer: &Answer, peers: Vec<PodPeer>) -> bool {
    let new = Some(Bytes::from(PodPeersResponse { peers }.encode_to_vec()));
    answer.send_if_modified(|told| {
        let is_news = *told != new;
        *told = new;
        is_news
    })
}

/// Takes up what has become of a Pod.
fn note(members: &mut BTreeMap<String, PodPeer>, headless: &Headless, event: &WatchEvent) {
    let name = event.object.name();
    let pod = (event.event_type != EventType::Deleted).then(|| event.object.decode());
    match pod.and_then(|pod| headless.peer(pod.downcast_ref::<Pod>()?)) {
        Some(peer) => members.insert(name.to_string(), peer),
        None => members.remove(name),
    };
}

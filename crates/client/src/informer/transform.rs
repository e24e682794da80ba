//! Turns objects into what an informer keeps, either from a watch event or ahead of it from a [`crate::Handoff`].

use std::any::{Any, TypeId};
use std::collections::VecDeque;

use parking_lot::Mutex;
use prost::Message;

use crate::handoff::Receiver;
use crate::resource::object_key;
use crate::watch::Watched;

/// An informer that is behind by this many bytes of messages gets no more results.
const WAITING_BYTES_MAX: usize = 8 << 20;

pub(super) enum Transform<K, V> {
    Consuming(Box<dyn Fn(K) -> V + Send + Sync>),
    Borrowing { transform: Box<dyn Fn(&K) -> V + Send + Sync>, is_selected: fn(&K) -> bool },
}

/// What an informer keeps of one revision of an object.
pub(super) struct Kept<V> {
    pub key: String,
    pub revision: i64,
    pub object: V,
}

/// An informer's transform, and the results that wait for their events.
pub(super) struct Transformer<K, V> {
    transform: Transform<K, V>,
    waiting: Mutex<Waiting<V>>,
}

struct Waiting<V> {
    /// Each with the size of its message.
    results: VecDeque<(Kept<V>, usize)>,
    bytes: usize,
}

impl<V> Waiting<V> {
    fn remove(&mut self, index: usize) -> Option<Kept<V>> {
        let (kept, bytes) = self.results.remove(index)?;
        self.bytes -= bytes;
        Some(kept)
    }
}

impl<K: Watched, V> Transformer<K, V> {
    pub fn new(transform: Transform<K, V>) -> Self {
        Transformer { transform, waiting: Mutex::new(Waiting { results: VecDeque::new(), bytes: 0 }) }
    }

    /// Also returns the object, if the transform only borrows it.
    pub fn apply(&self, object: Box<K>) -> (Kept<V>, Option<Box<K>>) {
        let (key, revision) = object.about().map_or_else(Default::default, |metadata| {
            (object_key(&metadata.namespace, &metadata.name), metadata.resource_version.parse().unwrap_or_default())
        });
        let (object, unused) = match &self.transform {
            Transform::Consuming(transform) => (transform(*object), None),
            Transform::Borrowing { transform, .. } => (transform(&object), Some(object)),
        };
        (Kept { key, revision, object }, unused)
    }

    /// The result for this encoded object, if it was offered.
    pub fn take(&self, message: &[u8]) -> Option<Kept<V>> {
        if self.waiting.lock().results.is_empty() {
            return None;
        }
        let (key, revision) = identify(message)?;
        self.discard_through(revision - 1);
        let mut waiting = self.waiting.lock();
        let mut of_revision = waiting.results.iter().take_while(|(kept, _)| kept.revision == revision);
        let index = of_revision.position(|(kept, _)| kept.key == key)?;
        waiting.remove(index)
    }

    /// The watch has passed this revision.
    pub fn discard_through(&self, revision: i64) {
        let mut waiting = self.waiting.lock();
        while waiting.results.front().is_some_and(|(kept, _)| kept.revision <= revision) {
            waiting.remove(0);
        }
    }
}

impl<K: Watched, V: Send> Receiver for Transformer<K, V> {
    fn kind(&self) -> TypeId {
        TypeId::of::<K>()
    }

    fn consumes(&self) -> bool {
        matches!(self.transform, Transform::Consuming(_))
    }

    fn receive(&self, object: Box<dyn Any>, bytes: usize) -> Option<Box<dyn Any>> {
        let object = object.downcast::<K>().ok()?;
        let is_unselected = matches!(self.transform, Transform::Borrowing { is_selected, .. } if !is_selected(&object));
        if is_unselected || self.waiting.lock().bytes + bytes > WAITING_BYTES_MAX {
            return Some(object);
        }
        let (kept, unused) = self.apply(object);
        let mut waiting = self.waiting.lock();
        waiting.results.push_back((kept, bytes));
        waiting.bytes += bytes;
        Some(unused?)
    }
}

#[derive(Message)]
struct Outline {
    #[prost(message, required, tag = "1")]
    metadata: Identity,
}

#[derive(Message)]
struct Identity {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "3")]
    namespace: String,
    #[prost(string, tag = "6")]
    resource_version: String,
}

/// The key and resourceVersion of an encoded object of any kind.
pub(super) fn identify(message: &[u8]) -> Option<(String, i64)> {
    let Identity { name, namespace, resource_version } = Outline::decode(message).ok()?.metadata;
    Some((object_key(&namespace, &name), resource_version.parse().unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use api::meta::Object;
    use proto::core_v1::{Node, Pod};
    use proto::meta_v1::ObjectMeta;

    use super::*;
    use crate::handoff::Handoff;

    fn pod(name: &str, revision: i64) -> Box<Pod> {
        let (name, resource_version) = (name.to_owned(), revision.to_string());
        let metadata = Some(ObjectMeta { name, namespace: "ns".into(), resource_version, ..Default::default() });
        Box::new(Pod { metadata, ..Default::default() })
    }

    fn added(handoff: &Handoff, transform: Transform<Pod, Pod>) -> Arc<Transformer<Pod, Pod>> {
        let transformer = Arc::new(Transformer::new(transform));
        handoff.add(transformer.clone());
        transformer
    }

    fn has(transformer: &Transformer<Pod, Pod>, name: &str, revision: i64) -> bool {
        let kept = transformer.take(&pod(name, revision).encode_to_vec());
        kept.inspect(|kept| assert_eq!(kept.object, *pod(name, revision))).is_some()
    }

    #[test]
    fn one_object_serves_the_borrowers_that_select_it_and_one_consumer() {
        let handoff = Handoff::default();
        let [first, second] = [(); 2].map(|()| added(&handoff, Transform::Consuming(Box::new(|pod| pod))));
        let is_selected = |pod: &Pod| pod.name() == "a";
        let borrower = added(&handoff, Transform::Borrowing { transform: Box::new(Pod::clone), is_selected });
        handoff.offer(Box::new(Node { metadata: pod("c", 5).metadata, ..Default::default() }), 1);
        ["a", "b"].into_iter().for_each(|name| handoff.offer(pod(name, 5), 1));
        let found = ["c", "b", "a"].map(|name| [&first, &second, &borrower].map(|it| has(it, name, 5)));
        assert_eq!(found, [[false; 3], [true, false, false], [true, false, true]]);
    }

    #[test]
    fn a_result_serves_only_its_own_revision_and_those_that_wait_are_bounded() {
        let handoff = Handoff::default();
        let informer = added(&handoff, Transform::Consuming(Box::new(|pod| pod)));
        (5..9).for_each(|revision| handoff.offer(pod("a", revision), WAITING_BYTES_MAX / 3));
        assert_eq!([4, 6, 5, 8].map(|revision| has(&informer, "a", revision)), [false, true, false, false]);
        handoff.offer(pod("a", 9), WAITING_BYTES_MAX);
        assert!(has(&informer, "a", 9));
    }
}

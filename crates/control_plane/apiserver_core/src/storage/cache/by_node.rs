//! The index by node: each node's objects, its part of the ring, and the signal for its watchers.
//!
//! A node's history ends at its own last change that left the ring. So the writes of other nodes neither wake its watchers nor
//! expire them.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use tokio::sync::watch;

use super::CachedObject;
use super::ring::{Batch, Ring, Step};

/// The selectable fields by which agents watch: that of Pods, and that of PersistentVolumes.
pub(super) const FIELDS: [&str; 2] = ["spec.nodeName", api::volumes::DELETION_NODE_FIELD];

#[derive(Default)]
pub(super) struct ByNode {
    /// The nodes that have an object, a batch or a watcher.
    nodes: HashMap<Box<str>, Node>,
    /// The revision and node of each batch, oldest first.
    batches: VecDeque<(i64, Box<str>)>,
    /// The nodes without an entry have had no change after this revision.
    floor: i64,
}

#[derive(Default)]
struct Node {
    keys: BTreeSet<Box<str>>,
    ring: Ring,
    changed: watch::Sender<i64>,
    watchers: usize,
}

fn node_of(object: &CachedObject) -> Option<&str> {
    FIELDS.iter().map(|field| object.field(field)).find(|node| !node.is_empty())
}

impl ByNode {
    /// The keys of the node's objects, in order.
    pub fn keys(&self, node: &str) -> impl Iterator<Item = &str> + use<'_> {
        self.nodes.get(node).into_iter().flat_map(|node| &node.keys).map(|key| &**key)
    }

    /// As [`Ring::after`], for a node that has a watcher.
    pub fn after(&self, node: &str, revision: i64) -> Option<Vec<Arc<Batch>>> {
        self.nodes.get(node)?.ring.after(revision)
    }

    pub fn subscribe(&mut self, node: &str) -> watch::Receiver<i64> {
        let node = self.entry(node);
        node.watchers += 1;
        node.changed.subscribe()
    }

    pub fn unsubscribe(&mut self, node: &str) {
        self.entry(node).watchers -= 1;
        self.remove_if_unused(node);
    }

    /// Replaces the content with the state of `revision`, and wakes all watchers.
    pub fn fill<'a>(&mut self, objects: impl Iterator<Item = &'a Arc<CachedObject>>, revision: i64) {
        self.floor = revision;
        self.batches.clear();
        self.nodes.retain(|_, node| node.watchers > 0);
        for node in self.nodes.values_mut() {
            (node.keys, node.ring) = (BTreeSet::new(), Ring::new(revision));
            node.changed.send_replace(revision);
        }
        for object in objects {
            if let Some(node) = node_of(object) {
                self.entry(node).keys.insert(object.key().into());
            }
        }
    }

    /// Passes each change to the object's node before it and after it.
    pub fn apply(&mut self, batch: &Batch) {
        let mut steps = BTreeMap::<&str, Vec<Step>>::new();
        for step in &batch.changes {
            let [from, to] = [&step.before, &step.after]
                .map(|object| object.as_deref().and_then(|object| Some((node_of(object)?, object.key()))));
            if let Some((node, key)) = from {
                steps.entry(node).or_default().push(step.clone());
                if from != to {
                    self.entry(node).keys.remove(key);
                }
            }
            if let Some((node, key)) = to.filter(|_| from != to) {
                steps.entry(node).or_default().push(step.clone());
                self.entry(node).keys.insert(key.into());
            }
        }
        for (name, steps) in steps {
            self.batches.push_back((batch.revision, name.into()));
            let node = self.entry(name);
            node.ring.push(Arc::new(Batch::new(batch.revision, steps)));
            node.changed.send_replace(batch.revision);
        }
    }

    /// Drops the batches up to `floor`, which the kind's ring has dropped.
    pub fn trim(&mut self, floor: i64) {
        while self.batches.front().is_some_and(|(revision, _)| *revision <= floor)
            && let Some((_, node)) = self.batches.pop_front()
        {
            self.entry(&node).ring.trim(floor);
            self.remove_if_unused(&node);
        }
    }

    fn entry(&mut self, node: &str) -> &mut Node {
        self.nodes.entry(node.into()).or_insert_with(|| Node { ring: Ring::new(self.floor), ..Node::default() })
    }

    fn remove_if_unused(&mut self, name: &str) {
        let is_unused = |node: &&Node| node.watchers == 0 && node.keys.is_empty() && node.ring.is_empty();
        if let Some(node) = self.nodes.get(name).filter(is_unused) {
            self.floor = self.floor.max(node.ring.floor());
            self.nodes.remove(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::core_v1::{Pod, PodSpec};

    use super::*;
    use crate::storage::cache::{Filter, KindCache, Since};

    fn pod(key: &str, node: &str, revision: i64) -> Arc<CachedObject> {
        let pod = Pod { spec: Some(PodSpec { node_name: node.into(), ..PodSpec::default() }), ..Pod::default() };
        let raw = prost::Message::encode_to_vec(&pod).into();
        Arc::new(CachedObject::new(crate::model::resource::pods(), key, raw, revision).unwrap())
    }

    /// `None` deletes the Pod.
    fn write(cache: &KindCache, revision: i64, key: &str, node: Option<&str>) {
        cache.apply(revision, vec![(key.into(), node.map(|node| pod(key, node, revision)))]);
    }

    fn overrun(cache: &KindCache, revision: i64) {
        cache.apply(revision, vec![("z/busy".into(), Some(pod("z/busy", "busy", revision))); 9000]);
        write(cache, revision + 1, "z/busy", None);
    }

    fn revisions(cache: &KindCache, node: &str, position: i64) -> Option<Vec<i64>> {
        match cache.since_on(Some(node), position, cache.epoch()) {
            Since::Batches(batches) => Some(batches.iter().map(|batch| batch.revision).collect()),
            Since::Forgotten => None,
        }
    }

    fn listed(cache: &KindCache, namespace: &str, node: &str) -> Vec<String> {
        let fields = Some(api::selector::FieldSelector::equal("spec.nodeName", node));
        let view = cache.select(&Filter { namespace: namespace.into(), labels: None, fields }, 0);
        view.objects.iter().map(|object| object.key().to_owned()).collect()
    }

    #[test]
    fn a_write_wakes_only_the_nodes_that_the_pod_enters_or_leaves() {
        let cache = KindCache::new();
        let mut watchers = ["n1", "n2"].map(|node| cache.subscribe_node(node));
        for (revision, node, woken) in [
            (1, Some(""), [false, false]),
            (2, Some("n1"), [true, false]),
            (3, Some("n1"), [true, false]),
            (4, Some("n2"), [true, true]),
            (5, None, [false, true]),
        ] {
            write(&cache, revision, "a/p", node);
            assert_eq!(watchers.each_mut().map(|watcher| watcher.borrow_and_update().has_changed()), woken);
            assert_eq!(cache.any_on_node("n1", "a", |_| true), node == Some("n1"));
        }
        assert_eq!(["n1", "n2"].map(|node| revisions(&cache, node, 0)), [Some(vec![2, 3, 4]), Some(vec![4, 5])]);
    }

    #[test]
    fn a_watch_expires_only_if_it_has_missed_a_change_of_its_node() {
        let cache = KindCache::new();
        cache.subscribe_node("idle");
        write(&cache, 1, "a/p", Some("n1"));
        write(&cache, 2, "a/q", Some("emptied"));
        write(&cache, 3, "a/q", None);
        overrun(&cache, 4);
        write(&cache, 6, "a/r", Some("idle"));
        assert_eq!(revisions(&cache, "idle", 0), Some(vec![6]));
        cache.subscribe_node("n1");
        assert_eq!([0, 1].map(|position| revisions(&cache, "n1", position)), [None, Some(vec![])]);
        cache.subscribe_node("emptied");
        assert_eq!([2, 3].map(|position| revisions(&cache, "emptied", position)), [None, Some(vec![])]);
    }

    #[test]
    fn a_reload_replaces_the_index_and_expires_every_watch() {
        let cache = KindCache::new();
        write(&cache, 1, "a/moved", Some("n1"));
        let watcher = cache.subscribe_node("n1");
        let pods = [("a/moved", "n2"), ("b/p", "n1"), ("a/p", "n1"), ("a/unbound", "")];
        cache.fill(pods.map(|(key, node)| (key.into(), pod(key, node, 5))).into(), 9);
        assert!(watcher.has_changed().unwrap());
        cache.subscribe_node("new");
        assert_eq!(["n1", "new"].map(|node| revisions(&cache, node, 8)), [None, None]);
        assert_eq!(listed(&cache, "", "n1"), ["a/p", "b/p"]);
        assert_eq!(listed(&cache, "b", "n1"), ["b/p"]);
        assert_eq!(listed(&cache, "", ""), ["a/unbound"]);
        assert!(!cache.any_on_node("n1", "a", |pod| pod.key() != "a/p"));
    }

    #[test]
    fn an_unused_node_takes_no_memory() {
        let mut index = ByNode::default();
        index.subscribe("watched");
        index.apply(&Batch::new(1, vec![Step { before: Some(pod("a/p", "n1", 1)), after: None }]));
        index.trim(1);
        assert_eq!(index.nodes.len(), 1);
        index.unsubscribe("watched");
        assert!(index.nodes.is_empty() && index.batches.is_empty());
    }
}

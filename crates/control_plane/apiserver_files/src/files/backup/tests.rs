use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use api::storage::{self, DEFAULT_PREFIX};
use apiserver_core::model::bundle::{Bundle, State, key};
use bundle::chunk;
use object_store::ObjectStore;
use object_store::memory::InMemory;
use prost::Message;
use proto::batch_v1::{CronJob, Job};
use proto::core_v1::{Namespace, PodTemplate};
use proto::raftsman_v1::BundleIndex;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::part::Part;
use super::pool::object_key;
use super::storage::FileStore;
use super::sweep::{Announcement, announcement_key};
use super::*;
use crate::blobs::{Backend, Bucket};
use crate::files::links::Links;

const CLUSTER: &str = "cluster-uid";
const DAY: i64 = 86_400;

#[derive(Debug)]
struct Memory(Arc<InMemory>);

impl Bucket for Memory {
    fn id(&self) -> String {
        "memory".to_owned()
    }

    fn open(&self, _: Duration) -> std::io::Result<Arc<dyn ObjectStore>> {
        Ok(self.0.clone())
    }

    fn describe(&self, error: &object_store::Error) -> String {
        error.to_string()
    }
}

fn bucket() -> Backend {
    Backend::Bucket(Arc::new(Memory(Arc::new(InMemory::new()))))
}

/// A chunk that is large enough to be shared.
fn content(seed: u8) -> Vec<u8> {
    vec![seed; 64 << 10]
}

fn part(seed: u8) -> Part {
    Part::Chunk(chunk::describe(&content(seed)))
}

/// A cluster with the namespace `team`.
struct Site {
    folder: TempDir,
    backend: Backend,
    catalog: Catalog,
    /// By name: the key and the value of a record.
    records: BTreeMap<String, (String, Bundle)>,
}

impl Site {
    fn new() -> Site {
        let folder = tempfile::tempdir().unwrap();
        let backend = Backend::Directory(folder.path().join("files"));
        let mut site = Site { folder, backend, catalog: Catalog::default(), records: BTreeMap::new() };
        for (name, uid) in [("kube-system", CLUSTER), ("team", "team-uid")] {
            site.add::<Namespace>(&json!({"metadata": {"name": name, "uid": uid}}));
        }
        site
    }

    fn directory(&self, name: &str) -> Backend {
        Backend::Directory(self.folder.path().join(name))
    }

    fn store(&self) -> FileStore {
        FileStore::new(self.backend.clone(), CLUSTER)
    }

    fn add<K: api::kind::Kind>(&mut self, object: &Value) {
        let object = proto::json::decode::<K>(object.to_string().as_bytes()).unwrap().value;
        let value = storage::wrap(&K::INFO.api_version(), K::INFO.kind, &object.encode_to_vec());
        self.catalog.visit(&storage::key(DEFAULT_PREFIX, K::INFO, "team", "name"), &value);
    }

    /// Stores an upload, or a result if `name` starts with that word. Returns a Pod template that names it.
    async fn bundle(&mut self, name: &str, seeds: &[u8]) -> Value {
        let index = BundleIndex { chunks: seeds.iter().map(|seed| chunk::describe(&content(*seed))).collect() };
        let digest = chunk::digest(&index);
        let directory = uuid::Uuid::new_v4().to_string();
        let store = self.store();
        let mut parts = vec![(Part::Index(digest.clone()), index.encode_to_vec())];
        parts.extend(seeds.iter().map(|seed| (part(*seed), chunk::compress(&content(*seed)))));
        for (part, data) in parts {
            store.storage.put(&store.key(&directory, &part.name()), &part, data).await.unwrap();
        }
        let id = if name.starts_with("result") { format!("{name}/x/pod") } else { digest.clone() };
        let template = json!({"spec": {"containers": [{"stdinUpload": digest}]}});
        let copies = vec!["old".to_owned()];
        let bundle = Bundle { state: State::Sealed, digest, directory, name: name.into(), copies, ..Bundle::default() };
        self.catalog.visit(&key("team-uid", &id), &serde_json::to_vec(&bundle).unwrap());
        self.records.insert(name.to_owned(), (key("team-uid", &id), bundle));
        template
    }

    /// Stores an upload, and a CronJob of the same name that needs it.
    async fn cron_job(&mut self, name: &str, seeds: &[u8]) {
        let spec = json!({"jobTemplate": {"spec": {"template": self.bundle(name, seeds).await}}});
        self.add::<CronJob>(&json!({"metadata": {"name": name, "namespace": "team"}, "spec": spec}));
    }

    fn file(&self, name: &str, seed: u8) -> std::path::PathBuf {
        let store = self.store();
        store.storage.path(&store.key(&self.records[name].1.directory, &part(seed).name())).unwrap()
    }

    fn saver(&self, label: &str, included: &[Content]) -> Saver {
        let name = ListName { label: label.to_owned(), revision: 7 };
        Saver::new(&self.catalog, &included.iter().copied().collect(), name)
    }

    fn access(&self) -> Access {
        Access { stores: vec![self.backend.clone()], peers: None }
    }

    async fn save(&self, pool: &Pool, label: &str, included: &[Content]) -> Report {
        self.saver(label, included).attempt(pool, &self.access(), Limits::default(), 0).await
    }

    async fn restore_into(&self, pool: &Pool, target: &Backend) -> Placement {
        restore(&self.catalog, pool, &Contents::new(), target.clone()).await.unwrap()
    }

    fn restored(&self, placement: &Placement, name: &str) -> Bundle {
        let (key, bundle) = &self.records[name];
        serde_json::from_slice(&placement.edit(key, &serde_json::to_vec(bundle).unwrap()).unwrap()).unwrap()
    }
}

fn labels(labels: &[&str]) -> BTreeSet<String> {
    labels.iter().map(|label| (*label).to_owned()).collect()
}

#[tokio::test]
async fn the_default_is_what_can_still_run_and_the_rest_is_on_request() {
    let mut site = Site::new();
    site.cron_job("nightly", &[1]).await;
    let template = site.bundle("template", &[2]).await;
    site.add::<PodTemplate>(&json!({"metadata": {"name": "t", "namespace": "team"}, "template": template}));
    for (name, seed, condition) in [("waiting", 3, "Suspended"), ("done", 4, "Complete")] {
        let spec = json!({"template": site.bundle(name, &[seed]).await});
        let status = json!({"conditions": [{"type": condition, "status": "True"}]});
        site.add::<Job>(&json!({"metadata": {"name": name, "namespace": "team"}, "spec": spec, "status": status}));
    }
    site.bundle("result", &[5]).await;
    let names = |included: &[Content]| {
        let saver = site.saver("a", included);
        let names: Vec<&str> = saver.missing().iter().map(|item| item.name.as_str()).collect();
        names.join(" ")
    };
    assert_eq!(names(&[]), "nightly template waiting");
    assert_eq!(names(&[Content::Uploads]), "nightly template waiting done");
    assert_eq!(names(&[Content::Results, Content::Checkpoints]), "nightly template waiting result");
}

#[tokio::test]
async fn files_are_linked_and_a_damaged_one_is_found_and_replaced() {
    let mut site = Site::new();
    site.cron_job("nightly", &[1, 2]).await;
    let pool = Pool::new(site.directory("pool"));
    assert!(site.save(&pool, "a", &[]).await.complete);
    let pooled = pool.storage.path(&object_key(&part(1).pool_name())).unwrap();
    assert_eq!(pooled.metadata().unwrap().ino(), site.file("nightly", 1).metadata().unwrap().ino());
    assert!(pool.check(&site.catalog, &Contents::new()).await.unwrap().complete);

    fs::remove_file(&pooled).unwrap();
    fs::write(&pooled, "damaged").unwrap();
    let problem = pool.check(&site.catalog, &Contents::new()).await.unwrap().problem();
    assert!(problem.contains("of CronJob nightly in namespace team") && problem.contains("damaged: "), "{problem}");
    assert!(site.save(&pool, "b", &[]).await.complete);
    assert!(pool.check(&site.catalog, &Contents::new()).await.unwrap().complete);
}

#[tokio::test]
async fn a_retry_takes_what_one_store_lacks_from_a_bucket_that_links_it() {
    let mut site = Site::new();
    site.cron_job("nightly", &[1, 2]).await;
    fs::write(site.file("nightly", 2), "damaged").unwrap();
    let pool = Pool::new(bucket());
    let mut saver = site.saver("a", &[]);
    let report = saver.attempt(&pool, &site.access(), Limits::default(), 0).await;
    assert_eq!((report.complete, &report.missing[0].needed_by[..]), (false, &["CronJob nightly".to_owned()][..]));
    assert_eq!(pool.states(&["a".to_owned()]).await.unwrap(), [SnapshotState::Incomplete]);
    assert!(site.file("nightly", 2).exists(), "a backup deletes nothing");

    let other = bucket();
    let store = FileStore::new(other.clone(), CLUSTER);
    let links = Links::from([(part(2).name(), "owner".to_owned())]);
    store.put_links(&site.records["nightly"].1.directory, &links).await.unwrap();
    store.storage.put(&store.key("owner", &part(2).name()), &part(2), chunk::compress(&content(2))).await.unwrap();
    let access = Access { stores: vec![site.backend.clone(), other], peers: None };
    assert!(saver.attempt(&pool, &access, Limits::default(), 0).await.complete);
    let states = pool.states(&["b", "a", "older"].map(str::to_owned)).await.unwrap();
    assert_eq!(states, [SnapshotState::Unlisted, SnapshotState::Complete]);
}

#[tokio::test]
async fn copying_stops_at_the_floor_and_continues_after_its_time() {
    let mut site = Site::new();
    site.backend = bucket();
    site.cron_job("nightly", &[1, 2, 3]).await;
    let pool = Pool::new(site.directory("pool"));
    let mut saver = site.saver("a", &[]);
    let full = saver.attempt(&pool, &site.access(), Limits { floor_bytes: u64::MAX, time: None }, 0).await;
    assert!(full.problem().contains("not enough space"), "{full:?}");
    let hurried = Limits { floor_bytes: 0, time: Some(Duration::ZERO) };
    let mut outcomes = Vec::new();
    for _ in 0..4 {
        outcomes.push(saver.attempt(&pool, &site.access(), hurried, 0).await.complete);
    }
    assert_eq!((outcomes[0], outcomes[3]), (false, true));
}

#[tokio::test]
async fn a_sweep_spares_what_a_kept_or_an_unpublished_snapshot_lists() {
    let mut old = Site::new();
    old.cron_job("nightly", &[1, 2]).await;
    let mut new = Site::new();
    new.cron_job("nightly", &[2, 3]).await;
    let pool = Pool::new(bucket());
    old.save(&pool, "old", &[]).await;
    new.save(&pool, "new", &[]).await;
    assert_eq!(pool.objects().await.unwrap().len(), 5);

    pool.sweep(&labels(&[]), &labels(&["old"]), 60).await.unwrap();
    assert_eq!(pool.objects().await.unwrap().len(), 3);
    pool.sweep(&labels(&["new"]), &labels(&[]), 2 * DAY).await.unwrap();
    assert!(pool.check(&new.catalog, &Contents::new()).await.unwrap().complete);
    pool.sweep(&labels(&[]), &labels(&[]), 2 * DAY).await.unwrap();
    assert!(!pool.exists().await.unwrap());
}

#[tokio::test]
async fn a_writer_does_not_count_on_an_object_that_another_server_is_deleting() {
    let mut site = Site::new();
    site.cron_job("nightly", &[1]).await;
    let pool = Pool::new(bucket());
    let announcement = Announcement { time: 0, objects: BTreeSet::from([part(1).pool_name()]) };
    pool.write_document(&announcement_key("other.json"), &announcement).await.unwrap();
    let mut saver = site.saver("a", &[]);
    assert!(!saver.attempt(&pool, &site.access(), Limits::default(), 0).await.complete);
    assert_eq!(pool.states(&["a".to_owned()]).await.unwrap(), [SnapshotState::Incomplete]);

    // That server deletes the object, and is killed.
    pool.storage.delete(&object_key(&part(1).pool_name())).await.unwrap();
    assert!(saver.attempt(&pool, &site.access(), Limits::default(), DAY).await.complete);
    assert!(pool.check(&site.catalog, &Contents::new()).await.unwrap().complete);
}

#[tokio::test]
async fn a_restore_stores_shared_chunks_once_and_marks_what_it_lacks() {
    let mut site = Site::new();
    site.cron_job("first", &[1, 2]).await;
    site.cron_job("second", &[1, 3]).await;
    site.bundle("result", &[4]).await;
    let pool = Pool::new(site.directory("pool"));
    site.save(&pool, "a", &[]).await;
    for target in [site.directory("new"), bucket()] {
        let store = FileStore::new(target.clone(), CLUSTER);
        // The second round repeats the restore.
        for _ in 0..2 {
            let placement = site.restore_into(&pool, &target).await;
            let Report { complete, whole, omitted, .. } = placement.report;
            assert_eq!((complete, whole, omitted), (true, 2, 1));
            let [first, second, result] = ["first", "second", "result"].map(|name| site.restored(&placement, name));
            assert_eq!((first.lost, second.lost, result.lost), (false, false, true));
            assert!(first.copies.is_empty() && result.copies.is_empty());
            assert_eq!(second.has_links, store.storage.is_bucket());
            match store.find(&second.directory, &part(1)).await.unwrap().unwrap().path {
                Some(path) => assert_eq!(path.metadata().unwrap().nlink(), 2),
                None => assert!(!store.names(&second.directory).await.unwrap().contains(&part(1).name())),
            }
        }
    }
    let alone = site.restore_into(&Pool::new(site.directory("absent")), &site.directory("empty")).await;
    assert_eq!((alone.report.missing.len(), site.restored(&alone, "first").lost), (2, true));
    assert!(!site.folder.path().join("absent").exists() && !site.folder.path().join("empty").exists());
}

#[tokio::test]
async fn a_restore_overwrites_nothing_in_an_existing_store() {
    let mut site = Site::new();
    site.cron_job("damaged", &[1, 2]).await;
    site.cron_job("lagging", &[3, 4]).await;
    site.bundle("result", &[5]).await;
    let pool = Pool::new(bucket());
    site.save(&pool, "a", &[]).await;
    fs::write(site.file("damaged", 1), "damaged").unwrap();
    fs::remove_file(site.file("lagging", 3)).unwrap();

    let placement = site.restore_into(&pool, &site.backend).await;
    assert!(placement.report.complete && !site.restored(&placement, "result").lost);
    assert!(site.file("lagging", 3).exists());
    assert_eq!(fs::read(site.file("damaged", 1)).unwrap(), b"damaged");
    let moved = site.restored(&placement, "damaged").directory;
    assert_ne!(moved, site.records["damaged"].1.directory);
    assert_eq!(site.store().names(&moved).await.unwrap().len(), 3);
    assert_eq!(site.restored(&site.restore_into(&pool, &site.backend).await, "damaged").directory, moved);
}

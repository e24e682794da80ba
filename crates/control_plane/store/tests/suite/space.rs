//! Space: the quota, a disk that fills up, and history that is forgotten by itself.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::harness::{Running, eventually, run};
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{
    AlarmRequest, AlarmType, CompactionRequest, DefragmentRequest, DeleteRangeRequest, PutRequest, RangeRequest,
    StatusRequest,
};
use tonic::{Code, Status};

fn config(dir: &Path) -> store::Config {
    store::Config { name: "a".into(), data_dir: dir.to_owned(), ..Default::default() }
}

async fn put(store: &Running, key: String) -> Result<(), Status> {
    let value: Vec<u8> = (0..100_000).map(|_| rand::random()).collect();
    store.kv().put(PutRequest { key: key.into(), value: value.into(), ..Default::default() }).await.map(|_| ())
}

fn no_space(status: &Status) {
    assert_eq!(
        (status.code(), status.message()),
        (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded")
    );
}

/// Puts until it is refused; answers how many were taken.
async fn fill(store: &Running, most: usize) -> usize {
    for n in 0..most {
        if let Err(refused) = put(store, format!("key{n}")).await {
            no_space(&refused);
            return n;
        }
        // The sizes are looked at every second.
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("never refused");
}

async fn alarms(store: &Running) -> Vec<AlarmType> {
    let alarms = store.maintenance().alarm(AlarmRequest::default()).await.unwrap().into_inner().alarms;
    alarms.iter().map(|alarm| alarm.alarm()).collect()
}

async fn make_room(store: &Running) {
    let all = DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
    let revision = store.kv().delete_range(all).await.unwrap().into_inner().header.unwrap().revision;
    store.kv().compact(CompactionRequest { revision, physical: true }).await.unwrap();
    store.maintenance().defragment(DefragmentRequest {}).await.unwrap();
    for alarm in store.maintenance().alarm(AlarmRequest::default()).await.unwrap().into_inner().alarms {
        let action = AlarmAction::Deactivate.into();
        let disarm = AlarmRequest { action, member_id: alarm.member_id, alarm: alarm.alarm };
        store.maintenance().alarm(disarm).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn beyond_its_quota_a_store_refuses_to_grow() {
    let dir = tempfile::tempdir().unwrap();
    let quota_bytes = 4 << 20;
    let store = run(store::Config { quota_bytes, ..config(dir.path()) }).await.unwrap();
    let status = store.maintenance().status(StatusRequest {}).await.unwrap().into_inner();
    assert_eq!(status.db_size_quota, quota_bytes);
    assert!(fill(&store, 600).await >= 30);
    assert_eq!(alarms(&store).await, [AlarmType::Nospace]);
    // Reads, deletions and compactions go on, and make room again.
    assert_eq!(store.get("key0").await.count, 1);
    make_room(&store).await;
    put(&store, "again".into()).await.unwrap();
    assert!(alarms(&store).await.is_empty());
    store.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compacted_data_is_reclaimed_before_the_alarm() {
    let dir = tempfile::tempdir().unwrap();
    let store = run(store::Config { quota_bytes: 8 << 20, ..config(dir.path()) }).await.unwrap();
    for _ in 0..60 {
        put(&store, "key".into()).await.unwrap();
    }
    let status = async || store.maintenance().status(StatusRequest {}).await.unwrap().into_inner();
    let revision = status().await.header.unwrap().revision;
    store.kv().compact(CompactionRequest { revision, physical: true }).await.unwrap();
    eventually(async || match status().await.db_size {
        ..2_000_000 => Ok(()),
        size => Err(size),
    })
    .await;
    store.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_few_large_entries_cause_a_snapshot_and_are_purged() {
    let dir = tempfile::tempdir().unwrap();
    let config = || store::Config { quota_bytes: 32 << 20, ..config(dir.path()) };
    let store = run(config()).await.unwrap();
    store.put("key", "kept").await;
    let newest_snapshot = || {
        let names = std::fs::read_dir(dir.path().join("snapshots")).unwrap().map(|entry| entry.unwrap().file_name());
        names.filter_map(|name| name.to_str()?.split_once('.')?.0.parse::<u64>().ok()).max()
    };
    for _ in 0..2 {
        let before = newest_snapshot();
        // These fill the log, but not the state.
        for _ in 0..5 {
            let absent = DeleteRangeRequest { key: vec![b'x'; 900_000].into(), ..Default::default() };
            store.kv().delete_range(absent).await.unwrap();
        }
        wait(|| newest_snapshot() > before).await;
    }
    store.stop().await.unwrap();
    let (options, path) = (rocksdb::Options::default(), dir.path().join("log"));
    let log = rocksdb::DB::open_cf_for_read_only(&options, path, ["entries"], false).unwrap();
    let entries = log.iterator_cf(log.cf_handle("entries").unwrap(), rocksdb::IteratorMode::Start).count();
    assert!((5..10).contains(&entries), "{entries}");
    drop(log);
    let store = run(config()).await.unwrap();
    assert_eq!(store.get("key").await.kvs[0].value, "kept");
    store.stop().await.unwrap();
}

/// A small file system of its own.
struct Disk(tempfile::TempDir);

impl Disk {
    fn new(size: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &format!("size={size}"), "tmpfs"]).arg(dir.path());
        assert!(mount.status().unwrap().success(), "this test mounts a tmpfs, which root may");
        Self(dir)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let unmounted = Command::new("umount").arg("-l").arg(self.0.path()).status();
        assert!(unmounted.is_ok_and(|status| status.success()));
    }
}

/// Writes end while a twentieth of the disk is free, whoever fills it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_others_fill_raises_the_alarm_while_there_is_room_for_it() {
    let disk = Disk::new("400m");
    let store = run(config(&disk.0.path().join("store"))).await.unwrap();
    put(&store, "first".into()).await.unwrap();
    let ballast = disk.0.path().join("store/ballast");
    let has_ballast = || ballast.metadata().is_ok_and(|file| file.len() > 0);
    wait(has_ballast).await;
    std::fs::write(disk.0.path().join("others"), vec![1; 310 << 20]).unwrap();
    fill(&store, 600).await;
    assert_eq!(alarms(&store).await, [AlarmType::Nospace]);
    assert_eq!(store.get("first").await.count, 1);
    // Fuller still, the ballast goes.
    let mut more = 0;
    while has_ballast() {
        assert!(more < 60, "the ballast stays");
        std::fs::write(disk.0.path().join(format!("more{more}")), vec![1; 1 << 20]).unwrap();
        more += 1;
        tokio::time::sleep(Duration::from_millis(1200)).await;
    }
    std::fs::remove_file(disk.0.path().join("others")).unwrap();
    wait(has_ballast).await;
    // The alarm clears by itself.
    let cleared = async {
        while !alarms(&store).await.is_empty() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), cleared).await.unwrap();
    put(&store, "again".into()).await.unwrap();
    store.stop().await.unwrap();
}

async fn wait(done: impl Fn() -> bool) {
    for _ in 0..600 {
        if done() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("not within a minute");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_is_forgotten_by_itself() {
    let dir = tempfile::tempdir().unwrap();
    let auto_compaction = store::AutoCompaction::parse("periodic", "1s").unwrap();
    let store = run(store::Config { auto_compaction, ..config(dir.path()) }).await.unwrap();
    for n in 0..10 {
        store.put("key", &n.to_string()).await;
    }
    let old = || RangeRequest { key: "key".into(), revision: 3, ..Default::default() };
    for _ in 0..600 {
        if let Err(status) = store.kv().range(old()).await {
            assert_eq!(status.message(), "etcdserver: mvcc: required revision has been compacted");
            assert_eq!(store.get("key").await.kvs[0].value, "9");
            return store.stop().await.unwrap();
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("it is never compacted");
}

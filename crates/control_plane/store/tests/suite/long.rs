//! A run that is long enough for snapshots and purges.

use crate::harness::start_with;
use proto::etcdserverpb::{CompactionRequest, PutRequest, RangeRequest};

/// Entries between snapshots: there are several of them.
const SNAPSHOT_ENTRIES: u64 = 1000;

const WRITERS: i64 = 64;

/// Puts of one writer, to half as many keys.
const PUTS: i64 = 120;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_and_purges_lose_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let store = start_with(dir.path(), SNAPSHOT_ENTRIES).await;
    let writers = (0..WRITERS).map(|writer| {
        let mut kv = store.kv();
        tokio::spawn(async move {
            for n in 0..PUTS {
                let key = format!("k/{writer:02}/{:03}", n % (PUTS / 2));
                let put = PutRequest { key: key.into(), value: format!("{n}").into(), ..Default::default() };
                kv.put(put).await.unwrap();
            }
        })
    });
    for writer in writers.collect::<Vec<_>>() {
        writer.await.unwrap();
    }
    let revision = WRITERS * PUTS + 1;
    store.kv().compact(CompactionRequest { revision, physical: true }).await.unwrap();
    let all = RangeRequest { key: "k/".into(), range_end: "k0".into(), ..Default::default() };
    let before = store.kv().range(all.clone()).await.unwrap().into_inner();
    assert_eq!((before.count, before.header.unwrap().revision), (WRITERS * PUTS / 2, revision));
    // The next one may be in the making, or the one before on its way out.
    let snapshots = || std::fs::read_dir(dir.path().join("snapshots")).unwrap().count();
    let begun = std::time::Instant::now();
    while snapshots() != 1 {
        assert!(begun.elapsed().as_secs() < 60, "{} snapshots, not only the newest", snapshots());
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    store.stop().await.unwrap();
    let store = start_with(dir.path(), SNAPSHOT_ENTRIES).await;
    let after = store.kv().range(all).await.unwrap().into_inner();
    assert_eq!((after.kvs, after.count), (before.kvs, before.count));
    store.stop().await.unwrap();
}

//! The leases of Events, and the limit on their number.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::core_v1::Event;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::lease_client::LeaseClient;
use proto::etcdserverpb::{LeaseRevokeRequest, PutRequest, RangeRequest};
use proto::raftsman_v1 as pb;
use proto::raftsman_v1::commit_service_client::CommitServiceClient;
use serde_json::json;

use crate::face;
use crate::plane::{self, Plane};

/// Creates `count` Events of each name prefix and type, all in one Commit.
async fn record(plane: &Plane, batches: &[(&str, &str, usize)]) {
    let mut writes = Vec::new();
    for (prefix, kind, count) in batches {
        for number in 0..*count {
            let metadata = Some(plane::meta("default", &format!("{prefix}.{number}")));
            let event = Event { metadata, r#type: (*kind).to_owned(), ..Event::default() };
            writes.push(plane::create(pb::object::Object::Event(event.into())));
        }
    }
    let groups = writes.chunks(50).map(|writes| pb::Group { writes: writes.to_vec(), ..Default::default() }).collect();
    let mut client = CommitServiceClient::new(plane.channel.clone());
    let response = client.commit(pb::CommitRequest { groups, ..Default::default() }).await.expect("a response");
    assert_eq!(response.into_inner().groups.into_iter().find_map(|result| result.error), None);
}

/// The number of stored Events with this name prefix, by lease.
async fn leases(plane: &Plane, prefix: &str) -> BTreeMap<i64, usize> {
    let [key, range_end] = ['.', '/'].map(|last| format!("/registry/events/default/{prefix}{last}").into());
    let mut kv = KvClient::new(plane.store_channel());
    let found = kv.range(RangeRequest { key, range_end, ..Default::default() }).await.expect("a response");
    let mut counts = BTreeMap::new();
    found.into_inner().kvs.iter().for_each(|kv| *counts.entry(kv.lease).or_default() += 1);
    counts
}

async fn only_lease(plane: &Plane, prefix: &str) -> i64 {
    let ids: Vec<i64> = leases(plane, prefix).await.into_keys().collect();
    assert!(ids.len() == 1 && ids[0] != 0, "{prefix}: {ids:?}");
    ids[0]
}

async fn wait_until_gone(plane: &Plane, prefix: &str) {
    let gone = async {
        while !leases(plane, prefix).await.is_empty() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), gone).await.expect(prefix);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_has_at_most_a_thousand_events_of_one_type_and_is_replaced_when_revoked() {
    let plane = plane::start().await;
    record(&plane, &[("alert", "Warning", 7), ("burst", "Normal", 2100)]).await;
    let (warnings, normal) = (only_lease(&plane, "alert").await, leases(&plane, "burst").await);
    let mut sizes: Vec<usize> = normal.values().copied().collect();
    sizes.sort_unstable();
    assert!(sizes.iter().sum::<usize>() == 2100 && sizes.last() <= Some(&1000) && sizes.len() < 10, "{sizes:?}");
    assert!(!normal.contains_key(&warnings) && !normal.contains_key(&0));

    let (patch, body) = ([("content-type", "application/merge-patch+json")], json!({"count": 2}).to_string());
    let repeated = face::send(plane.address, "PATCH", "/api/v1/namespaces/default/events/alert.0", &patch, body).await;
    assert_eq!((repeated.code, only_lease(&plane, "alert").await), (200, warnings));

    let mut store = LeaseClient::new(plane.store_channel());
    store.lease_revoke(LeaseRevokeRequest { id: warnings }).await.expect("revoked");
    record(&plane, &[("later", "Warning", 1)]).await;
    assert_ne!(only_lease(&plane, "later").await, warnings);
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_that_start_later_revoke_the_oldest_leases_and_warnings_last() {
    // The limit would delete the Events of other tests from a shared store.
    if std::env::var_os("RAFTSMAN_TEST_ETCD").is_some() {
        return;
    }
    let mut plane = plane::start().await;
    for batch in
        [("warning", "Warning", 100), ("shared", "Normal", 1000), ("old", "Normal", 1000), ("new", "Normal", 100)]
    {
        record(&plane, &[batch]).await;
    }
    let foreign = PutRequest { key: "foreign".into(), lease: only_lease(&plane, "shared").await, ..Default::default() };
    KvClient::new(plane.store_channel()).put(foreign).await.expect("stored");
    for _ in 0..2 {
        plane.another_with(apiserver::Config { max_events: Some(2000), ..Default::default() }).await;
    }
    wait_until_gone(&plane, "old").await;
    for kept in ["warning", "shared", "new"] {
        only_lease(&plane, kept).await;
    }
    record(&plane, &[("flood", "Warning", 900)]).await;
    wait_until_gone(&plane, "new").await;
    wait_until_gone(&plane, "warning").await;
    only_lease(&plane, "shared").await;
}

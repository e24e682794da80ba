//! Quotas are exact within a Commit and across API servers.

use client::{Client, Group, GroupResult, Write};
use futures::future::join_all;
use proto::core_v1::{ConfigMap, Pod, ResourceQuota};
use proto::meta_v1::DeleteOptions;
use serde_json::{Value, json};
use tests::members::{Members, Program, Setup};

use super::{has, kubectl, pod, quota, wait_for_usage};

fn decode<T: proto::json::Json>(mut object: Value) -> T {
    object["metadata"]["namespace"] = json!("default");
    proto::json::decode(object.to_string().as_bytes()).unwrap().value
}

fn new_pod(name: &str) -> Write {
    Write::create(decode::<Pod>(pod(name, json!({}), json!({}))))
}

fn group(writes: impl IntoIterator<Item = Write>) -> Group {
    Group { writes: writes.into_iter().collect(), ..Group::default() }
}

fn pods(prefix: &str, count: usize) -> Group {
    group((0..count).map(|number| new_pod(&format!("{prefix}-{number}"))))
}

async fn codes(server: &Client, groups: Vec<Group>) -> Vec<i32> {
    let code = |result| match result {
        GroupResult::Committed { .. } => 200,
        GroupResult::Refused { status, .. } => status.code,
        GroupResult::Unknown { error } => panic!("{error}"),
    };
    server.commit(groups).await.unwrap().into_iter().map(code).collect()
}

#[test]
fn quotas_are_exact_in_commits_and_across_servers() {
    let mut members = Members::start_with(Setup { count: 2, ..Setup::of(Program::Server) });
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let servers = [0, 1].map(|index| {
            let config = client::Config::from_kubeconfig(members.admin(index, "default").kubeconfig()).unwrap();
            Client::connect(&client::Config { servers: vec![members.api_url(index)], source: None, ..config }).unwrap()
        });
        servers[0].create(decode::<ResourceQuota>(quota("q", json!({"pods": "50"})))).await.unwrap();
        groups_are_charged_together(&servers[1]).await;
        concurrent_creates_fill_the_quota(&servers).await;
        a_group_may_use_what_it_removes(&servers[0]).await;
        a_new_quota_applies_on_the_other_server_at_once(&servers).await;
    });
    let admin = members.admin(0, "default");
    wait_for_usage(&admin, "q", &json!({"pods": "50"}));
    members.kill(0);
    members.restart(0);
    let dry_run = "run late --image=none --dry-run=server";
    tests::patience::eventually(tests::patience::seconds(120), || match kubectl(&admin, dry_run).fails(1) {
        error if error.contains("exceeded quota: q, requested: pods=1, used: pods=50") => Ok(()),
        error => Err(error),
    });
    kubectl(&admin, "delete pod a-1").ok();
    for _ in 0..2 {
        has(&kubectl(&admin, dry_run).ok(), &["pod/late created"]);
    }
    wait_for_usage(&admin, "q", &json!({"pods": "49"}));
}

/// Leaves 20 Pods.
async fn groups_are_charged_together(server: &Client) {
    // Groups are charged in order only if the server's cache does not change under them. A read brings it up to date.
    server.get::<ResourceQuota>("default", "q").await.unwrap();
    assert_eq!(
        codes(server, vec![pods("a", 10), pods("b", 41), pods("c", 5), pods("d", 36)]).await,
        [200, 403, 200, 403]
    );
    // The first group fits the quota and fails in the store, because a name is taken. The second needs its room.
    let mut failing = pods("e", 32);
    failing.writes.push(new_pod("a-0"));
    assert_eq!(codes(server, vec![failing, pods("f", 5)]).await, [409, 200]);
}

async fn concurrent_creates_fill_the_quota(servers: &[Client; 2]) {
    let creates = (0..60).map(|number| codes(&servers[number % 2], vec![pods(&format!("racing-{number}"), 1)]));
    let mut codes = join_all(creates).await.concat();
    codes.sort_unstable();
    assert_eq!(codes, [[200; 30], [403; 30]].concat());
}

async fn a_group_may_use_what_it_removes(server: &Client) {
    let delete = Write::delete(new_pod("any").kind(), "default", "a-0", DeleteOptions::default());
    assert_eq!(codes(server, vec![group([delete.clone(), new_pod("g"), new_pod("h")])]).await, [403]);
    assert_eq!(codes(server, vec![group([delete, new_pod("g")]), group([new_pod("h")])]).await, [200, 403]);
}

async fn a_new_quota_applies_on_the_other_server_at_once(servers: &[Client; 2]) {
    for round in 0..10 {
        let (first, second) = (&servers[round % 2], &servers[1 - round % 2]);
        let map = || vec![group([Write::create(decode::<ConfigMap>(json!({"metadata": {"generateName": "map-"}})))])];
        let limit = Write::create(decode::<ResourceQuota>(quota("maps", json!({"configmaps": "0"}))));
        let lift = Write::delete(limit.kind(), "default", "maps", DeleteOptions::default());
        assert_eq!([codes(first, vec![group([limit])]).await, codes(second, map()).await], [[200], [403]]);
        assert_eq!([codes(first, vec![group([lift])]).await, codes(second, map()).await], [[200], [200]]);
    }
}

//! The order and the maximum length of a queue, within a Commit and across API servers.

use std::process::Command;

use client::{Group, GroupResult, Write};
use futures::future::join_all;
use proto::batch_v1::Job;
use proto::kueue_v1beta2::LocalQueue;
use serde_json::{Value, json};
use tests::members::{Members, Program, Setup};
use tests::process::{Ran, binary};

use super::{cluster_queue, flavor, has, job, kubectl, list, local_queue, place, pod, send, with};

fn decode<T: proto::json::Json>(object: Value) -> T {
    let object = with(object, json!({"metadata": {"namespace": "default"}}));
    proto::json::decode(object.to_string().as_bytes()).unwrap().value
}

fn group(names: impl IntoIterator<Item = String>, queue: &str) -> Group {
    let writes = names.into_iter().map(|name| Write::create(decode::<Job>(job(&name, queue))));
    Group { writes: writes.collect(), ..Group::default() }
}

fn names(prefix: &str, count: usize) -> impl Iterator<Item = String> {
    (0..count).rev().map(move |number| format!("{prefix}-{number}"))
}

fn outcomes(results: Vec<GroupResult>) -> Vec<i32> {
    let code = |result| match result {
        GroupResult::Committed { .. } => 200,
        GroupResult::Refused { status, .. } => status.code,
        GroupResult::Unknown { error } => panic!("{error}"),
    };
    results.into_iter().map(code).collect()
}

#[test]
fn order_and_length_are_exact_across_servers() {
    let members = Members::start_with(Setup { count: 2, ..Setup::of(Program::Server) });
    let admin = members.admin(0, "default");
    let limited =
        with(cluster_queue("limited", 0), json!({"metadata": {"annotations": {"raftsman.io/max-length": "25"}}}));
    let locals = [local_queue("left", "limited"), local_queue("right", "limited")];
    admin.create(&list([flavor(), cluster_queue("full", 0), limited].into_iter().chain(locals)));
    let expected = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let servers = [0, 1].map(|index| {
            let config = client::Config::from_kubeconfig(members.admin(index, "default").kubeconfig()).unwrap();
            client::Client::connect(&client::Config { servers: vec![members.api_url(index)], source: None, ..config })
                .unwrap()
        });
        fill_concurrently(&servers).await;
        submit_in_turns(&servers).await
    });
    let mut jobs = admin.list("jobs", "kueue.x-k8s.io/queue-name=default");
    jobs.sort_by_key(|job| job["status"]["queue"]["sequence"].as_i64().unwrap());
    assert_eq!(jobs.iter().map(|job| job["metadata"]["name"].as_str().unwrap()).collect::<Vec<_>>(), expected);

    let rejected = send(&admin, "create", &list([job("late", "left"), pod("late", "right")])).fails(1);
    assert_eq!(rejected.matches("ClusterQueue limited is full: its maximum length is 25").count(), 2, "{rejected}");
    has(&kubectl(&admin, "label job turn-0 --overwrite kueue.x-k8s.io/queue-name=left").fails(1), "is full");
    kubectl(&admin, "label job three-0 an=update").ok();
    kubectl(&admin, "delete job three-0").ok();
    admin.create(&with(job("late", "left"), json!({"spec": {"dependsOn": [{"name": "awaited"}]}})));
    has(&send(&admin, "create", &job("late", "left")).fails(1), "AlreadyExists");
    has(&send(&admin, "create", &job("unrelated", "left")).fails(1), "is full");
    admin.create(&job("awaited", "left"));
}

async fn fill_concurrently(servers: &[client::Client; 2]) {
    // Groups get the places in order only if the server's cache does not change under them. A read brings it up to date.
    servers[0].get::<LocalQueue>("default", "right").await.unwrap();
    let groups =
        vec![group(names("three", 3), "left"), group(names("many", 23), "right"), group(names("two", 2), "right")];
    assert_eq!(outcomes(servers[0].commit(groups).await.unwrap()), [200, 403, 200]);
    let creates = names("racing", 40).enumerate().map(|(index, name)| {
        servers[index % 2].commit(vec![group([name], if index % 4 < 2 { "left" } else { "right" })])
    });
    let mut codes = outcomes(join_all(creates).await.into_iter().flat_map(Result::unwrap).collect());
    codes.sort_unstable();
    assert_eq!(codes, [[200; 20], [403; 20]].concat());
}

/// Returns the names in the order of submission. The Jobs have no label, so each must see the new LocalQueue.
async fn submit_in_turns(servers: &[client::Client; 2]) -> Vec<String> {
    servers[0].create(decode::<LocalQueue>(local_queue("default", "full"))).await.unwrap();
    for (index, name) in names("turn", 10).enumerate() {
        servers[(index + 1) % 2].create(decode::<Job>(job(&name, ""))).await.unwrap();
    }
    let groups = vec![group(names("z", 5), ""), group(names("a", 5), "")];
    assert_eq!(outcomes(servers[1].commit(groups).await.unwrap()), [200, 200]);
    names("turn", 10).chain(names("z", 5)).chain(names("a", 5)).collect()
}

#[test]
fn the_order_survives_a_restore() {
    let mut members = Members::start_with(Setup { count: 1, ..Setup::of(Program::Server) });
    let admin = members.admin(0, "default");
    admin.create(&list([
        flavor(),
        cluster_queue("full", 0),
        local_queue("full", "full"),
        job("z", "full"),
        job("b", "full"),
    ]));
    let file = members.folder().join("backup.snap");
    let mut save = Command::new(binary("raftsman"));
    save.args(["snapshot", "save", "--store-endpoints", &members.client_url(0)]).arg(&file);
    Ran::run(save.arg("--pki-dir").arg(members.pki().join("a"))).ok();
    members.kill(0);
    std::fs::remove_dir_all(members.data_dir(0).join("store")).unwrap();
    let mut restore = Command::new(binary("raftsman"));
    restore.args(["snapshot", "restore", "--no-pause", "--name", "a"]).arg(&file);
    Ran::run(restore.arg("--data-dir").arg(members.data_dir(0))).ok();
    members.restart(0);
    admin.create(&job("a", "full"));
    let order = ["z", "b", "a"].map(|name| place(&admin, name)["sequence"].as_i64().unwrap());
    assert!(order[0] < order[1] && order[1] < order[2] && order[2] < 1 << 53, "{order:?}");
}

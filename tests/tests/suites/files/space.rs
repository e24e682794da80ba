//! Shared chunks, evictions, and the last copy.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use proto::raftsman_v1::{ListResultsRequest, ListResultsResponse};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tests::bucket::Bucket;
use tests::cluster::{Client, Cluster};
use tests::patience::{until_ok, wait_for_text, wait_until};
use tests::process::{assert_has, raftsman, text};
use tests::quotas::quota;
use tests::team::{Setup, Team};

use super::objects;
use super::user::User;

/// Incompressible.
fn noise(seed: u8, mib: u32) -> Vec<u8> {
    (0..mib << 15).flat_map(|n| Sha256::digest(format!("{seed} {n}"))).collect()
}

fn used_mib(user: &User) -> u64 {
    serde_json::from_str::<Value>(&user.run("files list -o json").ok()).unwrap()["usedBytes"].as_u64().unwrap() >> 20
}

fn disk_mib(data_dir: &Path) -> u64 {
    let files = objects(data_dir).into_iter().flat_map(|name| data_dir.join(name).metadata());
    BTreeMap::from_iter(files.map(|file| (file.ino(), file.len()))).values().sum::<u64>() >> 20
}

/// Uploads versions of a project with 3 MiB of data, and returns their digests.
fn edits<const N: usize>(user: &User) -> [String; N] {
    user.write("data", noise(0, 3));
    std::array::from_fn(|edit| {
        user.write("script", edit.to_string());
        user.upload(".")
    })
}

fn attempts(client: &Client, job: &str) -> ListResultsResponse {
    let (namespace, job) = (client.namespace.clone(), job.to_owned());
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let api = client::Client::connect(&client::Config::from_kubeconfig(client.kubeconfig()).unwrap()).unwrap();
        api.list_results(ListResultsRequest { namespace, job, attempts: true, ..Default::default() }).await.unwrap()
    })
}

#[test]
fn edits_count_once_and_old_code_is_evicted_before_attempts() {
    let client = Cluster::shared("files-space");
    let user = User::add(&client);
    client.create(&quota("files", json!({"raftsman.io/files": "8Mi"})));
    user.run("job run --name train --collect out -- head -c ${SIZE:-3M} /dev/urandom > out; false").fails(1);
    until_ok(|| user.run("job retry train -e SIZE=1"));
    let sizes = || Vec::from_iter(attempts(&client, "train").results.iter().map(|result| result.bytes >> 20));
    wait_until("both attempts are listed, the latest first", || sizes() == [0, 3]);

    let [earlier @ .., code] = edits::<4>(&user);
    for digest in earlier {
        user.run(&format!("files delete {digest}")).ok();
        assert_eq!(used_mib(&user), 6);
    }
    // The upload would make room, but its Job may be about to be created.
    user.write("../other", noise(1, 3));
    assert_has(&user.run("files upload ../other").fails(1), &["no room"]);
    user.run("job run --rm --name done --upload . -- true").ok();
    let other = until_ok(|| user.run("files upload ../other"));
    assert_eq!(sizes(), [0, 3]);
    assert_has(&user.run("job retry done --rerun").stderr, &[&code, "evicted"]);

    user.run(&format!("files delete {}", other.trim())).ok();
    user.write("../other", noise(2, 6));
    user.upload("../other");
    let notice = "partial results of 1 attempt(s) of Job train were evicted";
    assert_has(&user.run("job download train --partial").stderr, &[notice]);
    wait_for_text(&["FilesEvicted", notice, &code], || json!(client.list("events", "")).to_string());
}

#[test]
fn a_bucket_stores_a_chunk_once_and_until_its_last_bundle_goes() {
    let bucket = Bucket::start();
    let cluster = Cluster::start(&[&bucket.flags()[..], &["--files=s3://backups/files"]].concat());
    let client = Client::at(&cluster.data(), "team");
    let user = User::add(&client);
    let sizes = || (used_mib(&user), bucket.contents().objects.values().map(Vec::len).sum::<usize>() >> 20);
    let [first, second, _] = edits(&user);
    assert_eq!(sizes(), (3, 3));
    user.run(&format!("files delete {first} {second}")).ok();
    wait_until("one index is left", || {
        bucket.contents().objects.keys().filter(|it| it.ends_with("/index")).count() == 1
    });
    assert_eq!(sizes(), (3, 3));
    user.run("job run --name sum --upload . --collect out -- cat data script | wc -c > out").ok();
    user.run("job download sum").ok();
    assert_eq!(user.read("sum/out"), "3145729\n");
    client.delete("namespace", "team");
    wait_until("the bucket is empty", || bucket.contents().objects.is_empty());
}

#[test]
fn three_servers_that_delete_from_one_bucket_at_once_spare_every_chunk_in_use() {
    const ROUNDS: usize = 4;
    let bucket = Bucket::start();
    let flags = bucket.flags().into_iter().chain(["--files=s3://backups/files"]).map(str::to_owned).collect();
    let mut team = Team::start_with(Setup { server_flags: flags, ..Setup::default() });
    team.join_server("b", &[]);
    team.join_server("c", &[]);
    let users = ["a", "b", "c"].map(|server| {
        let user = User::add(&Client::at(&team.data_dir(server), "team"));
        user.write("data", noise(0, 3));
        user
    });
    // Each upload links the chunks of bundles that the other servers are deleting meanwhile.
    let edit = |(number, user): (usize, &User)| {
        let mut previous = None;
        for round in 0..ROUNDS {
            user.write("script", format!("{number} {round}"));
            let digest = until_ok(|| user.run("files upload .")).trim().to_owned();
            if let Some(previous) = previous.replace(digest) {
                user.run(&format!("files delete {previous}")).ok();
            }
        }
        previous.unwrap()
    };
    let last = std::thread::scope(|scope| {
        let threads = Vec::from_iter(users.iter().enumerate().map(|user| scope.spawn(move || edit(user))));
        Vec::from_iter(threads.into_iter().map(|thread| thread.join().unwrap()))
    });
    let indexes = || bucket.contents().objects.keys().filter(|key| key.ends_with("/index")).count();
    wait_until("the deleted bundles are removed", || indexes() == users.len());
    for (user, digest) in users.iter().zip(last.iter().cycle().skip(1)) {
        user.run(&format!("files download {digest} ../copy")).ok();
        assert!(std::fs::read(user.path("../copy/data")).unwrap() == noise(0, 3));
    }
    std::thread::scope(|scope| {
        for (user, digest) in users.iter().zip(&last) {
            scope.spawn(move || user.run(&format!("files delete {digest}")).ok());
        }
    });
    wait_until("the bucket is empty", || bucket.contents().objects.is_empty());
}

#[test]
fn the_last_copy_is_not_removed_and_a_new_server_stores_chunks_once() {
    let mut team = Team::start();
    edits::<3>(&User::add(&Client::at(&team.data_dir("a"), "ann")));
    team.join_server("b", &["--files-min-free=1Ei"]);
    let (data, kubeconfig) = (team.data_dir("b"), team.admin_at("b").kubeconfig());
    let (api, store) = (["--kubeconfig", &kubeconfig], ["--data-dir", text(&data)]);
    let run = |line: &str, target: [&str; 2]| raftsman(&Vec::from_iter(line.split(' ').chain(target)));
    wait_for_text(&["only one copy: 3 on a"], || run("status", api).stdout);
    for target in [api, store] {
        wait_for_text(&["only one copy: 3 on a"], || run("member list --check", target).stderr);
        assert_has(&run("member remove a", target).fails(1), &["no other server has 3", "--force"]);
    }

    team.join_server("c", &[]);
    until_ok(|| run("member list --check", api));
    assert_eq!(["a", "c"].map(|server| disk_mib(&team.data_dir(server))), [3, 3]);
    let (snapshot, restored) = (team.folder().join("snapshot"), team.folder().join("restored"));
    let save = format!("snapshot save {} --store-endpoints https://{}:2379", text(&snapshot), team.host("b"));
    run(&save, ["--pki-dir", text(&data.join("pki"))]).ok();
    let restore =
        run(&format!("snapshot restore {} --without-recovery-key", text(&snapshot)), ["--data-dir", text(&restored)]);
    assert_has(&restore.stderr, &["3 other(s) are neither in the backup nor in", "restored/files"]);

    until_ok(|| run("member remove c", store));
    until_ok(|| run("member remove a --force", api));
}

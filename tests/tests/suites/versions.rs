//! Version gating and rolling upgrades.
//!
//! `make test-upgrade` sets RAFTSMAN_RELEASED to the binaries of the last release. In `make test`, this build with
//! `--max-cluster-version 5` takes their place.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod baseline;
mod checkpoints;
mod files;
#[cfg(feature = "real-tools")]
mod older_release;
mod queues;

use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use proto::etcdserverpb::RangeRequest;
use serde_json::{Value, json};
use tests::cluster::{Cluster, job};
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds, until_ok};
use tests::process::{Ran, binary, released};
use tests::small_disk::SmallDisk;
use tests::store_client::{block_on, limited};

use checkpoints::Checkpoint;

const HELD: [&str; 2] = ["--max-cluster-version", "5"];
/// The store format at this build's cluster version.
const FORMAT: u32 = 8;

/// The executable of the old members, agents and clients.
fn old_binary() -> PathBuf {
    released().unwrap_or_else(|| binary("raftsman"))
}

fn launch_old(members: &mut Members, index: usize, state: &str) {
    launch_old_with(members, index, state, &[]);
}

fn launch_old_with(members: &mut Members, index: usize, state: &str, flags: &[&str]) {
    members.set_binary(index, released());
    members.launch_as(
        index,
        state,
        &[if released().is_some() { &[][..] } else { &HELD }, flags].concat(),
        &[("RAFTSMAN_FILES_MIN_FREE", "0")],
    );
}

fn upgrade(members: &mut Members, index: usize) {
    assert_eq!(members.stop(index), Some(0), "{}", members.log(index));
    members.set_binary(index, None);
    // Some members have a small disk.
    members.launch_as(index, "new", &["--files-min-free=0", "--log-archive-min-free=0"], &[]);
    members.wait_ready(index);
}

/// Waits until a member has refused to start; its last log line.
fn refusal(members: &mut Members, index: usize) -> String {
    let ended = eventually(seconds(60), || members.daemon_mut(index).ended().ok_or("it runs".to_owned()));
    assert_eq!(ended.code(), Some(1));
    members.log(index).lines().last().unwrap().to_owned()
}

fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths
        .flat_map(|path| if path.is_dir() { files(&path) } else { [(path.clone(), fs::read(path).unwrap())].into() })
        .collect()
}

/// A Job that runs `script` with `shared` mounted at /mnt.
fn job_on(shared: &Path, name: &str, script: &str, spec: &str) -> Value {
    let mut job: Value = serde_json::from_str(&job(name, script, spec)).unwrap();
    let pod = &mut job["spec"]["template"]["spec"];
    pod["volumes"] = json!([{"name": "shared", "hostPath": {"path": shared}}]);
    pod["containers"][0]["volumeMounts"] = json!([{"name": "shared", "mountPath": "/mnt"}]);
    job
}

/// Fills a member's disk to 96 %, and checks that the cluster takes writes then and afterwards.
fn fill_for_a_while(members: &Members, disk: &SmallDisk, name: &str) {
    let client = members.admin(0, "default");
    disk.fill(4);
    // The member sees it within a second.
    std::thread::sleep(seconds(2));
    client.kubectl(&["create", "configmap", &format!("{name}-full")]).ok();
    disk.free();
    members.wait_listed(0, "alarms", &json!([[], [], []]));
    client.kubectl(&["create", "configmap", &format!("{name}-free")]).ok();
}

#[test]
fn three_servers_and_an_agent_are_upgraded_under_running_jobs() {
    let mut members = Members::prepare(Setup { nodes: vec!["n1".into()], ..Setup::of(Program::Server) });
    let disks = [1, 2].map(|index| SmallDisk::mount(&members.data_dir(index), "size=400m"));
    (0..3).for_each(|index| launch_old(&mut members, index, "new"));
    (0..3).for_each(|index| members.wait_ready(index));
    let mut agent = members.start_agent("n1", Command::new(old_binary()));
    let (client, shared) = (members.admin(0, "default"), members.folder().join("shared"));
    fs::create_dir(&shared).unwrap();
    let long = "echo begun; echo long >> /mnt/ran; until [ -e /mnt/end ]; do sleep 0.2; done; echo ended";
    client.create(&job_on(&shared, "long", long, r#""backoffLimit": 0"#));
    let step = "echo $JOB_COMPLETION_INDEX >> /mnt/ran; [ -e /mnt/end ] || sleep 4";
    client.create(&job_on(
        &shared,
        "steps",
        step,
        r#""backoffLimit": 0, "completions": 40, "completionMode": "Indexed""#,
    ));
    client.wait_for("job", "long", seconds(60), |job| job["status"]["ready"] == 1);
    let project = files::Project::before(&members);
    let runs = checkpoints::Runs::before(&members, released());

    // Until the last server is upgraded, each one can go back.
    upgrade(&mut members, 0);
    members.stop(0);
    launch_old(&mut members, 0, "new");
    members.wait_ready(0);
    upgrade(&mut members, 0);
    upgrade(&mut members, 1);
    fill_for_a_while(&members, &disks[1], "old");
    // A restart discards the peer's last report, which may still say that its disk is low.
    upgrade(&mut members, 1);
    fill_for_a_while(&members, &disks[0], "upgraded");
    let new = env!("CARGO_PKG_VERSION");
    let old = if released().is_some() { proto::BASELINE_RELEASE } else { new };
    members.wait_listed(0, "release", &json!([new, new, old]));
    members.wait_listed(0, "clusterVersion", &json!(vec![proto::BASELINE_CLUSTER_VERSION; 3]));
    project.while_mixed();

    upgrade(&mut members, 2);
    members.wait_listed(0, "clusterVersion", &json!(vec![proto::CLUSTER_VERSION; 3]));
    runs.resume("early", Checkpoint::WithCollectedFiles);
    assert_eq!(agent.stop(), Some(0));
    let _agent = members.agent("n1");
    runs.resume("late", Checkpoint::WithCollectedFiles);
    runs.retry_calls();
    project.after();

    fs::write(shared.join("end"), "").unwrap();
    for name in ["long", "steps"] {
        client.wait_for_job(name, "Complete", seconds(120));
    }
    let mut ran: Vec<String> = fs::read_to_string(shared.join("ran")).unwrap().lines().map(str::to_owned).collect();
    let mut expected: Vec<String> = (0..40).map(|index| index.to_string()).chain(["long".into()]).collect();
    ran.sort();
    expected.sort();
    assert_eq!(ran, expected, "everything ran exactly once");
    assert_eq!(client.kubectl(&["logs", "job/long"]).ok(), "begun\nended\n");
    println!("all members have the hash {:x}", members.agree());
    there_is_no_way_back(&mut members);
}

/// Writes `count` new keys through a member, and records those that it acknowledges. An election may cut the batch short.
fn write_keys(members: &Members, via: usize, count: usize, acknowledged: &mut Vec<String>) {
    let (before, batch) = (acknowledged.len(), members.last_index(via));
    eventually(seconds(60), || {
        block_on(async {
            let store = members.store(via);
            for key in (0..count).map(|key| format!("key-{batch}-{key}")) {
                if store.put(&key, "value").await.is_err() {
                    break;
                }
                acknowledged.push(key);
            }
        });
        if acknowledged.len() > before { Ok(()) } else { Err("no write is acknowledged".to_owned()) }
    });
}

fn assert_has_keys(members: &Members, index: usize, keys: &[String]) {
    let all = RangeRequest { key: "key-".into(), range_end: "key.".into(), ..Default::default() };
    let stored = eventually(seconds(60), || {
        block_on(async { limited(members.store(index).kv().range(all.clone())).await }).map_err(|it| it.to_string())
    });
    let stored: HashSet<&[u8]> = stored.kvs.iter().map(|pair| &pair.key[..]).collect();
    let lost: Vec<_> = keys.iter().filter(|key| !stored.contains(key.as_bytes())).collect();
    assert!(lost.is_empty(), "member {} has lost {lost:?}", members.name(index));
}

fn make_leader(members: &Members, to: usize) {
    eventually(seconds(90), || {
        let ran = members.member(&[members.leader()], &["transfer", members.name(to)]);
        if members.leader() == to { Ok(()) } else { Err(ran.to_string()) }
    });
}

/// With only these two members running, `to` needs the vote of `from`. If `from` refused it until its lease expired, `to` would
/// campaign twice and skip a term. A busy machine can cause that too, so the transfer is repeated.
fn assert_transfer_takes_one_term(members: &Members, from: usize, to: usize) {
    let status = |index| block_on(async { members.store(index).status().await });
    eventually(seconds(90), || {
        make_leader(members, from);
        let before = status(from)?.raft_term;
        let ran = members.member(&[from], &["transfer", members.name(to)]);
        let (leader, after) = (members.leader(), status(to)?.raft_term);
        match (ran.code, leader, after) == (Some(0), to, before + 1) {
            true => Ok(()),
            false => Err(format!("{} leads in term {after}, after term {before}: {ran}", members.name(leader))),
        }
    });
}

#[test]
fn old_and_new_members_elect_each_other_and_exchange_snapshots() {
    const OLD: usize = 0;
    const NEW: usize = 1;
    const THIRD: usize = 2;
    for (sender, receiver) in [(OLD, NEW), (NEW, OLD)] {
        let start = |members: &mut Members, index: usize| {
            // The receiver takes no snapshot of its own.
            let flags = ["--snapshot-count", if index == receiver { "1000000" } else { "100" }];
            match index {
                OLD => launch_old_with(members, index, "new", &flags),
                _ => members.launch_as(index, "new", &flags, &[]),
            }
        };
        let (mut members, mut acknowledged) = (Members::prepare(Setup::of(Program::Store)), Vec::new());
        (0..3).for_each(|index| start(&mut members, index));
        (0..3).for_each(|index| members.wait_ready(index));

        members.kill(THIRD);
        write_keys(&members, receiver, 10, &mut acknowledged);
        assert_transfer_takes_one_term(&members, sender, receiver);
        write_keys(&members, sender, 10, &mut acknowledged);
        start(&mut members, THIRD);
        members.wait_ready(THIRD);

        // The log is purged in batches of 1,024 entries.
        let purged = members.last_index(receiver) + 1024 + 300;
        members.kill(receiver);
        while members.snapshot_index(sender) <= purged {
            assert!(acknowledged.len() < 20_000, "the sender takes no snapshot");
            write_keys(&members, sender, 100, &mut acknowledged);
        }

        // The leader dies. Only the sender has the whole log, and it needs the receiver's vote.
        make_leader(&members, THIRD);
        members.kill(THIRD);
        start(&mut members, receiver);
        members.wait_ready(receiver);
        eventually(seconds(60), || match members.snapshot_index(receiver) {
            index if index > purged => Ok(()),
            index => Err(format!("the receiver's snapshot ends at entry {index}")),
        });
        write_keys(&members, receiver, 10, &mut acknowledged);
        assert_has_keys(&members, receiver, &acknowledged);

        start(&mut members, THIRD);
        members.wait_ready(THIRD);
        members.agree();
        (0..3).for_each(|index| assert_has_keys(&members, index, &acknowledged));
    }
}

/// The old release neither opens the upgraded data nor joins with an empty directory.
fn there_is_no_way_back(members: &mut Members) {
    members.stop(2);
    let store = members.data_dir(2).join("store");
    let before = files(&store);
    launch_old(members, 2, "new");
    let refused = refusal(members, 2);
    let too_new = format!("has format {FORMAT}");
    assert!(refused.contains(if released().is_some() { &too_new } else { "cannot be lowered" }), "{refused}");
    assert!(files(&store) == before, "the data was changed");
    if let Some(old) = released() {
        let mut save = Command::new(old);
        save.args(["snapshot", "save"])
            .arg(members.folder().join("old.snap"))
            .arg("--data-dir")
            .arg(members.data_dir(2));
        assert!(Ran::run(&mut save).fails(1).contains(&too_new));
    }

    until_ok(|| members.member(&[0], &["remove", "c"]));
    until_ok(|| members.member(&[0], &["add", "c", "--peer-url", &members.peer_url(2)]));
    fs::remove_dir_all(&store).unwrap();
    launch_old(members, 2, "existing");
    let refused = refusal(members, 2);
    assert!(refused.contains("member c supports only version 5"), "{refused}");
    members.set_binary(2, None);
    members.launch_as(2, "existing", &[], &[]);
    members.wait_ready(2);
    assert!(fs::read_to_string(store.join("member.json")).unwrap().contains(&format!(r#""format": {FORMAT}"#)));
}

#[test]
fn a_pod_never_goes_to_a_node_that_lacks_a_feature() {
    let cluster = Cluster::start(&[]);
    let client = cluster.client();
    let status = json!({"capacity": {"cpu": "4", "memory": "1Gi", "pods": "10"}, "conditions": [{"type": "Ready", "status": "True"}]});
    client.create(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "old", "labels": {"age": "old"}}, "status": status}));
    let pod = |name: &str, feature: &str, place: (&str, Value)| {
        let spec = json!({"requiredNodeFeatures": [feature], place.0: place.1, "tolerations": [{"operator": "Exists"}],
            "containers": [{"name": "c", "image": "any"}]});
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
    };
    let rejected = |object: Value| client.kubectl_with(&["create", "-f", "-"], &object.to_string()).fails(1);
    let lacks = "node old does not declare the feature GracefulFencing";
    assert!(rejected(pod("named", "GracefulFencing", ("nodeName", json!("old")))).contains(lacks));
    assert!(
        rejected(pod("typo", "Graceful", ("nodeName", json!("old"))))
            .contains("requiredNodeFeatures[0]: Unsupported value")
    );

    client.create(&pod("waits", "GracefulFencing", ("nodeSelector", json!({"age": "old"}))));
    client.wait_for_event("waits", "1 node(s) didn't match Pod's required features");
    let binding =
        json!({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": "waits"}, "target": {"name": "old"}});
    let bind = ["create", "--raw", "/api/v1/namespaces/default/pods/waits/binding", "-f", "-"];
    assert!(client.kubectl_with(&bind, &binding.to_string()).fails(1).contains(lacks));

    let upgraded = r#"{"status": {"declaredFeatures": ["GracefulFencing"]}}"#;
    client.kubectl(&["patch", "node", "old", "--subresource=status", "--type=merge", "-p", upgraded]).ok();
    client.wait_for("pod", "waits", seconds(60), |pod| pod["spec"]["nodeName"] == "old");
}

#[test]
fn the_default_toleration_can_be_forever_and_a_pods_own_wins() {
    let cluster = Cluster::start(&["--default-unreachable-toleration", "forever"]);
    let client = cluster.client();
    let key = "node.kubernetes.io/unreachable";
    let own = json!({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 45});
    for (name, tolerations, seconds) in [("plain", json!([]), Value::Null), ("own", json!([own]), json!(45))] {
        let spec = json!({"tolerations": tolerations, "schedulingGates": [{"name": "held"}], "containers": [{"name": "c", "image": "any"}]});
        client.create(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}));
        // An update that omits the default keeps it.
        let patch = json!({"spec": {"tolerations": tolerations}}).to_string();
        client.kubectl(&["patch", "pod", name, "--type=merge", "-p", &patch]).ok();
        let stored = client.get("pod", name)["spec"]["tolerations"].as_array().unwrap().clone();
        let found: Vec<_> =
            stored.iter().filter(|one| one["key"] == key).map(|one| &one["tolerationSeconds"]).collect();
        assert_eq!(found, [&seconds], "{name}");
    }
}

//! Data directories and snapshots of the releases, read through today's binary.

use std::fs;
use std::net::TcpListener;
use std::path::Path;

use serde_json::Value;
use tests::cluster::{Client, Daemon};
use tests::fields::each;
use tests::patience::{eventually, seconds};
use tests::process::{Ran, assert_has};
use tests::turn::{HEAVY, LIGHT};

use super::{RELEASES, etcdctl, expected, fixture, hash, raftsman, text, unpack};

pub(super) fn dev(dir: &Path, data: &Path) -> (Daemon, Client) {
    let args =
        ["dev", "--data-dir", text(data), "--node-name=n1", "--listen-api=127.0.0.1:0", "--listen-client=127.0.0.1:0"];
    // The fixtures age.
    let retention =
        ["--files-retention=3650d", "--history-retention=3650d", "--log-archive-retention=3650d", "--files-min-free=0"];
    (Daemon::start(dir, "dev", &[&args[..], &retention].concat()), Client::at(data, "team"))
}

/// Every field that the release served has the same value. There may be new ones.
#[track_caller]
pub(super) fn assert_kept(released: &Value, now: &Value, path: &str) {
    match released {
        Value::Object(fields) => {
            // A controller may add to a status, which is a write.
            for (name, value) in fields.iter().filter(|(name, _)| *name != "resourceVersion") {
                assert_kept(value, &now[name], &format!("{path}.{name}"));
            }
        }
        Value::Array(items) => {
            items.iter().enumerate().for_each(|(at, item)| assert_kept(item, &now[at], &format!("{path}[{at}]")));
        }
        _ => assert_eq!(released, now, "{path}"),
    }
}

#[track_caller]
fn assert_objects(client: &Client, objects: &Value) {
    for (path, released) in objects.as_object().unwrap() {
        let now = client.get_raw(path).unwrap();
        assert_kept(released, &serde_json::from_str(&now).unwrap(), path);
    }
}

#[test]
fn a_dev_directory_opens_and_its_work_goes_on() {
    let _turn = LIGHT.take();
    for release in RELEASES {
        let dir = tempfile::tempdir().unwrap();
        let (data, expected) = (dir.path().join("data"), expected(release, "dev.json"));
        unpack(release, "dev.tar.gz", &data);
        let (_daemon, client) = dev(dir.path(), &data);
        assert_objects(&client, &expected["objects"]);
        assert_objects(&client, &expected["last"]);
        client.kubectl_as(&client.token(), &["get", "secret", "login", "-n", "team"]).ok();

        client.raftsman(&["job", "resume", "held"]).ok();
        client.wait_for_job("waiting", "Complete", seconds(60));
        assert_eq!(client.kubectl(&["logs", "job/held"]).ok(), "swordfish\n", "{release}");
        assert_eq!(client.kubectl(&["logs", "job/failed"]).ok(), "broken\n", "{release}");
        client.kubectl(&["create", "job", "by-hand", "--from=cronjob/nightly"]).ok();
        client.wait_for_job("by-hand", "Complete", seconds(60));
    }
}

#[test]
fn the_jobs_of_0_3_0_are_explained_as_that_release_did() {
    let _turn = LIGHT.take();
    let (dir, release) = (tempfile::tempdir().unwrap(), RELEASES[3]);
    let (data, expected) = (dir.path().join("data"), expected(release, "dev.json"));
    unpack(release, "dev.tar.gz", &data);
    let (_daemon, client) = dev(dir.path(), &data);
    let uid = &expected["objects"]["/apis/batch/v1/namespaces/team/jobs/failed"]["metadata"]["uid"];
    for (job, released) in [
        ("done", "Complete|Succeeded|||"),
        (
            "failed",
            "Failed|Failed|Error|exit 3, broken|Read the logs and fix the cause: `raftsman job logs failed -n team --uid \
             UID`. Then run `raftsman job retry failed -n team --uid UID`, or submit a corrected Job.",
        ),
        ("held", "Suspended|Waiting|Suspended|Job suspended|Resume it: `raftsman job resume held -n team`."),
        (
            "waiting",
            "Waiting|Waiting|WaitingForDependencies|waits for held|See what that Job is doing: `raftsman job why held -n \
             team`.",
        ),
        (
            "blocked",
            "Failed|Blocked|DependencyFailed|The Job failed that this one depends on failed: exit 3|See `raftsman job why \
             failed -n team --uid UID`. Then run `raftsman job retry failed -n team --uid UID`, which also retries this Job.",
        ),
    ] {
        // Log lines appear once the agent has connected.
        eventually(seconds(60), || {
            let why: Value = serde_json::from_str(&client.raftsman(&["job", "why", job, "-o=json"]).ok()).unwrap();
            let now = ["state", "verdict", "reason", "message", "nextStep"].map(|key| why[key].as_str().unwrap());
            let now = now.join("|").replace(uid.as_str().unwrap(), "UID");
            if now == released { Ok(()) } else { Err(format!("{job}: {now}")) }
        });
    }
}

#[test]
fn uploads_results_and_revocations_are_kept() {
    let _turn = LIGHT.take();
    // Release 0.3.0 is the first that stores them.
    for release in &RELEASES[3..] {
        let dir = tempfile::tempdir().unwrap();
        let (data, expected) = (dir.path().join("data"), expected(release, "dev.json"));
        unpack(release, "dev.tar.gz", &data);
        // The node must fetch the upload from the server.
        fs::remove_dir_all(data.join("agent")).unwrap();
        let (_daemon, client) = dev(dir.path(), &data);
        let get_as =
            |token: &str| client.kubectl_as(expected["tokens"][token].as_str().unwrap(), &["get", "--raw=/api"]);
        get_as("valid").ok();
        assert_has(&get_as("revoked").fails(1), &["You must be logged in"]);

        let answer = |job: &str| {
            client.raftsman(&["job", "download", job, text(&dir.path().join(job))]).ok();
            fs::read_to_string(dir.path().join(job).join("answer")).unwrap()
        };
        assert_eq!(answer("files"), "42\n");
        assert_has(&client.raftsman(&["job", "history"]).ok(), &["files", "blocked"]);
        let rerun = client.raftsman(&["job", "retry", "files", "--rerun", "-o", "name"]).ok();
        let (_, rerun) = rerun.trim().split_once('/').unwrap();
        client.wait_for_job(rerun, "Complete", seconds(120));
        assert_eq!(answer(rerun), "42\n");
    }
}

#[test]
fn a_snapshot_is_restored() {
    let _turn = LIGHT.take();
    for release in RELEASES {
        let dir = tempfile::tempdir().unwrap();
        let (old, salvaged) = (dir.path().join("old"), dir.path().join("salvaged.snapshot"));
        let (saved, expected) = (fixture(release, "dev.snapshot"), expected(release, "dev.json"));
        unpack(release, "dev.tar.gz", &old);
        let marker = fs::read(old.join("store/member.json")).unwrap();
        Ran::run(&mut raftsman(&["snapshot", "save", text(&salvaged), "--data-dir", text(&old)])).ok();
        assert_eq!(fs::read(old.join("store/member.json")).unwrap(), marker, "saving does not migrate");
        for (name, file) in [("saved", &saved), ("salvaged", &salvaged)] {
            let verified = Ran::run(&mut raftsman(&["snapshot", "verify", text(file)])).ok();
            assert!(verified.contains(" dev "), "{verified}");
            let data = dir.path().join(name);
            let restore = ["snapshot", "restore", text(file), "--name=dev", "--no-pause", "--data-dir", text(&data)];
            Ran::run(&mut raftsman(&restore)).ok();
            let (_daemon, client) = dev(dir.path(), &data);
            assert_objects(&client, &expected["objects"]);
            if file == &salvaged {
                assert_objects(&client, &expected["last"]);
            }
        }
    }
}

#[test]
fn an_old_snapshot_is_restored_paused_and_a_new_save_adds_its_files() {
    let _turn = LIGHT.take();
    let release = RELEASES.last().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let old = dir.path().join("old");
    let salvaged = dir.path().join("salvaged.snapshot");
    unpack(release, "dev.tar.gz", &old);
    Ran::run(&mut raftsman(&["snapshot", "save", text(&salvaged), "--data-dir", text(&old)])).ok();
    let saved = fixture(release, "dev.snapshot");
    let verified = Ran::run(&mut raftsman(&["snapshot", "verify", text(&saved)]));
    assert_has(&verified.stderr, &["is incomplete", "CronJob report", "releases before 0.6.0 saved no files"]);
    for (name, file, is_complete) in [("saved", &saved, false), ("salvaged", &salvaged, true)] {
        let data = dir.path().join(name);
        let restore = ["snapshot", "restore", text(file), "--name=dev", "-o=json", "--data-dir", text(&data)];
        let report: Value = serde_json::from_str(&Ran::run(&mut raftsman(&restore)).ok()).unwrap();
        assert_eq!(report["paused"], true);
        assert_eq!(report["files"]["complete"], is_complete, "{report}");
    }
}

/// etcdctl's output without what depends on the member that answers.
fn without_header(output: &str) -> Value {
    match serde_json::from_str(output) {
        Ok(Value::Object(mut fields)) => fields.remove("header").map_or(Value::Null, |_| fields.into()),
        _ => output.into(),
    }
}

/// The version rises by itself once all three members run, however old their data is.
fn wait_for_current_version(url: &str, release: &str) {
    eventually(seconds(60), || {
        let ran = Ran::run(&mut raftsman(&["member", "list", "--store-endpoints", url, "-o=json"]));
        let list: Value = serde_json::from_str(&ran.stdout).map_err(|_| ran.to_string())?;
        let versions = each(&list["members"], "/clusterVersion");
        if versions == Value::from(vec![proto::CLUSTER_VERSION; 3]) {
            Ok(())
        } else {
            Err(format!("{release}: {list}"))
        }
    });
}

/// The members' addresses are part of the data, so the tests of that fixture take turns.
pub(super) fn claim_addresses() -> TcpListener {
    eventually(seconds(600), || TcpListener::bind("127.255.0.250:2381").map_err(|error| error.to_string()))
}

#[test]
fn three_stopped_members_come_up_with_equal_hashes() {
    let _turn = HEAVY.take();
    let _addresses = claim_addresses();
    for release in RELEASES {
        let (dir, expected) = (tempfile::tempdir().unwrap(), expected(release, "cluster.json"));
        unpack(release, "cluster.tar.gz", dir.path());
        let hosts = ["a", "b", "c"].map(|name| (name, expected["hosts"][name].as_str().unwrap()));
        let cluster = hosts.map(|(name, host)| format!("{name}=http://{host}:2380")).join(",");
        let mut members = hosts.map(|(name, host)| {
            let mut command = raftsman(&["store", "--insecure", "--name", name, "--initial-cluster", &cluster]);
            command.args([format!("--listen-client={host}:2379"), format!("--listen-peer={host}:2380")]);
            command.arg("--data-dir").arg(dir.path().join(name));
            Daemon::launch(dir.path(), name, command)
        });
        members.iter_mut().for_each(Daemon::wait_ready);
        for (name, host) in hosts {
            let url = format!("http://{host}:2379");
            for command in expected["commands"].as_array().unwrap() {
                let args: Vec<&str> = command[0].as_array().unwrap().iter().map(|arg| arg.as_str().unwrap()).collect();
                let released = without_header(command[1].as_str().unwrap());
                assert_eq!(without_header(&etcdctl(&url, &args).ok()), released, "{release}, {name}: {args:?}");
            }
            assert_eq!(hash(&url, &0.into()), expected["hash"], "{release}, {name}");
            let forgotten = format!("--rev={}", expected["compacted"].as_i64().unwrap() - 1);
            assert!(etcdctl(&url, &["get", "key0", &forgotten]).fails(1).contains("compacted"));
            assert_eq!(
                dir.path().join(name).join("store/snapshots").read_dir().unwrap().count(),
                1,
                "{release}, {name}"
            );
        }
        let url = format!("http://{}:2379", hosts[2].1);
        wait_for_current_version(&url, release);
        etcdctl(&url, &["put", "new", "x"]).ok();
        members.iter_mut().for_each(Daemon::kill);
    }
}

//! `raftsman volume`.

use std::fs;

use tests::cluster::Cluster;
use tests::process::{Ran, assert_has};

use super::{Attached, raftsman};

#[test]
fn files_make_a_round_trip_in_a_restricted_namespace() {
    let (client, directory) = (Cluster::shared("volume-cp"), tempfile::tempdir().unwrap());
    client.kubectl(&["label", "namespace", &client.namespace, "pod-security.kubernetes.io/enforce=restricted"]).ok();
    let volume = |words: &str| Ran::run(raftsman(&client, &format!("volume {words}")).current_dir(&directory));
    let (path, content) = (|name: &str| directory.path().join(name), fs::read("/bin/bash").unwrap());
    fs::create_dir(path("in")).unwrap();
    fs::write(path("in/a b"), &content).unwrap();
    fs::write(path("in/note"), "old").unwrap();
    fs::write(path("note"), "new").unwrap();

    assert_has(&volume("cp in data:").fails(1), &["\"data\" not found"]);
    volume("create data --size 1Gi").ok();
    assert_has(&volume("cp in data:x/tree").ok(), &["2 file(s)"]);
    assert_has(&volume("list").ok(), &["data", "Bound", "1Gi"]);
    assert_has(&volume("cp note data:x/tree").fails(1), &["note", "--force"]);
    volume("cp note data:x/tree --force").ok();
    volume("cp data:x/tree out").ok();
    assert!(fs::read(path("out/a b")).unwrap() == content);
    assert_eq!(fs::read(path("out/note")).unwrap(), b"new");
    assert_has(&volume("cp data:x/tree/note in").fails(1), &["--force"]);
    assert_eq!(fs::read(path("in/note")).unwrap(), b"old");
    assert_has(&volume("cp data:typo none").fails(1), &["typo"]);
    assert_eq!((fs::read_dir(&directory).unwrap().count(), client.list("jobs", "").len()), (3, 0));
    assert_eq!(volume("delete data").ok(), "persistentvolumeclaim/data deleted\n");
}

#[test]
fn the_temporary_job_expires_and_a_signal_deletes_it() {
    let client = Cluster::shared("volume-signal");
    client.raftsman(&["volume", "create", "data", "--size", "1Gi"]).ok();
    // The copy waits, because its Pod is rejected.
    client.kubectl(&["create", "quota", "none", "--hard=pods=0"]).ok();
    let mut copy = Attached::start(raftsman(&client, "volume cp /bin/sh data:"));
    copy.wait_for("Job volume-cp-");
    let spec = &client.list("jobs", "")[0]["spec"];
    assert!(spec["activeDeadlineSeconds"].is_u64() && spec["ttlSecondsAfterFinished"] == 0, "{spec}");
    copy.daemon.signal(libc::SIGTERM);
    assert_eq!((copy.finish().0, client.list("jobs", "").len()), (Some(143), 0));
}

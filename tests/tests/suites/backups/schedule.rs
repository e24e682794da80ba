//! Scheduled snapshots to a disk of their own.

use std::fs;

use serde_json::json;
use tests::exposition::scrape;
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds, wait_for_text};
use tests::process::{free_port, raftsman, text};
use tests::small_disk::SmallDisk;
use tests::snapshots::listed;

#[test]
fn a_missed_time_is_caught_up_once_and_a_full_disk_only_delays_it() {
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(&directory.path().join("disk"), "size=16m");
    disk.fill(0);
    let metrics = format!("127.0.0.1:{}", free_port());
    let flags =
        ["--snapshot-schedule", "@yearly", "--snapshot-destination", text(disk.path()), "--listen-metrics", &metrics];
    let flags = flags.map(str::to_owned).into();
    let mut members = Members::start_with(Setup { count: 1, flags, ..Setup::of(Program::Server) });
    let wait_for_metric = |name: &str| {
        eventually(seconds(90), || {
            scrape(&metrics)?.value(name, "").filter(|value| *value > 0.0).ok_or(format!("{name} is not positive"))
        })
    };
    wait_for_metric("raftsman_snapshot_failures_total");
    wait_for_text(&["not enough space"], || members.log(0));
    assert_eq!(listed(&[text(disk.path())]), Vec::<String>::new());
    members
        .admin(0, "default")
        .create(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "unharmed"}}));

    disk.free();
    let taken_at = wait_for_metric("raftsman_snapshot_last_success_timestamp_seconds");
    let all = listed(&[text(disk.path())]);
    assert!(all.len() == 1 && all[0].ends_with("0101T000000Z.snap"), "{all:?}");
    assert_eq!(fs::read_dir(disk.path()).unwrap().count(), 1, "no partial file is left");
    raftsman(&["snapshot", "verify", text(disk.path())]).ok();

    members.stop(0);
    members.restart(0);
    assert_eq!(wait_for_metric("raftsman_snapshot_last_success_timestamp_seconds"), taken_at);
    assert_eq!(scrape(&metrics).unwrap().value("raftsman_snapshots_total", ""), Some(0.0));

    // A deleted snapshot is reported for as long as it cannot be replaced. The open file keeps its space.
    let file = fs::read_dir(disk.path()).unwrap().next().unwrap().unwrap().path();
    let _open = fs::File::open(&file).unwrap();
    disk.fill(0);
    fs::remove_file(&file).unwrap();
    let status = || members.admin(0, "default").raftsman(&["status"]).stdout;
    wait_for_text(&["Last backup:   none", "no longer exists", "not enough space"], status);
    disk.free();
    wait_for_text(&[&format!("ago): {}", text(&file))], status);
    assert!(file.exists() && !status().contains("no longer exists"));
}

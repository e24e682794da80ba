//! The schedule: who writes, what retention deletes, and what failures cost.

use std::collections::BTreeSet;
use std::fs;
use std::io::Read;

use tests::exposition::scrape;
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::process::free_port;
use tests::small_disk::SmallDisk;
use tests::team::{self, Team};

use super::bucket::{Bucket, SECRET};
use super::{listed, raftsman, text, wait_for};

const URL: &str = "s3://backups/prod";
const SAVED: &str = "saved the snapshot";

fn strings(flags: &[&str]) -> Vec<String> {
    flags.iter().map(|flag| (*flag).to_owned()).collect()
}

/// One server of a `pki create` cluster whose only scheduled time has long passed.
fn yearly(flags: &[&str]) -> Members {
    let flags = strings(&[&["--snapshot-schedule", "@yearly"], flags].concat());
    Members::start_with(Setup { count: 1, flags, ..Setup::of(Program::Server) })
}

#[test]
fn a_bucket_keeps_the_last_times_whoever_wrote_them() {
    let bucket = Bucket::start();
    let foreign = [
        "prod/notes.txt",
        "prod/raftsman-00000000000000aa-20200101T000000Z.snap",
        "raftsman.snap",
        "prod/",
        "prod//notes.txt",
        "prod/../a",
        "prod/a\u{1}",
    ];
    bucket.contents().objects.extend(foreign.map(|key| (key.to_owned(), b"foreign".to_vec())));
    let flags = ["--snapshot-schedule", "@every 1s", "--snapshot-retention", "5", "--snapshot-destination", URL];
    let server_flags = strings(&[&flags[..], &bucket.flags()].concat());
    let mut team = Team::start_with(team::Setup { server_flags, ..Default::default() });
    let wait_for_uploads = |more: usize| {
        let wanted = bucket.contents().uploads.len() + more;
        eventually(seconds(120), || (bucket.contents().uploads.len() >= wanted).then_some(()).ok_or("too few".into()));
    };
    wait_for_uploads(2);
    team.join_server("b", &[]);
    team.join_server("c", &[]);
    wait_for_uploads(3);
    let uploads = bucket.contents().uploads.clone();
    assert_eq!(uploads.iter().collect::<BTreeSet<_>>().len(), uploads.len(), "one upload per time: {uploads:?}");

    // The others delete what the first server wrote.
    team.stop("a");
    wait_for_uploads(5);
    let status = || team.raftsman(&["status"]).to_string();
    wait_for(URL, status);
    assert!(!status().contains("only local"), "{}", status());
    eventually(seconds(60), || {
        let contents = bucket.contents();
        let times: BTreeSet<&str> = contents.uploads.iter().map(String::as_str).collect();
        let expected: BTreeSet<&str> = times.into_iter().rev().take(5).chain(foreign).collect();
        let present: BTreeSet<&str> = contents.objects.keys().map(String::as_str).collect();
        if present == expected { Ok(()) } else { Err(format!("{present:?} instead of {expected:?}")) }
    });

    bucket.contents().denies = true;
    wait_for("AccessDenied", status);
    team.admin().kubectl(&["create", "configmap", "unharmed"]).ok();
    team.kill("c");
    wait_for("AccessDenied", || raftsman(&["status", "--data-dir", text(&team.data_dir("b"))]).to_string());
    team.kill("b");
    assert!(!(team.log("b") + &team.log("c")).contains(SECRET));

    bucket.contents().denies = false;
    let verify = |url: &str| raftsman(&[&["snapshot", "verify", url][..], &bucket.flags()].concat());
    let all = listed(&[&[URL][..], &bucket.flags()].concat());
    verify(all.last().unwrap()).ok();
    assert!(verify(&all[0]).fails(1).contains(&format!("snapshot {}", all[0])), "the other cluster's is not valid");
    let ambiguous = verify(URL).fails(1);
    assert!(ambiguous.contains("2 clusters") && ambiguous.contains(all.last().unwrap()), "{ambiguous}");
    assert!(verify("s3://backups/typo").fails(1).contains("does not exist"));
    assert!(verify("s3://typo/prod").fails(1).contains("NoSuchBucket"));
}

#[test]
fn a_large_upload_counts_only_when_it_reads_back_intact() {
    let bucket = Bucket::start();
    bucket.contents().denies = true;
    let members = yearly(&[&["--snapshot-destination", URL][..], &bucket.flags()].concat());
    let (client, file) = (members.admin(0, "default"), members.folder().join("random"));
    for number in 0..9 {
        let mut random = vec![0; 1_000_000];
        fs::File::open("/dev/urandom").unwrap().read_exact(&mut random).unwrap();
        fs::write(&file, random).unwrap();
        client.kubectl(&["create", "secret", "generic", &format!("s{number}"), "--from-file", text(&file)]).ok();
    }
    let mut contents = bucket.contents();
    (contents.denies, contents.corrupts) = (false, true);
    drop(contents);
    // A restart ends the backoff.
    let mut members = members;
    members.stop(0);
    members.restart(0);
    wait_for("differed from what was sent", || members.log(0));
    assert!(!members.log(0).contains(SAVED));
    bucket.contents().corrupts = false;
    wait_for(SAVED, || members.log(0));
    assert!(bucket.contents().objects.values().all(|bytes| bytes.len() > 8 << 20), "more than one part");

    let data = members.folder().join("restored");
    raftsman(&[&["snapshot", "restore", URL, "--data-dir", text(&data)][..], &bucket.flags()].concat()).ok();
    let created: Vec<_> = fs::read_dir(&data).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(created, ["store"]);
}

#[test]
fn a_missed_time_is_caught_up_once_and_a_full_disk_only_delays_it() {
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(&directory.path().join("disk"), "size=16m");
    disk.fill(0);
    let metrics = format!("127.0.0.1:{}", free_port());
    let mut members = yearly(&["--snapshot-destination", text(disk.path()), "--listen-metrics", &metrics]);
    let wait_for_metric = |name: &str| {
        eventually(seconds(90), || {
            scrape(&metrics)?.value(name, "").filter(|value| *value > 0.0).ok_or(format!("{name} is not positive"))
        })
    };
    wait_for_metric("raftsman_snapshot_failures_total");
    wait_for("not enough space", || members.log(0));
    assert_eq!(listed(&[text(disk.path())]), Vec::<String>::new());
    members.admin(0, "default").kubectl(&["create", "configmap", "unharmed"]).ok();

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
}

//! The schedule: who writes, what retention deletes, and what failures cost.

use std::collections::BTreeSet;
use std::fs;

use serde_json::json;
use tests::bucket::{Bucket, SECRET};
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds, wait_for_text, wait_until};
use tests::process::{raftsman, text};
use tests::sim::scenario;
use tests::small_disk::large_secret;
use tests::snapshots::listed;
use tests::team::{self, Team};

const URL: &str = "s3://backups/prod";
const SAVED: &str = "saved the snapshot";

fn strings(flags: &[&str]) -> Vec<String> {
    flags.iter().map(|flag| (*flag).to_owned()).collect()
}

#[test]
fn a_bucket_keeps_the_last_times_whoever_wrote_them() {
    scenario(|| {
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
            eventually(seconds(more as u64 + 5), || {
                (bucket.contents().uploads.len() >= wanted).then_some(()).ok_or("too few".into())
            });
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
        wait_for_text(&[URL], status);
        assert!(!status().contains("only local"), "{}", status());
        eventually(seconds(60), || {
            let contents = bucket.contents();
            let times: BTreeSet<&str> = contents.uploads.iter().map(String::as_str).collect();
            let expected: BTreeSet<&str> = times.into_iter().rev().take(5).chain(foreign).collect();
            let present: BTreeSet<&str> = contents.objects.keys().map(String::as_str).collect();
            if present == expected { Ok(()) } else { Err(format!("{present:?} instead of {expected:?}")) }
        });

        bucket.contents().denies = true;
        wait_for_text(&["AccessDenied"], status);
        team.admin().create(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "unharmed"}}));
        team.kill("c");
        wait_for_text(&["AccessDenied"], || raftsman(&["status", "--data-dir", text(&team.data_dir("b"))]).to_string());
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
    });
}

#[test]
fn a_deleted_object_is_replaced_but_an_unreadable_bucket_is_no_loss() {
    scenario(|| {
        let bucket = Bucket::start();
        let flags =
            strings(&[["--snapshot-schedule", "@yearly", "--snapshot-destination", URL], bucket.flags()].concat());
        let members = Members::start_with(Setup { count: 1, flags, ..Setup::of(Program::Server) });
        wait_for_text(&[SAVED], || members.log(0));
        bucket.contents().denies = true;
        let before = bucket.contents().requests.len();
        wait_until("it has checked twice", || bucket.contents().requests.len() >= before + 2);
        assert!(!members.log(0).contains("no longer exists"));

        bucket.contents().denies = false;
        bucket.contents().objects.clear();
        wait_until("it has taken another", || members.log(0).matches(SAVED).count() == 2);
        assert_eq!(bucket.contents().objects.len(), 1);

        bucket.contents().objects.clear();
        wait_until("it has noticed again", || members.log(0).matches("no longer exists").count() == 2);
        std::thread::sleep(seconds(100));
        assert!(bucket.contents().objects.is_empty(), "whatever moves each snapshot must not cause an endless series");
    });
}

#[test]
fn a_large_upload_counts_only_when_it_reads_back_intact() {
    scenario(|| {
        let bucket = Bucket::start();
        bucket.contents().denies = true;
        let flags =
            strings(&[["--snapshot-schedule", "@yearly", "--snapshot-destination", URL], bucket.flags()].concat());
        let mut members = Members::start_with(Setup { count: 1, flags, ..Setup::of(Program::Server) });
        let client = members.admin(0, "default");
        (0..18).for_each(|number| client.create(&large_secret(number)));
        let mut contents = bucket.contents();
        (contents.denies, contents.corrupts) = (false, true);
        drop(contents);
        // A restart ends the backoff.
        members.stop(0);
        members.restart(0);
        wait_for_text(&["differed from what was sent"], || members.log(0));
        assert!(!members.log(0).contains(SAVED));
        bucket.contents().corrupts = false;
        wait_for_text(&[SAVED], || members.log(0));
        assert!(bucket.contents().objects.values().all(|bytes| bytes.len() > 8 << 20), "more than one part");

        let data = members.folder().join("restored");
        raftsman(&[&["snapshot", "restore", URL, "--data-dir", text(&data)][..], &bucket.flags()].concat()).ok();
        let created: Vec<_> = fs::read_dir(&data).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(created, ["store"]);
    });
}

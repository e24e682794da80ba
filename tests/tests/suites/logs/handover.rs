//! A server hands its archived logs over before it is removed.

use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use tests::process::{assert_has, raftsman, text};
use tests::small_disk::SmallDisk;
use tests::team::Team;

use super::{Site, archived, uid_of, until};

const DAY: Duration = Duration::from_secs(24 * 3600);

#[test]
fn a_server_is_removed_only_once_the_others_have_its_logs() {
    let mut team = Team::start();
    team.join_agent("n1", &[]);
    let site = Site::new(team.admin_at("a"));
    // Two logs of 40 kB that do not compress.
    site.submit("old", "head -c 40000 /dev/urandom | base64 -w 4000", r#""completions": 2, "parallelism": 2"#);
    site.wait("old", "Complete");
    let uid = uid_of(&site.client.get("job", "old"));
    let originals = until(|| archived(&team.data_dir("a"), &uid), |logs| logs.len() == 2);
    site.delete("old");
    let expected = site.job_logs(&["old"]).ok();
    for path in &originals {
        File::open(path).unwrap().set_modified(SystemTime::now() - 20 * DAY).unwrap();
    }
    // A damaged log must not block the removal.
    fs::write(originals[0].with_extension("failed"), "").unwrap();

    team.join_server("b", &["--log-archive-max-size=64Ki"]);
    let site = Site::new(team.admin_at("b"));
    let remove = |name| site.client.raftsman(&["member", "remove", name]);
    let refusal = until(|| remove("a").fails(1), |refusal| refusal.contains("server b would exceed"));
    assert_has(&refusal, &["--log-archive-max-size", "--force"]);
    assert_eq!(archived(&team.data_dir("b"), &uid).len(), 1);

    team.join_server("c", &[]);
    until(|| site.client.raftsman(&["member", "list"]).stdout, |list| list.matches("follower").count() == 2);

    // Logs keep arriving during the next attempt, which goes to the store.
    team.start_as("b", &["server"]);
    until(|| site.client.raftsman(&["member", "list", "--check"]).code, |code| *code == Some(0));
    site.submit("busy", "sleep 0.3; echo kept", r#""completions": 8"#);
    let busy = uid_of(&site.client.get("job", "busy"));
    until(
        || raftsman(&["member", "remove", "a", "--data-dir", text(&team.data_dir("c"))]).stderr,
        |said| said.contains("was removed") || said.contains("not found"),
    );
    team.wait_exit("a");
    let after = until(|| site.job_logs(&["old"]), |ran| ran.stdout == expected);
    assert!(!after.stderr.contains("archive of server a"), "{}", after.stderr);
    let remaining = |uid: &str| ["b", "c"].map(|server| archived(&team.data_dir(server), uid)).concat();
    until(|| remaining(&busy).len(), |count| *count >= 8);
    for path in remaining(&uid) {
        assert!(fs::metadata(&path).unwrap().modified().unwrap().elapsed().unwrap() >= 20 * DAY, "{path:?}");
    }

    // A server that is down is removed without a warning, because its logs have second copies.
    team.join_server("d", &[]);
    until(|| site.client.raftsman(&["member", "list"]).stdout, |list| list.matches("follower").count() == 2);
    until(|| site.client.raftsman(&["member", "list", "--check"]).code, |code| *code == Some(0));
    team.kill("c");
    let removal = until(|| remove("c"), |ran| ran.code == Some(0));
    assert!(!removal.stderr.contains("no longer available"), "{}", removal.stderr);
    until(|| site.job_logs(&["old"]).stdout == expected, |is_equal| *is_equal);
    until(|| archived(&team.data_dir("d"), &uid).len(), |count| *count == 2);
}

#[test]
fn a_handover_leaves_the_room_that_files_need() {
    let mut team = Team::start();
    team.join_agent("n1", &[]);
    let site = Site::new(team.admin_at("a"));
    site.submit("old", "echo kept", r#""completions": 1"#);
    site.wait("old", "Complete");
    let uid = uid_of(&site.client.get("job", "old"));
    until(|| archived(&team.data_dir("a"), &uid), |logs| logs.len() == 1);
    site.delete("old");

    let disk = SmallDisk::mount(&team.folder().join("blobs"), "size=100m");
    let [logs, files] = ["log-archive", "files"].map(|flag| format!("--{flag}={}/{flag}", disk.path().display()));
    team.join_server("b", &[&logs, &files, "--log-archive-min-free=1Mi", "--files-min-free=95Mi"]);
    let site = Site::new(team.admin_at("b"));
    let remove = || site.client.raftsman(&["member", "remove", "a"]);
    until(
        || remove().fails(1),
        |refusal| refusal.contains("server b would have less free space than --files-min-free"),
    );

    disk.resize(200 << 10);
    until(remove, |ran| ran.code == Some(0));
    until(|| site.job_logs(&["old"]).stdout, |logs| logs == "kept\n");
}

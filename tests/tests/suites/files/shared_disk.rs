//! Logs and results on one small disk of a server.

use tests::cluster::Client;
use tests::patience::wait_until;
use tests::small_disk::SmallDisk;
use tests::team::{Setup, Team};

use super::user::User;

#[test]
fn logs_stop_above_the_floor_of_files_and_give_way_to_a_result() {
    let mut team = Team::prepare(Setup::default());
    let disk = SmallDisk::mount(&team.folder().join("blobs"), "size=128m");
    let [logs, files] = ["log-archive", "files"].map(|flag| format!("--{flag}={}/{flag}", disk.path().display()));
    team.init("a", &[&logs, &files, "--log-archive-min-free=1Mi", "--files-min-free=64Mi"]);
    team.join_agent("n1", &[]);
    let [chatty, quiet] = ["chatty", "quiet"].map(|name| User::add(&Client::at(&team.data_dir("a"), name)));
    let mib = |directory: &str| {
        let entries = walkdir::WalkDir::new(disk.path().join(directory)).into_iter().flatten();
        entries.filter_map(|entry| entry.metadata().ok()).map(|file| file.len()).sum::<u64>() >> 20
    };

    chatty.run("job run -d --name flood --array 20 -- head -c 4M /dev/urandom | base64 -w 8000").ok();
    chatty.run("job watch flood").ok();
    wait_until("the archive has much of it", || mib("log-archive") >= 12);
    assert!(mib("log-archive") <= 40, "{} MiB", mib("log-archive"));

    // It fits only without most of those logs.
    quiet.run("job run --name model --collect out -- head -c 56M /dev/urandom > out").ok();
    assert!(mib("files") >= 56 && mib("log-archive") <= 8);
    team.stop("n1");
    team.stop("a");
}

//! The migration from format 1 under faults, and the refusal of formats that cannot be migrated.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use nix::fcntl::{FcntlArg, fcntl};
use tests::cluster::Daemon;
use tests::patience::{eventually, seconds};
use tests::process::Ran;
use tests::small_disk::SmallDisk;
use tests::turn::LIGHT;

use super::{FIRST, expected, fixture, hash, raftsman, text, unpack};

fn store(data: &Path) -> Command {
    raftsman(&["store", "--insecure", "--name=dev", "--listen-client=127.0.0.1:0", "--data-dir", text(data)])
}

/// Runs a daemon that must not start. Returns its exit code and its log.
fn fails(command: Command) -> (Option<i32>, String) {
    let dir = tempfile::tempdir().unwrap();
    let mut daemon = Daemon::launch(dir.path(), "refused", command);
    let status = eventually(seconds(60), || daemon.ended().ok_or_else(|| "it runs".to_owned()));
    (status.code(), daemon.log())
}

#[track_caller]
fn assert_refused(command: Command, words: &str) {
    let (code, log) = fails(command);
    assert!(code == Some(1) && log.contains(words), "{code:?}: {log}");
}

/// The store starts with the whole history that the release wrote.
#[track_caller]
fn assert_whole(data: &Path) {
    let (dir, expected) = (tempfile::tempdir().unwrap(), expected(FIRST, "dev.json"));
    let mut daemon = Daemon::launch(dir.path(), "store", store(data));
    daemon.wait_ready();
    assert_eq!(hash(&daemon.ready.field("client"), &expected["revision"]), expected["hash"]);
    assert!(!data.join("store/migrating").exists());
}

/// Name and checksum of every file.
fn checksums(dir: &Path) -> String {
    let script = "find . -name migrating -prune -o -type f -exec sha256sum {} + | sort";
    Ran::run(Command::new("sh").args(["-c", script]).current_dir(dir)).ok()
}

#[test]
fn a_crash_at_any_step_loses_nothing() {
    let _turn = LIGHT.take();
    // The point, how often it is passed first, and whether the old release can still use the directory.
    let building =
        [("before-flush", 0), ("after-log", 0), ("before-flush", 1), ("after-state", 0), ("before-commit", 0)];
    let installing =
        (0..3).flat_map(|part| [("before-rename", part), ("after-rename", part)]).chain([("after-commit", 0)]);
    let points = building.map(|point| (point, true)).into_iter().chain(installing.map(|point| (point, false)));
    for ((point, passes), untouched) in points {
        let data = tempfile::tempdir().unwrap();
        unpack(FIRST, "dev.tar.gz", data.path());
        let before = checksums(data.path());
        let mut command = store(data.path());
        command.env("FAILPOINTS", format!("migrate-{point}={passes}*off->return"));
        let (code, log) = fails(command);
        assert!(code.is_none() && log.contains(&format!("failpoint migrate-{point}")), "{point}: {log}");
        assert_eq!(checksums(data.path()) == before, untouched, "{point} {passes}");
        assert_whole(data.path());
    }
}

#[test]
fn a_full_disk_leaves_the_directory_as_it_was() {
    let _turn = LIGHT.take();
    let dir = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(dir.path(), "size=64m");
    unpack(FIRST, "dev.tar.gz", dir.path());
    let before = checksums(dir.path());
    let usage = nix::sys::statvfs::statvfs(dir.path()).unwrap();
    let used = (usage.blocks() - usage.blocks_free()) * usage.fragment_size() / 1024;
    // The space runs out at another write each time.
    for free in [0, 12, 24, 48, 72, 96] {
        disk.resize(used + free);
        assert_refused(store(dir.path()), "needs as much free space");
        assert_eq!(checksums(dir.path()), before, "{free} KiB");
        assert!(!dir.path().join("store/migrating").exists());
    }
    disk.resize(1 << 20);
    assert_whole(dir.path());
}

#[test]
fn a_directory_that_the_old_release_has_open_is_left_alone() {
    let _turn = LIGHT.take();
    let dir = tempfile::tempdir().unwrap();
    let (data, file) = (dir.path().join("data"), dir.path().join("saved"));
    unpack(FIRST, "dev.tar.gz", &data);
    let before = checksums(&data);
    // As RocksDB locks it.
    let lock = File::options().write(true).open(data.join("store/log/LOCK")).unwrap();
    let whole = libc::flock { l_type: libc::F_WRLCK as _, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 };
    fcntl(&lock, FcntlArg::F_SETLK(&whole)).unwrap();
    assert_refused(store(&data), "in use by another process");
    assert_refused(raftsman(&["snapshot", "save", text(&file), "--data-dir", text(&data)]), "is running");
    assert_eq!(checksums(&data), before);
    drop(lock);
    assert_whole(&data);
}

#[test]
fn a_log_that_lost_its_end_is_not_migrated() {
    let _turn = LIGHT.take();
    let data = tempfile::tempdir().unwrap();
    unpack(FIRST, "dev.tar.gz", data.path());
    let files = fs::read_dir(data.path().join("store/log")).unwrap().map(|entry| entry.unwrap().path());
    let wal = files.filter(|path| path.extension().is_some_and(|extension| extension == "log")).max().unwrap();
    let bytes = fs::read(&wal).unwrap();
    fs::write(&wal, &bytes[..bytes.len() / 2]).unwrap();
    let before = checksums(data.path());
    assert_refused(store(data.path()), "is damaged");
    assert_eq!(checksums(data.path()), before);
}

#[test]
fn unknown_formats_are_refused_and_untouched() {
    let _turn = LIGHT.take();
    for (format, words) in [(2, "no release wrote"), (99, "use a newer release")] {
        let dir = tempfile::tempdir().unwrap();
        let [data, file, new] = ["data", "snapshot", "new"].map(|name| dir.path().join(name));
        unpack("d2052af", "dev.tar.gz", &data);
        fs::remove_file(data.join("lock")).unwrap();
        let sum = crc32c::crc32c(format!(r#"{{"format":{format}}}"#).as_bytes());
        fs::write(data.join("store/member.json"), format!(r#"{{"format": {format}, "crc32c": {sum}}}"#)).unwrap();
        // 16 bytes of magic, the manifest's length, its checksum, and the manifest, whose first field is the format.
        let mut bytes = fs::read(fixture("d2052af", "dev.snapshot")).unwrap();
        let end = 20 + u32::from_be_bytes(bytes[16..20].try_into().unwrap()) as usize;
        bytes[25] = format;
        let sum = crc32c::crc32c(&bytes[24..end]);
        bytes[20..24].copy_from_slice(&sum.to_be_bytes());
        fs::write(&file, bytes).unwrap();

        let before = checksums(dir.path());
        let ports = ["--listen-api=127.0.0.1:0", "--listen-client=127.0.0.1:0", "--data-dir", text(&data)];
        for command in [
            store(&data),
            raftsman(&[&["dev"][..], &ports].concat()),
            raftsman(&[&["server", "--insecure", "--name=dev"][..], &ports].concat()),
            raftsman(&["snapshot", "save", text(&new), "--data-dir", text(&data)]),
            raftsman(&["snapshot", "verify", text(&file)]),
            raftsman(&["snapshot", "restore", text(&file), "--data-dir", text(&new)]),
        ] {
            assert_refused(command, words);
        }
        assert_eq!(checksums(dir.path()), before);
        assert!(!new.exists());
    }
}

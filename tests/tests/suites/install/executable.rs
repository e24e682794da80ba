//! One file is enough.

use std::fs;
use std::process::Command;

use tests::cluster::{Client, Daemon, job};
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary, copy_program, top};
use tests::turn::LIGHT;

#[test]
fn the_executable_needs_only_glibc_and_libgcc() {
    let check = |file: &std::path::Path, glibc: &str| {
        Ran::run(Command::new(top().join("scripts/portable.sh")).arg(file).arg(glibc))
    };
    // Headers newer than Debian 12's select newer symbols, which is why releases are built there.
    let own = Ran::run(Command::new("getconf").arg("GNU_LIBC_VERSION")).ok();
    let own = own.trim().trim_start_matches("glibc ");
    check(&binary("raftsman"), if own <= "2.36" { "2.34" } else { own }).ok();

    assert!(check(&binary("raftsman"), "2.17").fails(1).contains("must run with 2.17"));
    assert!(check("/bin/bash".as_ref(), "9.0").fails(1).contains("needs libtinfo"));
}

#[test]
fn a_lone_executable_runs_containers_even_after_it_was_deleted() {
    let _turn = LIGHT.take();
    let directory = tempfile::tempdir().unwrap();
    let (executable, data) = (directory.path().join("raftsman"), directory.path().join("data"));
    copy_program(binary("raftsman"), &executable);
    let mut command = Command::new(&executable);
    command.args(["dev", "--listen-api", "127.0.0.1:0", "--listen-client", "127.0.0.1:0", "--data-dir"]).arg(&data);
    let mut dev = Daemon::launch(directory.path(), "dev", command);
    dev.wait_ready();
    // As a package upgrade does.
    fs::remove_file(&executable).unwrap();

    let client = Client::at(&data, "default");
    client.create_from(&job("alone", "echo running; sleep 600", ""));
    eventually(seconds(60), || match client.raftsman(&["job", "logs", "alone"]) {
        ran if ran.stdout == "running\n" => Ok(()),
        ran => Err(ran.to_string()),
    });

    let prefix = format!("raftsman-shim\0{}", data.display());
    let is_shim =
        |process: &_| fs::read(format!("{process}/cmdline")).is_ok_and(|line| line.starts_with(prefix.as_bytes()));
    let mut processes = fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.path().display().to_string());
    let shim = processes.find(|process: &String| is_shim(process)).expect("ps shows the shim by its name");
    assert_eq!(fs::read_to_string(format!("{shim}/comm")).unwrap(), "raftsman-shim\n");
    let maps = fs::read_to_string(format!("{shim}/maps")).unwrap();
    assert!(maps.contains("/memfd:raftsman-shim") && !maps.contains(".so"), "the shim is not static:\n{maps}");
}

//! The TOML file of `--config`.

use serde_json::Value;
use tests::cluster::Daemon;
use tests::process::Ran;
use tests::turn::LIGHT;

use super::{raftsman_in, write};

const DEV: [&str; 9] = [
    "dev",
    "--config",
    "dev.toml",
    "--runtime",
    "simulated",
    "--listen-api",
    "127.0.0.1:0",
    "--listen-client",
    "127.0.0.1:0",
];

#[test]
fn a_tilde_is_the_home_directory_and_unused_keys_are_logged() {
    let _turn = LIGHT.take();
    let directory = tempfile::tempdir().unwrap();
    let (work, home) = (directory.path(), directory.path().join("home"));
    write(work, "dev.toml", "data-dir = \"~/data\"\nlog-format = \"json\"\n[agent]\nmax-pods = 5\n");
    let start = || {
        let mut command = raftsman_in(work, &DEV);
        command.env("HOME", &home);
        let mut daemon = Daemon::launch(work, "dev", command);
        daemon.wait_ready();
        daemon
    };
    let daemon = start();
    assert!(home.join("data/admin.kubeconfig").is_file() && !work.join("~").exists());
    let log = daemon.log();
    let line = log.lines().find(|line| line.contains("dev.toml line 4: max-pods is ignored")).expect(&log);
    assert_eq!(serde_json::from_str::<Value>(line).unwrap()["level"], "WARN");
    drop(daemon);

    // Earlier releases took the tilde literally. Their data must still be found.
    std::fs::rename(&home, work.join("~")).unwrap();
    assert_eq!(start().ready.field("kubeconfig"), "~/data/admin.kubeconfig");
    assert!(!home.exists());
}

#[test]
fn errors_name_the_file_and_the_line() {
    let home = tempfile::tempdir().unwrap();
    for (text, code, expected) in [
        ("node-name = \"a\"\nnodes = 1\nnodes = 2\n", 1, "dev.toml line 3: duplicate key"),
        ("\n[dev]\nmax_pods = 5\n", 1, "dev.toml line 3: unknown setting \"max_pods\""),
        ("\nmax-pods = \"many\"\n", 2, "dev.toml line 2: invalid value \"many\" for max-pods"),
    ] {
        write(home.path(), "dev.toml", text);
        let said = Ran::run(&mut raftsman_in(home.path(), &DEV)).fails(code);
        assert!(said.contains(expected), "{said}");
    }
}

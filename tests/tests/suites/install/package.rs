//! The tree that the tarball and the .deb are made of.

use std::fs;
use std::path::Path;
use std::process::Command;

use tests::cluster::Daemon;
use tests::netns::Network;
use tests::process::{Ran, binary, top};
use tests::turn::LIGHT;

/// The files that a shell pattern matches below `directory`.
fn matching(directory: &Path, pattern: &str) -> Vec<String> {
    let script = format!("for file in {pattern}; do [ ! -f \"$file\" ] || echo \"$file\"; done");
    let ran = Ran::run(Command::new("bash").args(["-O", "globstar", "-c", &script]).current_dir(directory));
    ran.ok().lines().map(str::to_owned).collect()
}

#[test]
fn the_deb_takes_every_file_of_the_tarball() {
    let _turn = LIGHT.take();
    let stage = tempfile::tempdir().unwrap();
    Ran::run(Command::new(top().join("scripts/stage.sh")).arg(binary("raftsman")).arg(stage.path())).ok();

    let manifest: toml::Table = fs::read_to_string(top().join("crates/raftsman/Cargo.toml")).unwrap().parse().unwrap();
    let mut packed = Vec::new();
    for asset in manifest["package"]["metadata"]["deb"]["assets"].as_array().unwrap() {
        let pattern = asset[0].as_str().unwrap().strip_prefix("target/release/stage/").unwrap();
        let files = matching(stage.path(), pattern);
        assert!(!files.is_empty(), "{pattern} matches nothing");
        packed.extend(files);
    }
    let mut staged = matching(stage.path(), "**/*");
    staged.sort();
    packed.sort();
    assert_eq!(packed, staged);
    for file in ["share/man/man1/raftsman-job-run.1.gz", "share/doc/raftsman/docs/operations/install.md"] {
        assert!(staged.iter().any(|staged| staged == file), "{file} is missing");
    }
}

/// The shipped files with their default ports, in a network namespace, and with every path moved below a temporary directory.
#[test]
fn a_server_and_an_agent_share_a_machine_with_the_shipped_configuration() {
    let _turn = LIGHT.take();
    let (network, directory) = (Network::new(1), tempfile::tempdir().unwrap());
    let root = directory.path();
    let shipped = |name: &str| {
        let text = fs::read_to_string(top().join("deploy/systemd").join(name)).unwrap();
        ["/etc/", "/var/"].iter().fold(text, |text, top| text.replace(top, &format!("{}{top}", root.display())))
    };
    let raftsman = || network.command(0, &binary("raftsman"));

    let node = fs::read_to_string("/proc/sys/kernel/hostname").unwrap().trim().to_lowercase();
    Ran::run(
        raftsman()
            .args(["pki", "create", "--out", "pki", "--server", "a=127.0.0.1", "--node", &node])
            .current_dir(root),
    )
    .ok();
    let etc = root.join("etc/raftsman");
    fs::create_dir_all(&etc).unwrap();
    fs::rename(root.join("pki/a"), etc.join("pki")).unwrap();
    fs::rename(root.join(format!("pki/node-{node}.kubeconfig")), etc.join("node.kubeconfig")).unwrap();

    // The agent is first, and is stopped first.
    let mut daemons = ["agent", "server"].map(|daemon| {
        fs::write(etc.join(format!("{daemon}.toml")), shipped(&format!("{daemon}.toml"))).unwrap();
        let unit = shipped(&format!("raftsman-{daemon}.service"));
        let arguments = unit.lines().find_map(|line| line.strip_prefix("ExecStart=raftsman ")).unwrap();
        let mut command = raftsman();
        command.args(arguments.split(' '));
        Daemon::launch(root, daemon, command)
    });
    daemons.iter_mut().for_each(Daemon::wait_ready);

    let mut run = raftsman();
    run.args(["job", "run", "--image", "busybox", "--", "echo", "hello"]);
    assert_eq!(Ran::run(run.env("KUBECONFIG", root.join("pki/admin.kubeconfig"))).ok(), "hello\n");
}

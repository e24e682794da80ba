//! Root, with a strict umask, works on the data directory of another user.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;
use tests::cluster::Daemon;
use tests::image::{self, Layer};
use tests::process::{Ran, binary, copy_program};
use tests::turn::LIGHT;

use super::{ANY_PORTS, SIMULATED, assert_has, text};

const ROOT: u32 = 0;
const NOBODY: u32 = 65_534;

struct Machine {
    folder: TempDir,
    data: PathBuf,
}

impl Machine {
    fn new() -> Machine {
        let folder = tempfile::tempdir().unwrap();
        fs::set_permissions(folder.path(), Permissions::from_mode(0o755)).unwrap();
        // The build may be where only root can look.
        copy_program(binary("raftsman"), folder.path());
        let data = folder.path().join("data");
        fs::create_dir(&data).unwrap();
        chown(&data, Some(NOBODY), Some(NOBODY)).unwrap();
        Machine { folder, data }
    }

    fn command(&self, user: u32, args: &[&str]) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", r#"umask 077; exec ./raftsman "$@""#, "sh"]).args(args).arg("--data-dir").arg(&self.data);
        command.current_dir(self.folder.path()).env("HOME", self.folder.path()).uid(user).gid(user);
        command
    }

    fn run(&self, user: u32, args: &[&str]) -> Ran {
        Ran::run(&mut self.command(user, args))
    }

    fn start_and_stop(&self, user: u32, args: &[&str]) {
        Daemon::launch(self.folder.path(), "daemon", self.command(user, args)).wait_ready();
    }

    fn files_of_root(&self) -> String {
        Ran::run(Command::new("find").arg(&self.data).args(["-uid", "0", "-o", "-gid", "0"])).ok()
    }
}

#[test]
fn root_keeps_the_owner_of_a_servers_files() {
    let (_turn, machine) = (LIGHT.take(), Machine::new());
    let ports = [(); 3].map(|()| format!("127.0.0.1:{}", tests::process::free_port()));
    let server =
        ["server", "--init", "--listen-api", &ports[0], "--listen-client", &ports[1], "--listen-peer", &ports[2]];
    machine.start_and_stop(NOBODY, &server);
    for args in [&["snapshot", "save", "saved"][..], &["certificate", "renew"], &["certificate", "readmit"]] {
        machine.run(ROOT, args).ok();
        assert_eq!(machine.files_of_root(), "", "{args:?}");
    }
    machine.start_and_stop(ROOT, &server);
    assert_eq!(machine.files_of_root(), "");

    for part in ["store/log/CURRENT", "store/state", "store", "pki"] {
        let path = machine.data.join(part);
        chown(&path, Some(ROOT), Some(ROOT)).unwrap();
        let expected = [text(&path), "chown -R 65534:65534"];
        let error = machine.run(NOBODY, &server).fails(1);
        assert_has(&error, &expected);
        assert!(!error.contains("damaged") && !error.contains("restore"), "{error}");
        for user in [ROOT, NOBODY] {
            let doctor = machine.run(user, &["doctor", "--role", "server"]);
            assert_has(&doctor.to_string(), &expected);
            doctor.fails(1);
        }
        chown(&path, Some(NOBODY), Some(NOBODY)).unwrap();
    }
    machine.start_and_stop(NOBODY, &server);
}

#[test]
fn root_keeps_the_owner_of_a_rootless_nodes_files() {
    let (_turn, machine) = (LIGHT.take(), Machine::new());
    let dev = [&["dev"], &ANY_PORTS[..], &SIMULATED[..]].concat();
    machine.start_and_stop(NOBODY, &dev);
    let (layout, archive) = (machine.folder.path().join("layout"), machine.folder.path().join("image.tar"));
    image::write(&layout, &[Layer::busybox().tar()], &serde_json::json!({}));
    Ran::run(Command::new("tar").args([
        "-cf",
        text(&archive),
        "-C",
        text(&layout),
        "oci-layout",
        "index.json",
        "blobs",
    ]))
    .ok();
    fs::set_permissions(&archive, Permissions::from_mode(0o600)).unwrap();
    machine.run(ROOT, &["image", "import", text(&archive), "--name", "mine:1"]).ok();
    assert_eq!(machine.files_of_root(), "");
    assert_has(&machine.run(NOBODY, &["image", "list"]).ok(), &["mine:1"]);
    assert_has(&machine.run(ROOT, &dev).fails(1), &["belongs to user 65534"]);
}

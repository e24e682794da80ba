//! `make demo-cluster` without a Docker engine. The `docker` suite runs it with one.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use tests::patience::{eventually, until_ok};
use tests::prerequisites::require_program;
use tests::process::{Ran, assert_has, binary, text, top};
use tests::turn::HEAVY;

use super::readme;

const VERIFIED: [&str; 6] = [
    "The new leader is",
    "The watch was cut",
    "Resuming it on server-",
    "The watch missed no event",
    "30 tasks ran exactly once",
    "scheduled times ran exactly once",
];
const WATCH_TIMEOUT: Duration = Duration::from_secs(120);

/// The cluster that `KEEP=1` leaves running.
pub struct KeptDemo {
    pub printed: String,
    /// The demo's `TMPDIR`.
    directory: TempDir,
    /// The home and working directory of the shells that run the printed commands.
    home: TempDir,
}

impl KeptDemo {
    /// `configure` selects the Docker engine.
    pub fn run(configure: impl FnOnce(&mut Command)) -> KeptDemo {
        let directory = tempfile::tempdir().unwrap();
        let mut command = Command::new(top().join(readme::DEMO_CLUSTER_SCRIPT));
        command.arg(binary("raftsman")).env("KEEP", "1").env_remove("DOCKER").env_remove("DOCKER_CONTEXT");
        configure(command.env("TMPDIR", directory.path()).env("RAFTSMAN_HEARTBEAT_INTERVAL", "500ms"));
        let ran = Ran::run(&mut command);
        // A demo that failed keeps its cluster too, and dropping this removes it.
        let demo = KeptDemo { printed: ran.stdout.clone(), directory, home: tempfile::tempdir().unwrap() };
        assert_has(&ran.ok(), &VERIFIED);
        readme::assert_shows_the_output_of_demo_cluster(&demo.printed);
        demo
    }

    fn find(&self, label: &str) -> Option<&str> {
        self.printed.lines().find_map(|line| line.strip_prefix(label))
    }

    fn command(&self, label: &str) -> &str {
        self.find(label).unwrap_or_else(|| panic!("no {label:?} in:\n{}", self.printed))
    }

    /// `timeout` forwards a signal to the shell's children.
    fn fresh_shell(&self, script: &str) -> Command {
        let mut shell = Command::new("timeout");
        shell.args(["300", "bash", "-ec", script]).current_dir(self.home.path());
        shell.env_clear().env("PATH", "/usr/bin:/bin").env("HOME", self.home.path());
        shell
    }

    fn paste(&self, label: &str) -> Ran {
        Ran::run(&mut self.fresh_shell(self.command(label)))
    }

    /// Runs each printed command except the removal, and the tutorial's `rpc`.
    pub fn assert_usable(&self) {
        assert_has(&until_ok(|| self.paste("To use it:")), &["3 of 3 healthy", "3 of 3 ready"]);
        assert_has(&self.paste("With kubectl:").ok(), &["tasks", "30/30"]);
        let job: Value = serde_json::from_str(&self.paste("To submit:").ok()).unwrap();
        let name = job["metadata"]["name"].as_str().unwrap();

        let output = self.home.path().join("watch.json");
        let mut shell = self.fresh_shell(self.command("To watch:"));
        let mut watch = shell.stdout(File::create(&output).unwrap()).spawn().unwrap();
        eventually(WATCH_TIMEOUT, || shows_success(&output, name));
        Ran::run(Command::new("sh").arg("-c").arg(format!("kill {}", watch.id()))).ok();
        watch.wait().unwrap();

        let tutorial = fs::read_to_string(top().join("docs/tutorials/failover.md")).unwrap();
        let rpc = tutorial.split_once("\nrpc() {\n").unwrap().1.split_once("\n}\n").unwrap().0;
        let connect = self.command("To use it:");
        let script = format!("{connect} >/dev/null\nrpc() {{\n{rpc}\n}}\necho '{{}}' | rpc JobService/List");
        assert_has(&until_ok(|| Ran::run(self.fresh_shell(&script).current_dir(top()))), &[name]);
    }

    pub fn remove(&self) {
        self.paste("To remove it:").ok();
        assert_eq!(fs::read_dir(self.directory.path()).unwrap().count(), 0);
    }
}

impl Drop for KeptDemo {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for command in ["For its logs:", "To remove it:"].into_iter().filter_map(|label| self.find(label)) {
                eprintln!("{}", Ran::run(&mut self.fresh_shell(command)));
            }
        }
    }
}

/// Whether the output of a running `JobService/Watch` has an event in which the Job has succeeded.
fn shows_success(output: &Path, name: &str) -> Result<(), String> {
    let printed = fs::read_to_string(output).unwrap();
    let has_succeeded = serde_json::Deserializer::from_str(&printed)
        .into_iter::<Value>()
        .map_while(Result::ok)
        .flat_map(|message| message["events"].as_array().cloned().unwrap_or_default())
        .any(|event| event["job"]["metadata"]["name"] == name && event["job"]["status"]["succeeded"] == 1);
    if has_succeeded { Ok(()) } else { Err(format!("{name} has not succeeded:\n{printed}")) }
}

#[test]
fn without_docker_it_uses_local_processes_and_leaves_nothing() {
    require_program("jq");
    require_program("curl");
    let _turn = HEAVY.take();
    let empty = tempfile::tempdir().unwrap();
    let demo = KeptDemo::run(|command| {
        command.env("DOCKER_HOST", format!("unix://{}/missing.sock", text(empty.path())));
    });
    assert_has(&demo.printed, &["No Docker engine is reachable", "as local processes"]);
    demo.assert_usable();
    demo.remove();

    let path = text(demo.directory.path());
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let commands = processes.filter_map(|process| fs::read_to_string(process.path().join("cmdline")).ok());
    assert_eq!(commands.filter(|command| command.contains(path)).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn lost_repeated_and_unexpected_tasks_fail_the_check() {
    let check = |starts: &str| {
        Ran::with_input(Command::new(top().join("scripts/ran_once.sh")).args(["0", "1"]), starts.as_bytes())
    };
    check("1\n0\n").ok();
    for (starts, error) in [
        ("", "task 0 ran 0 times\ntask 1 ran 0 times\n"),
        ("0\n0\n", "task 0 ran 2 times\ntask 1 ran 0 times\n"),
        ("0\n1\n2\n", "task 2 was not expected\n"),
    ] {
        assert_eq!(check(starts).fails(1), error);
    }
}

//! The real shim with real processes: what lies in its directory afterwards.

#![allow(clippy::unwrap_used)] // in a test a panic is the report

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use serde_json::{Value, json};
use shim::fork_server::{ERRORS, ForkServer, Shim};
use shim::freezer::{self, Freezer};
use shim::freezes::Freezes;

static SERVER: LazyLock<ForkServer> = LazyLock::new(|| {
    // As under sudo, the agent has a supplementary group.
    nix::unistd::setgroups(&[4242.into()]).unwrap();
    ForkServer::new(env!("CARGO_BIN_EXE_raftsman-runtime").into())
});

struct Container {
    dir: PathBuf,
    shim: Shim,
    words: BufReader<UnixStream>,
}

impl Container {
    fn start(name: &str, script: &str, more: &[&str]) -> Container {
        Container::start_process(name, json!({ "args": ["/bin/sh", "-c", script] }), more)
    }

    /// On the node's own root. `process` is that of an OCI configuration, `more` are fields of the shim's spec.
    fn start_process(name: &str, process: Value, more: &[&str]) -> Container {
        Container::start_config(name, process, json!({}), more)
    }

    /// `parts` are further parts of the OCI configuration.
    fn start_config(name: &str, mut process: Value, parts: Value, more: &[&str]) -> Container {
        let dir = std::env::temp_dir().join(format!("raftsman-shim-{}-{name}", std::process::id()));
        fs::create_dir_all(dir.join("run")).unwrap();
        fs::write(dir.join("run/spec"), more.join("\0")).unwrap();
        let defaults = [("cwd", json!("/")), ("user", json!({ "uid": 0, "gid": 0 })), ("env", json!(["HOME=/"]))];
        for (key, value) in defaults {
            process.as_object_mut().unwrap().entry(key).or_insert(value);
        }
        let namespaces = ["mount", "pid"].map(|kind| json!({ "type": kind }));
        let mut config = json!({
            "ociVersion": "1.0.2",
            "process": process,
            "root": { "path": dir.join("root") },
            "mounts": [
                { "type": "proc", "source": "proc", "destination": "/proc" },
                // The runtime makes devices there, which must not be the node's.
                { "type": "tmpfs", "source": "tmpfs", "destination": "/dev" },
            ],
            "linux": {
                "namespaces": namespaces,
                "cgroupsPath": format!("/raftsman/test-{}-{name}", std::process::id()),
            },
            "annotations": { "raftsman.io/layers": "/" },
        });
        config.as_object_mut().unwrap().extend(parts.as_object().unwrap().clone());
        fs::write(dir.join("run/config.json"), config.to_string()).unwrap();
        let shim = SERVER.spawn(&dir, shim::try_lock(&dir).unwrap().unwrap(), &[]).unwrap();
        let words = BufReader::new(shim.stdout.try_clone().unwrap());
        Container { dir, shim, words }
    }

    fn kill_shim(&self) {
        let pid = Pid::from_raw(self.shim.pid);
        if waitpid(pid, Some(WaitPidFlag::WNOHANG)) == Ok(WaitStatus::StillAlive) {
            kill(pid, Signal::SIGKILL).unwrap();
            self.shim.wait().unwrap();
        }
    }

    fn word(&mut self) -> String {
        let mut line = String::new();
        self.words.read_line(&mut line).unwrap();
        line.trim().to_owned()
    }

    fn stop(&self, grace_ms: u64) {
        let mut control = fs::OpenOptions::new().write(true).open(self.dir.join("control")).unwrap();
        writeln!(control, "stop {grace_ms}").unwrap();
    }

    fn record(&self, name: &str) -> BTreeMap<String, String> {
        fs::read_to_string(self.dir.join(name))
            .unwrap()
            .lines()
            .filter_map(|line| line.split_once('='))
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect()
    }

    /// Waits for the shim's end and gives code, reason and message.
    fn end(&mut self) -> (String, String, String) {
        self.shim.wait().unwrap();
        let mut exit = self.record("exit");
        let mut take = |key: &str| exit.remove(key).unwrap();
        (take("code"), take("reason"), take("message"))
    }

    /// The stored output without its times: `stdout F text`.
    fn output(&self) -> Vec<String> {
        let text = fs::read_to_string(self.dir.join("output.0")).unwrap();
        // The last line may be on its way.
        let whole = text.rfind('\n').map_or("", |end| &text[..end]);
        whole.lines().map(|line| line.split_once(' ').unwrap().1.to_owned()).collect()
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        self.kill_shim();
        let _ = fs::remove_dir_all(&self.dir);
        // The agent removes a container's control groups.
        let name = self.dir.file_name().unwrap().to_str().unwrap().replace("raftsman-shim-", "test-");
        for tree in fs::read_dir("/sys/fs/cgroup").unwrap().flatten() {
            let _ = fs::remove_dir(tree.path().join("raftsman").join(&name));
        }
    }
}

fn pid_of(container: &Container) -> i32 {
    container.record("start")["pid"].parse().unwrap()
}

fn is_running(pid: i32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat"))
        .is_ok_and(|stat| !stat[stat.rfind(')').unwrap()..].starts_with(") Z"))
}

/// Whether a program runs that was given this argument, in whatever container.
fn runs_with(argument: &str) -> bool {
    let processes = fs::read_dir("/proc").unwrap().flatten();
    processes
        .filter_map(|process| fs::read(process.path().join("cmdline")).ok())
        .any(|line| line.split(|byte| *byte == 0).any(|part| part == argument.as_bytes()))
}

fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !holds() {
        assert!(Instant::now() < deadline, "not within 60 s: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

fn ok(code: &str, reason: &str) -> (String, String, String) {
    (code.to_owned(), reason.to_owned(), String::new())
}

#[test]
fn output_exit_code_and_times_are_kept() {
    let script = "echo out; echo err >&2; pwd; echo $A; cat; printf half; exit 3";
    let process = json!({ "args": ["/bin/sh", "-c", script], "env": ["PATH=/bin", "A=1 2", "HOME=/"], "cwd": "/tmp" });
    let mut container = Container::start_process("kept", process, &[]);
    assert_eq!(container.word(), "started");
    assert_eq!(container.end(), ok("3", "Error"));
    let mut output = container.output();
    output.sort();
    assert_eq!(output, ["stderr F err", "stdout F /tmp", "stdout F 1 2", "stdout F out", "stdout P half"]);
    let exit = container.record("exit");
    let ns = |key: &str| exit[key].parse::<i128>().unwrap();
    assert!(ns("finished_ns") >= ns("started_ns"));
}

#[test]
fn a_container_has_none_of_the_agents_groups() {
    let mut container = Container::start("groups", "id -G", &[]);
    assert_eq!(container.end(), ok("0", "Completed"));
    assert_eq!(container.output(), ["stdout F 0"]);
}

#[test]
fn much_output_is_kept_to_the_last_line() {
    let mut container = Container::start("much", "seq 1 200000", &["output_bytes_max=100000000"]);
    assert_eq!(container.end(), ok("0", "Completed"));
    let output = container.output();
    assert_eq!(output.len(), 200_000);
    assert_eq!(output.last().unwrap(), "stdout F 200000");
}

#[test]
fn what_cannot_run_is_told_as_engines_tell_it() {
    let cases = [
        ("no-such-program", r#"exec: "no-such-program": executable file not found in $PATH"#),
        ("/no/such", r#"exec: "/no/such": stat /no/such: no such file or directory"#),
        ("/etc/passwd", r#"exec: "/etc/passwd": permission denied"#),
    ];
    for (number, (program, message)) in cases.into_iter().enumerate() {
        let mut container = Container::start_process(&format!("cannot-{number}"), json!({ "args": [program] }), &[]);
        assert_eq!(container.word(), "exited");
        let message = format!("unable to start container process: {message}");
        assert_eq!(container.end(), ("128".to_owned(), "StartError".to_owned(), message));
    }
}

/// A vendor's hook that never ends is the likeliest reason.
#[test]
fn a_container_that_takes_too_long_is_given_up() {
    let hook = json!({ "createRuntime": [{ "path": "/bin/sleep", "args": ["sleep", "1000.75"] }] });
    let more = json!({ "hooks": hook });
    let mut container =
        Container::start_config("late", json!({ "args": ["/bin/true"] }), more, &["begin_within_ms=1500"]);
    eventually("the hook runs", || runs_with("1000.75"));
    assert_eq!(container.word(), "");
    assert!(!container.shim.wait().unwrap().success());
    let said = fs::read_to_string(container.dir.join(ERRORS)).unwrap();
    assert_eq!(said, "raftsman-shim: context deadline exceeded: the container was not created within 1 s\n");
    assert!(!container.dir.join("start").exists(), "nothing is on record, so it may be tried again");
    eventually("the hook is ended", || !runs_with("1000.75"));
}

/// Nothing is on record then, so the agent may try again.
#[test]
fn a_container_that_cannot_be_made_never_began() {
    let mounts = json!([{ "type": "bind", "source": "/no/such", "destination": "/mnt", "options": ["bind", "x-pod"] }]);
    let mut container =
        Container::start_config("unmade", json!({ "args": ["/bin/true"] }), json!({ "mounts": mounts }), &[]);
    assert_eq!(container.word(), "");
    assert!(!container.shim.wait().unwrap().success());
    assert!(!container.dir.join("start").exists() && !container.dir.join("exit").exists());
}

#[test]
fn a_bad_working_directory_is_a_start_error() {
    let long = format!("/{}", "x".repeat(300));
    for (name, cwd, why) in [
        ("cwd-file", "/etc/passwd", "not a directory"),
        ("cwd-below-file", "/etc/passwd/x", "not a directory"),
        ("cwd-long", long.as_str(), "file name too long"),
    ] {
        let mut container = Container::start_process(name, json!({ "args": ["/bin/true"], "cwd": cwd }), &[]);
        assert_eq!(container.word(), "exited");
        let message = format!("unable to start container process: cannot create the working directory {cwd}: {why}");
        assert_eq!(container.end(), ("128".to_owned(), "StartError".to_owned(), message));
    }
}

/// Its first process waits for the terminal that it was promised.
#[test]
fn a_container_whose_terminal_cannot_be_made_never_began() {
    let process = json!({ "args": ["/bin/true"], "terminal": true });
    let mut container = Container::start_process("no-terminal", process, &[]);
    assert_eq!(container.word(), "");
    assert!(!container.shim.wait().unwrap().success());
    let said = fs::read_to_string(container.dir.join(ERRORS)).unwrap();
    assert!(said.contains("a terminal: "), "{said}");
}

#[test]
fn stop_lets_the_program_clean_up() {
    let script = "trap 'echo bye; exit 9' TERM; echo up; while :; do sleep 0.1; done";
    let mut container = Container::start("stop", script, &[]);
    container.word();
    eventually("the trap is set", || container.output().len() == 1);
    container.stop(30_000);
    assert_eq!(container.end(), ok("9", "Error"));
    let output = container.output();
    // The shell's remark that its sleep was terminated may stand beside them.
    assert_eq!(output.iter().filter(|line| line.starts_with("stdout")).count(), 2);
    assert!(output.contains(&"stdout F bye".to_owned()));
}

#[test]
fn after_the_grace_everything_is_killed() {
    let script = "trap '' TERM; sleep 1000.25 & echo up; wait; wait; sleep 1000";
    let mut container = Container::start("grace", script, &[]);
    container.word();
    eventually("the script runs", || container.output().len() == 1);
    eventually("its child runs", || runs_with("1000.25"));
    let begun = Instant::now();
    container.stop(300);
    assert_eq!(container.end(), ok("137", "Error"));
    assert!(begun.elapsed() >= Duration::from_millis(300));
    assert_eq!(container.record("exit")["signal"], "9");
    assert!(!runs_with("1000.25"));
}

/// Who writes without a pause keeps the shim busy, but not from what it is there for.
#[test]
fn a_container_that_writes_without_end_is_stopped_within_its_grace() {
    let mut container = Container::start("yes", "trap '' TERM; exec yes", &["output_bytes_max=1000000"]);
    container.word();
    eventually("it writes", || shim::output::numbers(&container.dir).unwrap().len() > 1);
    let pid = pid_of(&container);
    container.stop(500);
    eventually("it is killed", || !is_running(pid));
    assert_eq!(container.end(), ok("137", "Error"));
}

#[test]
fn silence_ends_a_container_that_writes_without_end() {
    let lease = std::env::temp_dir().join(format!("raftsman-shim-writes-{}", std::process::id()));
    fs::write(&lease, format!("{}\n", boot_ns())).unwrap();
    let lease_field = format!("lease={}", lease.display());
    let fields = [lease_field.as_str(), "fence_after_ms=3000", "output_bytes_max=1000000"];
    let mut container = Container::start("writes", "exec yes", &fields);
    assert_eq!(container.word(), "started");
    let pid = pid_of(&container);
    eventually("it is ended", || !is_running(pid));
    assert_eq!(container.end().1, "NodeUnreachable");
    fs::remove_file(&lease).unwrap();
}

#[test]
fn an_exit_that_cannot_be_stored_is_stored_once_it_can() {
    let go = std::env::temp_dir().join(format!("raftsman-shim-go-{}", std::process::id()));
    let script = format!("while [ ! -e {} ]; do sleep 0.05; done; exit 7", go.display());
    let mut container = Container::start("full", &script, &[]);
    container.word();
    // As a full disk: the record cannot be begun.
    let obstacle = container.dir.join("exit.new");
    fs::create_dir(&obstacle).unwrap();
    let pid = pid_of(&container);
    fs::write(&go, "").unwrap();
    eventually("the program has ended", || !is_running(pid));
    std::thread::sleep(Duration::from_millis(500));
    assert!(!container.dir.join("exit").exists());
    assert!(is_running(container.shim.pid), "only the shim knows the exit code");
    fs::remove_dir(&obstacle).unwrap();
    assert_eq!(container.end(), ok("7", "Error"));
    fs::remove_file(&go).unwrap();
}

#[test]
fn who_left_the_session_ends_with_the_container() {
    let script = "setsid sleep 1000.5 >/dev/null 2>&1 & exit 0";
    let mut container = Container::start("descendants", script, &[]);
    assert_eq!(container.end(), ok("0", "Completed"));
    assert!(!runs_with("1000.5"));
}

#[test]
fn a_container_whose_node_is_cut_off_ends() {
    let lease = std::env::temp_dir().join(format!("raftsman-shim-lease-{}", std::process::id()));
    let renew = || fs::write(&lease, format!("{}\n", boot_ns())).unwrap();
    renew();
    let lease_field = format!("lease={}", lease.display());
    let mut container = Container::start("silence", "sleep 1000", &[&lease_field, "fence_after_ms=3000"]);
    assert_eq!(container.word(), "started");
    // For longer than it would live without; a busy machine may be late with one by many times their interval.
    let mut renewed = Instant::now();
    let begun = renewed;
    while begun.elapsed() < Duration::from_millis(3500) {
        std::thread::sleep(Duration::from_millis(200));
        renewed = Instant::now();
        renew();
    }
    assert!(is_running(pid_of(&container)), "renewed, so it lives");
    let (code, reason, message) = container.end();
    assert_eq!((code.as_str(), reason.as_str()), ("137", "NodeUnreachable"));
    assert!(message.starts_with("the node's lease was not renewed"), "{message}");
    assert!(renewed.elapsed() >= Duration::from_millis(2900) && renewed.elapsed() < Duration::from_secs(6));
    fs::remove_file(&lease).unwrap();
}

#[test]
fn a_renewal_after_the_stop_signal_does_not_save_a_fenced_container() {
    let lease = std::env::temp_dir().join(format!("raftsman-shim-term-{}", std::process::id()));
    let lease_field = format!("lease={}", lease.display());
    // As on a rootless node, the container has no cgroup to freeze.
    let freezer = "freezer=/sys/fs/cgroup/raftsman/none/cgroup.freeze";
    let fields =
        [lease_field.as_str(), "fence_after_ms=6000", "fence_grace_ms=2000", freezer, "freeze_timeout_ms=60000"];
    fs::write(&lease, format!("{}\n", boot_ns())).unwrap();
    let script = |on_term: &str| format!("trap 'echo TERM; {on_term}' TERM; while :; do sleep 0.1; done");
    let mut polite = Container::start("term-polite", &script("exit 0"), &fields);
    let mut stubborn = Container::start("term-stubborn", &script(":"), &fields);
    for container in [&mut polite, &mut stubborn] {
        assert_eq!(container.word(), "started");
    }
    for container in [&polite, &stubborn] {
        eventually("it gets SIGTERM", || container.output() == ["stdout F TERM"]);
    }
    fs::write(&lease, format!("{}\n", boot_ns() + 3_600_000_000_000)).unwrap();
    for (container, code) in [(&mut polite, 0), (&mut stubborn, 137)] {
        container.shim.wait().unwrap();
        let exit = shim::record::Exit::read(&container.dir).unwrap().unwrap();
        assert_eq!((exit.code, exit.reason.as_str()), (code, "NodeUnreachable"));
    }
    fs::remove_file(&lease).unwrap();
}

/// A container in a cgroup, whose Lease expires after a second. Its child appends to the file `beat` without a pause.
struct Freezable {
    container: Container,
    freezer: PathBuf,
}

impl Freezable {
    /// Returns when it is frozen.
    fn start(name: &str, timeout_ms: u64) -> Freezable {
        let group = format!("/raftsman/test-{}-{name}", std::process::id());
        let freezer = match Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
            true => format!("/sys/fs/cgroup{group}/{}", freezer::V2),
            false => format!("/sys/fs/cgroup/freezer{group}/{}", freezer::V1),
        };
        let dir = std::env::temp_dir().join(format!("raftsman-shim-{}-{name}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("lease"), format!("{} boot 7\n", boot_ns() + HOUR_NS)).unwrap();
        let fields = [
            format!("lease={}/lease", dir.display()),
            format!("freezer={freezer}"),
            format!("freeze_timeout_ms={timeout_ms}"),
            "fence_after_ms=1000".to_owned(),
            "fence_grace_ms=500".to_owned(),
        ];
        let script = format!("trap 'echo TERM' TERM; while :; do echo >>{}/beat; done & wait", dir.display());
        let namespaces = ["mount", "pid"].map(|kind| json!({ "type": kind }));
        let parts = json!({ "linux": { "namespaces": namespaces, "cgroupsPath": group, "resources": {} } });
        let process = json!({ "args": ["/bin/sh", "-c", script] });
        let mut container = Container::start_config(name, process, parts, &fields.each_ref().map(String::as_str));
        assert_eq!(container.word(), "started");
        let freezable = Freezable { container, freezer: freezer.into() };
        eventually("it runs", || freezable.beats() > 0);
        freezable.expire();
        freezable
    }

    fn expire(&self) {
        self.renew(0, 7);
        // Any order makes the shim read the renewal.
        shim::control::send_end_of_input(&self.container.dir).unwrap();
        eventually("it is frozen", || self.freezes().frozen_at.is_some() && self.freezes().is_confirmed);
    }

    fn renew(&self, sent_ns: u64, tenure: u64) {
        fs::write(self.container.dir.join("lease"), format!("{sent_ns} boot {tenure}\n")).unwrap();
    }

    fn beats(&self) -> u64 {
        fs::metadata(self.container.dir.join("beat")).map_or(0, |beat| beat.len())
    }

    fn freezes(&self) -> Freezes {
        Freezes::read(&self.container.dir.join("run")).unwrap().unwrap_or_default()
    }

    fn thaw(&self, frozen_at: Duration, tenure: u64) {
        shim::control::send_thaw(&self.container.dir, frozen_at, tenure).unwrap();
    }

    #[track_caller]
    fn expect_killed(&mut self, beats: u64, why: &str) {
        let (code, reason, message) = self.container.end();
        assert_eq!((code.as_str(), reason.as_str()), ("137", "NodeUnreachable"));
        assert!(message.ends_with(why), "{message}");
        assert_eq!((self.beats(), self.container.output()), (beats, Vec::new()), "it has run again");
    }
}

impl Drop for Freezable {
    fn drop(&mut self) {
        Freezer(&self.freezer).kill();
    }
}

const HOUR_NS: u64 = 3_600_000_000_000;

#[test]
fn a_frozen_container_runs_again_only_on_a_current_order() {
    let mut frozen = Freezable::start("thaw", 600_000);
    let first = frozen.freezes().frozen_at.unwrap();
    let beats = frozen.beats();
    frozen.renew(boot_ns() + HOUR_NS, 8);
    frozen.thaw(first, 8);
    eventually("it runs again", || frozen.beats() > beats && frozen.freezes().thawed_at.is_some());

    frozen.expire();
    let second = frozen.freezes().frozen_at.unwrap();
    let beats = frozen.beats();
    frozen.thaw(second, 7);
    frozen.renew(boot_ns() + HOUR_NS, 9);
    frozen.thaw(second, 8);
    frozen.thaw(first, 9);
    // Time in which a container that was wrongly thawed would show it.
    std::thread::sleep(Duration::from_millis(200));
    frozen.container.stop(30_000);
    frozen.expect_killed(beats, "it had to stop before it could be thawed");
}

#[test]
fn a_frozen_container_is_killed_at_its_timeout_and_at_a_shutdown() {
    let mut expired = Freezable::start("freeze-timeout", 2000);
    expired.expect_killed(expired.beats(), "it had been frozen for 2 s");
    let mut shut_down = Freezable::start("freeze-shutdown", 600_000);
    let beats = shut_down.beats();
    kill(Pid::from_raw(shut_down.container.shim.pid), Signal::SIGTERM).unwrap();
    shut_down.expect_killed(beats, "it had to stop before it could be thawed");
}

#[test]
fn a_container_does_not_begin_on_a_node_that_is_cut_off() {
    let lease = std::env::temp_dir().join(format!("raftsman-shim-closed-{}", std::process::id()));
    let lease_field = format!("lease={}", lease.display());
    let refused = |name: &str, text: &str, why: &str| {
        fs::write(&lease, text).unwrap();
        let fields = [lease_field.as_str(), "fence_after_ms=20000", "tenure=7"];
        let mut container = Container::start(name, "echo ran", &fields);
        assert_eq!(container.word(), "", "{why}");
        assert!(!container.shim.wait().unwrap().success());
        assert!(!container.dir.join("start").exists(), "nothing is on record, so it may be tried again: {why}");
        assert!(!container.dir.join("exit").exists());
    };
    let long_ago = boot_ns().saturating_sub(21_000_000_000);
    refused("closed-old", &format!("{long_ago} boot 7\n"), "renewed too long ago");
    refused("closed-tenure", &format!("{} boot 8\n", boot_ns()), "renewed after a lapse");
    fs::write(&lease, format!("{} boot 7\n", boot_ns())).unwrap();
    let mut container = Container::start("open", "echo ran", &[&lease_field, "fence_after_ms=20000", "tenure=7"]);
    assert_eq!(container.end(), ok("0", "Completed"));
    fs::remove_file(&lease).unwrap();
}

#[test]
fn an_unreadable_lease_neither_prolongs_nor_ends_a_life() {
    let lease = std::env::temp_dir().join(format!("raftsman-shim-unreadable-{}", std::process::id()));
    let begun = Instant::now();
    fs::write(&lease, format!("{}\n", boot_ns())).unwrap();
    let lease_field = format!("lease={}", lease.display());
    let mut container = Container::start("unreadable", "sleep 1000", &[&lease_field, "fence_after_ms=4000"]);
    assert_eq!(container.word(), "started");
    fs::remove_file(&lease).unwrap();
    assert_eq!(container.end().1, "NodeUnreachable");
    assert!(begun.elapsed() >= Duration::from_millis(3900), "not at once: {:?}", begun.elapsed());
}

#[test]
fn a_killed_shim_takes_its_container_along() {
    let mut container = Container::start("killed", "sleep 1000", &[]);
    container.word();
    let pid = pid_of(&container);
    container.kill_shim();
    eventually("the container is gone", || !is_running(pid));
    assert!(!container.dir.join("exit").exists());
}

/// There is one for each container. The pages that it shares with the fork server exist only once.
#[test]
fn the_shim_takes_at_most_500_kb_of_its_own() {
    let mut container = Container::start("memory", "seq 1 50000; sleep 1000", &[]);
    container.word();
    eventually("its buffers are in use", || container.output().len() == 50_000);
    let status = fs::read_to_string(format!("/proc/{}/smaps_rollup", container.shim.pid)).unwrap();
    let line = status.lines().find(|line| line.starts_with("Private_Dirty:")).unwrap();
    let kb: u64 = line.split_ascii_whitespace().nth(1).unwrap().parse().unwrap();
    println!("Private memory of a shim that holds a running container: {kb} kB");
    assert!(kb <= 500, "{line}");
    container.stop(0);
    container.end();
}

fn boot_ns() -> u64 {
    let uptime = fs::read_to_string(Path::new("/proc/uptime")).unwrap();
    let seconds: f64 = uptime.split_ascii_whitespace().next().unwrap().parse().unwrap();
    (seconds * 1e9) as u64
}

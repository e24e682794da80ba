//! `raftsman doctor` on real faults. Each fault is set up in namespaces that end with the command.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::net::TcpListener;
use std::os::unix::fs::chown;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;
use tests::cluster::Cluster;
use tests::process::{Ran, binary};
use tests::registry::written;
use tests::turn::LIGHT;

const ANY_PORTS: [&str; 2] = ["--listen-api=127.0.0.1:0", "--listen-client=127.0.0.1:0"];
const NOBODY: u32 = 65_534;
/// The binary under test may be where only root can look.
const AS_NOBODY: &str = "setpriv --reuid 65534 --regid 65534 --clear-groups --inh-caps=-all,+dac_read_search \
                         --ambient-caps=-all,+dac_read_search";

/// A directory, and a shell script that runs there in a mount namespace of its own. `"$@"` is the command under test.
struct Machine {
    directory: TempDir,
    script: String,
}

impl Machine {
    fn with(script: &str) -> Machine {
        Machine { directory: tempfile::tempdir().unwrap(), script: script.to_owned() }
    }

    fn healthy() -> Machine {
        Machine::with(r#""$@""#)
    }

    /// Runs the command as a normal user who owns the directory, after `setup` as root.
    fn rootless(setup: &str) -> Machine {
        let machine = Machine::with(&format!("{setup}\n{AS_NOBODY} \"$@\""));
        chown(machine.path(), Some(NOBODY), Some(NOBODY)).unwrap();
        machine
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }

    fn raftsman(&self, args: &[&str]) -> Ran {
        let _turn = LIGHT.take();
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", &self.script, "sh"]).arg(binary("raftsman")).args(args);
        Ran::run(command.current_dir(self.path()).env("HOME", self.path()).env_remove("XDG_STATE_HOME"))
    }

    fn doctor(&self, args: &[&str]) -> Report {
        let ran = self.raftsman(&[&["doctor", "-o", "json"], args].concat());
        let report: Value = serde_json::from_str(&ran.stdout).unwrap_or_else(|_| panic!("{ran}"));
        assert_eq!(ran.code, Some(i32::from(report["status"] == "failure")), "{ran}");
        Report(report)
    }

    /// Checks for `dev` on free ports.
    fn doctor_dev(&self, data: &str) -> Report {
        self.doctor(&[&ANY_PORTS[..], &["--data-dir", data]].concat())
    }

    /// The error of a `dev` that cannot start. It must point to the doctor.
    fn dev_fails(&self, data: &str) -> String {
        let said = self.raftsman(&[&["dev", "--data-dir", data], &ANY_PORTS[..]].concat()).fails(1);
        assert!(said.contains("run `raftsman doctor`"), "{said}");
        said
    }

    fn is_empty(&self) -> bool {
        self.path().read_dir().unwrap().next().is_none()
    }
}

struct Report(Value);

impl Report {
    fn checks(&self) -> &[Value] {
        self.0["checks"].as_array().unwrap()
    }

    /// Asserts that a check of this name has the status, and all `parts` in its message or fix.
    #[track_caller]
    fn has(&self, name: &str, status: &str, parts: &[&str]) -> &Report {
        let matches = |check: &Value| {
            let text = format!("{} {}", check["message"].as_str().unwrap(), check["fix"].as_str().unwrap_or_default());
            check["name"] == name && check["status"] == status && parts.iter().all(|part| text.contains(part))
        };
        assert!(self.checks().iter().any(matches), "no {status} of {name} with {parts:?} in {:#}", self.0);
        self
    }

    #[track_caller]
    fn passes(&self) -> &Report {
        assert_ne!(self.0["status"], "failure", "{:#}", self.0);
        self
    }
}

#[test]
fn a_healthy_machine_passes_and_stays_as_it_was() {
    for (machine, cgroups) in [(Machine::healthy(), "ok"), (Machine::rootless(""), "warning")] {
        let report = machine.doctor(&ANY_PORTS);
        report.passes().has("cgroups", cgroups, &[]).has("disk-writable", "ok", &["can be created"]);
        for name in ["kernel", "memfd", "user-namespaces", "overlay", "ports", "ca-roots"] {
            report.has(name, "ok", &[]);
        }
        assert_eq!(report.0["daemons"][0]["dataDir"], machine.path().join(".local/state/raftsman").to_str().unwrap());
        let text = machine.raftsman(&[&["doctor"], &ANY_PORTS[..]].concat()).ok();
        assert!(text.starts_with("Checking for `raftsman dev`") && text.ends_with(", 0 failures\n"), "{text}");
        for name in ["disk-type", "disk-space", "disk-sync", "clock"] {
            assert!(text.contains(name), "{text}");
        }
        assert!(machine.is_empty());
    }
}

#[test]
fn a_busy_port_fails_unless_raftsman_holds_it() {
    let machine = Machine::healthy();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let busy = format!("--listen-api={}", listener.local_addr().unwrap());
    let pid = format!("pid {}", std::process::id());
    machine.doctor(&["--role=server", &busy, ANY_PORTS[1]]).has("ports", "failure", &[&pid, "--listen-api"]);
    Machine::rootless("").doctor(&[&busy, ANY_PORTS[1]]).has("ports", "failure", &["uid 0"]).has("ports", "ok", &[]);
    assert!(machine.raftsman(&["dev", &busy, ANY_PORTS[1]]).fails(1).contains("run `raftsman doctor`"));
    machine.doctor(&["--listen-api=6443", ANY_PORTS[1]]).has("ports", "failure", &["HOST:PORT"]);

    let cluster = Cluster::start(&[]);
    let api = format!("--listen-api={}", cluster.daemon.ready.field("api").trim_start_matches("https://"));
    let report = machine.doctor(&[&api, ANY_PORTS[1], "--data-dir", cluster.data().to_str().unwrap()]);
    report.passes().has("ports", "ok", &["`raftsman dev`", &format!("pid {}", cluster.daemon.pid())]);
    report.has("overlay", "ok", &["can be mounted"]).has("disk-writable", "ok", &["is writable"]);
    assert!(
        cluster.data().read_dir().unwrap().all(|entry| !entry
            .unwrap()
            .file_name()
            .to_str()
            .unwrap()
            .contains("doctor"))
    );
    assert_eq!(cluster.client().kubectl_anywhere(&["get", "--raw", "/livez"]).ok(), "ok");
}

#[test]
fn a_data_directory_on_overlayfs_fails_for_a_node_only() {
    let machine = Machine::with(
        r#"mkdir -p lower upper work merged
           mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work overlay merged
           "$@""#,
    );
    let report = machine.doctor_dev("merged/data");
    report.has("overlay", "failure", &["in merged/data:", "overlayfs", "--data-dir"]);
    assert!(machine.path().join("upper").read_dir().unwrap().next().is_none());
    let server = machine.doctor(&[&["--role=server", "--data-dir=merged/data"], &ANY_PORTS[..]].concat());
    server.passes().has("disk-type", "warning", &["overlayfs"]);
    assert!(machine.dev_fails("merged/data").contains("overlayfs"));
}

#[test]
fn a_disk_that_is_unwritable_or_too_small_fails() {
    let disk = |options: &str| Machine::with(&format!("mkdir -p disk; mount -t tmpfs -o {options} tmpfs disk; \"$@\""));
    let read_only = disk("ro");
    let report = read_only.doctor_dev("disk/data");
    report.has("disk-writable", "failure", &["read-only", "remount"]).has("overlay", "warning", &["not checked"]);
    read_only.dev_fails("disk/data");
    let report = disk("size=8m").doctor_dev("disk");
    report.has("disk-space", "failure", &["the store needs"]).has("disk-type", "warning", &["tmpfs"]);
    disk("size=512m").doctor_dev("disk").has("disk-space", "failure", &["1.00 GiB", "--eviction-hard"]);
    disk("size=8g,nr_inodes=32").doctor_dev("disk").has("disk-space", "failure", &["64 inodes"]);
    Machine::with(r#"touch file; "$@""#).doctor_dev("file/data").has("disk-writable", "failure", &["not a directory"]);
    let after_sudo = Machine::rootless("mkdir store");
    after_sudo.doctor_dev(".").has("disk-writable", "failure", &["store", "owner"]);
}

#[test]
fn missing_ca_roots_fail_and_explain_a_failed_pull() {
    let machine = Machine::with(r#"SSL_CERT_FILE=/dev/null SSL_CERT_DIR="$PWD/none" "$@""#);
    machine.doctor_dev("data").has("ca-roots", "failure", &["SSL_CERT_FILE"]);
    // Any TLS server will do as the registry, because the handshake is what fails.
    let cluster = Cluster::start(&["--runtime", "simulated"]);
    let image = format!("{}/any", cluster.daemon.ready.field("api").trim_start_matches("https://"));
    let said = machine.raftsman(&["image", "pull", &image, "--data-dir", "data"]).fails(1);
    assert!(said.contains("no CA root certificates found; install the ca-certificates package"), "{said}");
}

#[test]
fn forbidden_user_namespaces_fail_with_advice() {
    // The limit belongs to the new user namespace, in which the command is a normal user.
    let forbidden = Machine::with(
        r#"unshare --map-user=1000 --map-group=1000 --keep-caps sh -ec '
             echo 0 > /proc/sys/user/max_user_namespaces
             exec setpriv --inh-caps=-all --ambient-caps=-all "$@"' sh "$@""#,
    );
    forbidden.doctor_dev("data").has("user-namespaces", "failure", &["sysctl -w user.max_user_namespaces=10000"]);
    // As on Ubuntu 24.04, the namespace is created and the writes after it are refused.
    let refused = Machine::rootless("mount -o remount,bind,ro /proc");
    refused.doctor_dev("data").has("user-namespaces", "failure", &["/proc/self/setgroups"]);
    assert!(forbidden.is_empty() && refused.is_empty());
    for machine in [forbidden, refused] {
        assert!(machine.dev_fails("data").contains("kernel.apparmor_restrict_unprivileged_userns=0"));
    }
}

#[test]
fn root_without_cgroups_or_the_right_to_mount_fails() {
    Machine::with(r#"mount -t tmpfs tmpfs /sys/fs/cgroup; "$@""#).doctor_dev("data").has(
        "cgroups",
        "failure",
        &["mount"],
    );
    let read_only = r#"findmnt -Rnl -o TARGET /sys/fs/cgroup | xargs -n 1 mount -o remount,bind,ro; "$@""#;
    Machine::with(read_only).doctor_dev("data").has("cgroups", "failure", &["Read-only"]);
    let confined = Machine::with(r#"setpriv --inh-caps=-sys_admin --bounding-set=-sys_admin "$@""#);
    confined.doctor_dev("data").has("user-namespaces", "failure", &["CAP_SYS_ADMIN"]);
    assert!(confined.dev_fails("data").contains("CAP_SYS_ADMIN"));
    let confined = Machine::with(r#"setpriv --inh-caps=-sys_ptrace --bounding-set=-sys_ptrace "$@""#);
    confined.doctor_dev("data").has("user-namespaces", "failure", &["lacks CAP_SYS_PTRACE"]);
}

#[test]
fn a_configuration_file_gives_the_daemon_and_its_settings() {
    let machine = Machine::healthy();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let settings = format!(
        "kubeconfig = 'k'\ndata-dir = 'from-file'\nlisten-metrics = '{address}'\nimage-root = ['*=/']\n\
         eviction-hard = ['nodefs.available<1000Ti']\n"
    );
    let agent = written(machine.path(), "agent.toml", &settings);
    let report = machine.doctor(&["--config", &agent]);
    assert_eq!(report.0["daemons"][0]["role"], "agent");
    report.has("ports", "failure", &[&address, "--listen-metrics"]).has("overlay", "ok", &["not needed"]);
    report.has("disk-space", "failure", &["from-file", "nodefs.available"]);
    machine.doctor(&["--config", &agent, "--data-dir=from-flag"]).has("disk-writable", "ok", &["from-flag"]);

    let both = written(machine.path(), "both.toml", "[server]\nname = 'a'\n[agent]\nkubeconfig = 'k'\n");
    assert!(machine.raftsman(&["doctor", "--config", &both]).fails(2).contains("--role"));
    machine.doctor(&["--config", &both, "--role=agent", "--data-dir=d"]).has("config", "warning", &["line 2: name"]);
    let wrong = written(machine.path(), "wrong.toml", "\nmax_pods = 1\n");
    assert!(machine.raftsman(&["doctor", "--config", &wrong]).fails(1).contains("line 2: unknown setting"));
    assert!(machine.raftsman(&["doctor", "--role=agent", ANY_PORTS[0]]).fails(2).contains("has no --listen-api"));
}

#[test]
fn the_daemons_that_run_are_checked_with_their_own_settings() {
    // The daemons end with the PID namespace. Only the server has the variable, and both have relative paths.
    let machine = Machine::with(
        r#"exec timeout -s KILL 180 unshare --net --pid --mount-proc --kill-child sh -ec '
        ip link set lo up; mkdir node; mount -t tmpfs none node
        ready() { until grep -qs ^ready $1; do kill -0 $!; sleep 0.2; done; }
        RAFTSMAN_FILES_MIN_FREE=1Ei "$1" server --init --advertise-address 127.0.0.1 --pod-network=false --data-dir srv >srv.out &
        ready srv.out
        "$1" agent --join https://127.0.0.1:6443 --token-file srv/agent.token --runtime simulated --data-dir node >node.out &
        ready node.out
        mount --bind -o ro node node
        cd /; "$@"' sh "$@""#,
    );
    let report = machine.doctor(&[]);
    let roles = Vec::from_iter(report.0["daemons"].as_array().unwrap().iter().map(|daemon| &daemon["role"]));
    assert_eq!(roles, ["server", "agent"], "{:#}", report.0);
    report.has("disk-writable", "failure", &["/node", "read-only"]);
    report.has("files", "failure", &["srv/files", "--files-min-free"]);
    report.has("ports", "ok", &[":6443", "running `raftsman server`"]);
    assert!(report.checks().iter().all(|check| check["name"] != "ports" || check["status"] == "ok"));
}

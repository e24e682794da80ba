//! One set of confinement checks for every kind of host. `make test-cgroup2` runs this file on cgroup v2.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;
use tests::cluster::{Client, Daemon, IMAGE_ROOT};
use tests::process::{Ran, assert_has, binary, text};
use tests::turn::LIGHT;

use super::{container, create_all, pod, wait_for_field, wait_for_log, with};

const TRY: &str = r#"try() { if (eval "$2") >/dev/null 2>&1; then echo "$1: allowed"; else echo "$1: refused"; fi; }"#;

/// What a container tries, how, and whether that is allowed.
type Check = (&'static str, &'static str, bool);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Host {
    Root,
    Rootless,
    /// Root, under a seccomp profile that denies bpf(2).
    WithoutBpf,
}

fn is_v2() -> bool {
    Path::new("/sys/fs/cgroup/cgroup.controllers").exists()
}

impl Host {
    fn filters_devices(self) -> bool {
        self == Host::Root || self == Host::WithoutBpf && !is_v2()
    }

    fn checks(self) -> Vec<Check> {
        let (unfiltered, has_cgroups) = (!self.filters_devices(), self != Host::Rootless);
        vec![
            ("default devices", "for it in null zero full random urandom ptmx; do : <>/dev/$it; done", true),
            ("seeing a hostPath device", "test -b /disk", true),
            ("reading a hostPath device", "head -c 1 /disk", unfiltered),
            ("writing a hostPath device", "echo x >/disk", unfiltered),
            ("mknod", "mknod /rw/null c 1 3", false),
            ("default capabilities", "test $(grep -cE '^Cap(Eff|Prm|Bnd):.0*a00405fb' /proc/self/status) = 3", true),
            ("inherited capabilities", "grep -E '^Cap(Inh|Amb):.*[1-9a-f]' /proc/self/status", false),
            ("seccomp", "grep Seccomp:.2 /proc/self/status", true),
            ("user namespaces", "unshare -U true", false),
            ("new privileges", "grep NoNewPrivs:.0 /proc/self/status", false),
            ("mounting", "mount -t tmpfs none /tmp", false),
            ("a masked file", "grep . /proc/interrupts", false),
            ("a masked directory", "ls /sys/firmware | grep .", false),
            ("read-only /proc/sys", "grep ' /proc/sys proc ro,' /proc/mounts", true),
            ("writable sysfs or cgroupfs", "grep -E ' /sys[^ ]* [^ ]+ rw,' /proc/mounts", false),
            ("writing the root", "touch /new", false),
            ("writing a volume", "touch /rw/new /rw/below/new", true),
            ("writing a read-only volume", "touch /ro/new", false),
            ("writing its submount", "touch /ro/below/new", false),
            ("seeing the agent", "grep -x raftsman /proc/[0-9]*/comm", false),
            ("a PID limit", "cd /sys/fs/cgroup; cat pids.max pids/pids.max | grep -x 16384", has_cgroups),
        ]
    }
}

fn script(checks: &[Check]) -> String {
    let lines = checks.iter().map(|(what, how, _)| format!("try '{what}' '{}'\n", how.replace('\'', r"'\''")));
    format!("{TRY}\n{}echo done", lines.collect::<String>())
}

fn expected(checks: &[Check]) -> String {
    let lines =
        checks.iter().map(|(what, _, works)| format!("{what}: {}\n", if *works { "allowed" } else { "refused" }));
    lines.collect::<String>() + "done\n"
}

/// A directory with an image, CDI files and a loop device, which the kernel detaches when `disk` is closed.
struct Machine {
    host: Host,
    directory: TempDir,
    disk: File,
}

impl Machine {
    fn new(host: Host) -> Machine {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        tests::image::busybox_root(&at("image"));
        File::create(at("backing")).unwrap().set_len(1 << 20).unwrap();
        let device = Ran::run(Command::new("losetup").args(["--find", "--show"]).arg(at("backing"))).ok();
        let disk = File::open(device.trim()).unwrap();
        Ran::run(Command::new("losetup").args(["--detach", device.trim()])).ok();
        ["cdi", "nodes", "volume"].iter().for_each(|name| fs::create_dir(at(name)).unwrap());
        for permissions in ["r", "rw"] {
            let node = json!({"path": "/dev/given", "hostPath": at("nodes/disk"), "permissions": permissions});
            let devices = json!([{"name": "0", "containerEdits": {"deviceNodes": [node]}}]);
            let file = json!({"cdiVersion": "0.6.0", "kind": format!("example.com/{permissions}"), "devices": devices});
            fs::write(at(&format!("cdi/{permissions}.json")), file.to_string()).unwrap();
        }
        if host == Host::Rootless {
            Ran::run(Command::new("chown").args(["-R", "65534:65534"]).arg(directory.path())).ok();
        }
        Machine { host, directory, disk }
    }

    fn at(&self, name: &str) -> String {
        text(&self.directory.path().join(name)).to_owned()
    }

    /// `raftsman VERB` in a mount namespace, after the shell commands of `setup`.
    fn command(&self, setup: &str, verb: &str) -> Command {
        let number = self.disk.metadata().unwrap().rdev();
        let (major, minor) = (libc::major(number), libc::minor(number));
        let script = format!(
            "mount -t tmpfs none nodes; mknod -m 666 nodes/disk b {major} {minor}
             mount -t tmpfs none volume; mkdir volume/below; mount -t tmpfs none volume/below
             {setup}
             exec \"$@\""
        );
        let mut command = Command::new("unshare");
        command.current_dir(self.directory.path()).args(["--mount", "sh", "-ec", &script, "sh"]);
        if self.host == Host::Rootless {
            // The binary under test may be where only root can look.
            command.args(["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]);
            command.args(["--inh-caps=-all,+dac_read_search", "--ambient-caps=-all,+dac_read_search"]);
        } else if self.host == Host::WithoutBpf {
            // SAFETY: it makes one system call, and does not allocate.
            unsafe { command.pre_exec(deny_bpf) };
        }
        command.arg(binary("raftsman")).args([verb, "--listen-api=127.0.0.1:0", "--listen-client=127.0.0.1:0"]);
        command.args(["--data-dir", &self.at("data")]).env(IMAGE_ROOT, format!("*={}", self.at("image")));
        command
    }

    fn start(&self, setup: &str) -> (Daemon, Client) {
        let mut command = self.command(setup, "dev");
        command.args(["--cdi-spec-dir", &self.at("cdi")]);
        let mut daemon = Daemon::launch(self.directory.path(), "dev", command);
        daemon.wait_ready();
        (daemon, Client::at(Path::new(&self.at("data")), "default"))
    }

    /// The status of one of doctor's checks.
    fn doctor(&self, setup: &str, name: &str) -> Value {
        let report: Value =
            serde_json::from_str(&Ran::run(self.command(setup, "doctor").arg("-ojson")).stdout).unwrap();
        let check = report["checks"].as_array().unwrap().iter().find(|check| check["name"] == name);
        check.map_or(Value::Null, |check| check["status"].clone())
    }

    fn pod(&self, name: &str, script: &str, more: &Value) -> Value {
        let volume = |name: &str, path| json!({"name": name, "hostPath": {"path": self.at(path)}});
        let volumes = [volume("disk", "nodes/disk"), volume("nodes", "nodes"), volume("volume", "volume")];
        pod(name, &container("main", script, more), &json!({"volumes": volumes, "terminationGracePeriodSeconds": 0}))
    }
}

fn deny_bpf() -> std::io::Result<()> {
    let instruction = |code: u32, jf, k| libc::sock_filter { code: code as u16, jt: 0, jf, k };
    let mut filter = [
        instruction(libc::BPF_LD | libc::BPF_ABS, 0, 0),
        instruction(libc::BPF_JMP | libc::BPF_JEQ, 1, libc::SYS_bpf as u32),
        instruction(libc::BPF_RET, 0, libc::SECCOMP_RET_ERRNO | libc::EPERM.cast_unsigned()),
        instruction(libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let program = libc::sock_fprog { len: 4, filter: filter.as_mut_ptr() };
    // SAFETY: the kernel copies the program, which is as long as it says.
    let loaded = unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, 0, &raw const program) };
    Ok(nix::errno::Errno::result(loaded).map(drop)?)
}

/// Warnings precede the event `Started`.
fn is_warned(client: &Client, pod: &str, reason: &str) -> bool {
    client.wait_for_event(pod, "Started");
    client.events(pod).contains(reason)
}

fn check(host: Host) {
    let _turn = LIGHT.take();
    let machine = Machine::new(host);
    let (_daemon, client) = machine.start("");
    check_every_process(&machine, &client);
    check_granted_devices(&machine, &client);
    assert_eq!(machine.doctor("", "device-filter"), if host.filters_devices() { "ok" } else { "warning" });
}

/// The container's own process, one of `kubectl exec`, and an ephemeral container.
fn check_every_process(machine: &Machine, client: &Client) {
    let checks = machine.host.checks();
    let (script, expected) = (script(&checks), expected(&checks));
    let mut confined = json!({
        "securityContext": {"readOnlyRootFilesystem": true, "capabilities": {"add": ["MKNOD"], "drop": ["NET_RAW"]}},
        "volumeMounts": [
            {"name": "disk", "mountPath": "/disk", "readOnly": true},
            {"name": "volume", "mountPath": "/rw"},
            {"name": "volume", "mountPath": "/ro", "readOnly": true, "recursiveReadOnly": "Enabled"},
        ],
    });
    client.create(&machine.pod("confined", &format!("{script}; sleep 600"), &confined));
    wait_for_log(client, "confined", "done");
    assert_eq!(client.logs("confined", None).unwrap(), expected);
    assert_eq!(client.kubectl(&["exec", "confined", "--", "sh", "-c", &script]).ok(), expected);
    assert_eq!(is_warned(client, "confined", "DevicesNotFiltered"), !machine.host.filters_devices());

    confined["securityContext"]["appArmorProfile"] = json!({"type": "RuntimeDefault"});
    let mut debugged = client.get("pod", "confined")["spec"].clone();
    debugged["ephemeralContainers"] = json!([container("debug", &script, &confined)]);
    let debugged = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "confined"}, "spec": debugged});
    let path = "/api/v1/namespaces/default/pods/confined/ephemeralcontainers";
    client.kubectl_with(&["replace", "--raw", path, "-f", "-"], &debugged.to_string()).ok();
    wait_for_field(client, "confined", "/status/ephemeralContainerStatuses/0/state/terminated");
    assert_eq!(client.logs("confined", Some("debug")).unwrap(), expected);
    client.wait_for_event("confined", "ephemeralContainers[debug].securityContext.appArmorProfile");
}

fn check_granted_devices(machine: &Machine, client: &Client) {
    let unfiltered = !machine.host.filters_devices();
    let mounts = |name: &str, path: &str| json!({"volumeMounts": [{"name": name, "mountPath": path}]});
    let limit = |name: &str, amount: &str| json!({"resources": {"limits": {name: amount}}});
    let privileged = with(mounts("disk", "/disk"), &json!({"securityContext": {"privileged": true}}));
    let (read, write) = (("read", "head -c 1 /dev/given", true), "test -b /dev/given && echo x >/dev/given");
    let cases: [(&str, Value, &[Check], bool); 6] = [
        ("cdi", limit("example.com/rw", "1"), &[read, ("write", write, true)], false),
        ("cdi-read-only", limit("example.com/r", "1"), &[read, ("write", write, unfiltered)], unfiltered),
        ("privileged", privileged, &[("write", "echo x >/disk", true)], false),
        ("directory", mounts("nodes", "/nodes"), &[("read", "head -c 1 /nodes/disk", unfiltered)], unfiltered),
        ("limited", with(mounts("volume", "/rw"), &limit("memory", "64Mi")), &[], false),
        ("terminal", json!({"tty": true, "stdin": true}), &[("open", ": <>/dev/tty <>/dev/pts/0", true)], false),
    ];
    create_all(client, &cases.each_ref().map(|(name, more, checks, _)| machine.pod(name, &script(checks), more)));
    for (name, _, checks, is_exposed) in cases {
        assert_eq!(client.output(name).replace('\r', ""), expected(checks), "{name}");
        assert_eq!(is_warned(client, name, "DevicesNotFiltered"), is_exposed, "{name}");
        let is_unlimited = name == "limited" && machine.host == Host::Rootless;
        assert_eq!(is_warned(client, name, "LimitsNotEnforced"), is_unlimited, "{name}");
    }
    let volume = format!("{}:/disk:ro", machine.at("nodes/disk"));
    let ran = client.raftsman(&["job", "run", "--image=any", "-v", &volume, "--", "sh", "-c", "echo x >/disk"]);
    assert_has(&ran.to_string(), &[if unfiltered { "has no device filter" } else { "Operation not permitted" }]);
}

#[test]
fn as_root() {
    check(Host::Root);
}

#[test]
fn rootless() {
    check(Host::Rootless);
}

#[test]
fn where_bpf_is_denied() {
    check(Host::WithoutBpf);
}

#[test]
fn requested_profiles_and_labels_are_reported_as_ignored() {
    let client = super::limits::namespace("security-modules");
    let main = container("main", "true", &json!({"securityContext": {"seLinuxOptions": {"level": "s0"}}}));
    let mut pod = pod("p", &main, &json!({"securityContext": {"appArmorProfile": {"type": "RuntimeDefault"}}}));
    let annotation = "container.apparmor.security.beta.kubernetes.io/main";
    pod["metadata"]["annotations"] = json!({annotation: "runtime/default"});
    client.create(&pod);
    ["appArmorProfile", "seLinuxOptions", annotation].iter().for_each(|field| client.wait_for_event("p", field));
}

#[test]
fn no_container_starts_without_a_controller_that_it_needs() {
    let _turn = LIGHT.take();
    let machine = Machine::new(Host::Root);
    // An empty directory stands for cgroup v1 with nothing mounted.
    let setup = "mount -t tmpfs none /sys/fs/cgroup";
    assert_eq!(
        (machine.doctor(setup, "cgroups"), machine.doctor(setup, "device-filter")),
        (json!("failure"), Value::Null)
    );
    let (_daemon, client) = machine.start(setup);
    client.create(&machine.pod("p", "true", &json!({})));
    client.wait_for_event("p", "lacks these cgroup controllers: cpu, cpuacct, devices, memory, pids");
}

//! A CDI spec of NVIDIA's shape, with the real `nvidia-cdi-hook` and a stub driver. `tests/fixtures/nvidia` builds the machine.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;
use tests::cluster::{Client, Daemon};
use tests::patience::{seconds, wait_until};
use tests::peers::peer;
use tests::prerequisites::require_root;
use tests::process::{Ran, assert_has, binary, top};
use tests::turn::LIGHT;

use super::{container, pod, wait_for_log};

const ROOT: u32 = 0;
const NOBODY: u32 = 65534;
const SPEC: &str = "/var/run/cdi/nvidia.yaml";
const LIBRARY: &str = "/usr/lib/nvidia-stub/libstub.so.580.10";

fn fixture(name: &str) -> PathBuf {
    top().join("tests/fixtures/nvidia").join(name)
}

/// The node `n1`. Every image but `any` is the host's root.
struct GpuNode {
    client: Client,
    daemon: Daemon,
    directory: TempDir,
}

impl GpuNode {
    fn start(user: u32) -> GpuNode {
        let directory = tempfile::tempdir().unwrap();
        let image = directory.path().join("image");
        let data = directory.path().join("data");
        tests::image::busybox_root(&image);
        let mut command = Command::new(fixture("host.sh"));
        command.current_dir(directory.path());
        command.arg(user.to_string()).arg(peer("nvidia-cdi-hook")).arg(binary("raftsman"));
        command.args(["dev", "--node-name=n1", "--listen-api=127.0.0.1:0", "--listen-client=127.0.0.1:0"]);
        command.arg("--data-dir").arg(&data);
        command.arg("--image-root=*=/").arg(format!("--image-root=any={}", image.display()));
        let mut daemon = Daemon::launch(directory.path(), "dev", command);
        daemon.wait_ready();
        GpuNode { client: Client::at(&data, "default"), daemon, directory }
    }

    /// Where the test finds a file of the node's mount namespace.
    fn path(&self, path: &str) -> String {
        format!("/proc/{}/root{path}", self.daemon.pid())
    }

    /// The files of the host that have been written, with their times.
    fn changes(&self) -> String {
        let changes = self.directory.path().join("changes");
        // The runtime adds mount points for these if the host lacks them.
        let filter = ["!", "-type", "d", "!", "-name", "hostname", "!", "-name", "hosts"];
        Ran::run(Command::new("find").arg(changes).args(filter).args(["-printf", "%P %T@\n"])).ok()
    }

    fn wait_for_gpus(&self, count: &str) {
        self.client
            .wait_for("node", "n1", seconds(60), |node| node["status"]["allocatable"]["nvidia.com/gpu"] == count);
    }

    /// Runs `check.sh` as a container's program and in `exec`.
    fn check(&self, name: &str, image: &str, security: &Value) {
        let before = self.changes();
        let script = fs::read_to_string(fixture("check.sh")).unwrap();
        let settings = json!({
            "image": image,
            "env": [{"name": "CASE", "value": name}, {"name": "NVIDIA_VISIBLE_DEVICES", "value": "all"}],
            "resources": {"limits": {"nvidia.com/gpu": "3"}},
            "securityContext": security,
        });
        let main = container("main", &format!("{script}trap exit TERM; sleep 600 & wait"), &settings);
        self.client.create(&pod(name, &main, &json!({})));
        wait_for_log(&self.client, name, "passed");
        assert_eq!(self.client.kubectl(&["exec", name, "--", "sh", "-c", &script]).ok(), "passed\n");
        assert_eq!(self.changes(), before, "{name} has modified the host");
        assert!(!fs::exists(self.path("/run/nvidia-ctk-hook")).unwrap());
        self.client.delete("pod", name);
    }
}

fn containers_get_the_driver(user: u32) {
    require_root();
    let _turn = LIGHT.take();
    let node = GpuNode::start(user);
    let devices = ["0", "1:0", "1:1"].map(|name| json!({"name": format!("nvidia.com/gpu={name}"), "state": "Enabled"}));
    node.client.wait_for("node", "n1", seconds(60), |node| node["status"]["devices"] == json!(devices));

    let one_gpu = json!({"resources": {"limits": {"nvidia.com/gpu": "1"}}});
    node.client.create(&pod("one", &container("main", "echo /dev/nvidia?", &one_gpu), &json!({})));
    assert_eq!(node.client.output("one"), "/dev/nvidia0\n");
    node.client.delete("pod", "one");

    node.check("read-only", "any", &json!({"readOnlyRootFilesystem": true}));
    node.check("privileged", "any", &json!({"privileged": true}));
    if user == ROOT {
        node.check("non-root", "any", &json!({"runAsUser": 1000, "runAsGroup": 1000}));
    }
    node.check("host-root", "host", &json!({}));
    let pods = node.client.data().join("agent/pods");
    wait_until("the files that hooks wrote are removed", || fs::read_dir(&pods).unwrap().next().is_none());
}

#[test]
fn nvidias_hooks_work_as_root() {
    containers_get_the_driver(ROOT);
}

#[test]
fn nvidias_hooks_work_rootless() {
    containers_get_the_driver(NOBODY);
}

#[test]
fn a_job_is_told_to_regenerate_the_spec_after_a_driver_update() {
    require_root();
    let _turn = LIGHT.take();
    let node = GpuNode::start(ROOT);
    node.wait_for_gpus("3");
    fs::rename(node.path(LIBRARY), node.path(&LIBRARY.replace("580", "590"))).unwrap();
    node.wait_for_gpus("0");
    for (name, gpus) in [("fits", "1"), ("too-large", "4")] {
        let main = container("main", "nvidia-smi", &json!({"resources": {"limits": {"nvidia.com/gpu": gpus}}}));
        let spec = json!({"template": {"spec": {"restartPolicy": "Never", "containers": [main]}}});
        node.client.create(&json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}));
    }
    let why = |name: &str| {
        node.client.wait_for("job", name, seconds(60), |job| job["status"]["waiting"]["reason"] == "Unschedulable");
        node.client.raftsman(&["job", "why", name]).stdout.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let advice = why("fits");
    assert_has(&advice, &["Node n1", SPEC, LIBRARY, "nvidia-ctk cdi generate"]);
    assert!(!advice.contains("larger node"), "{advice}");
    assert_has(&why("too-large"), &["Add a larger node"]);

    let regenerated = Ran::run(Command::new(fixture("spec.sh")).arg("590.10")).ok();
    fs::write(node.path("/run/cdi/new"), regenerated).unwrap();
    fs::rename(node.path("/run/cdi/new"), node.path("/run/cdi/nvidia.yaml")).unwrap();
    node.client.wait_for_job("fits", "Complete", seconds(60));
}

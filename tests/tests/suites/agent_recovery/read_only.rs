//! A node's disk turns read-only.

use std::path::{Path, PathBuf};
use std::process::Command;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use serde_json::{Value, json};
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::process::{assert_has, binary};
use tests::small_disk::SmallDisk;

use super::Site;

/// A read-only bind mount over a directory. The filesystem itself cannot be remounted while files are open.
struct ReadOnly(PathBuf);

impl ReadOnly {
    fn over(path: &Path) -> ReadOnly {
        let cover = ReadOnly(path.to_owned());
        cover.mount(MsFlags::MS_PRIVATE | MsFlags::MS_REC);
        cover.mount(MsFlags::MS_BIND | MsFlags::MS_REC);
        cover.mount(MsFlags::MS_BIND | MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY);
        cover
    }

    fn repair(&self) {
        self.mount(MsFlags::MS_BIND | MsFlags::MS_REMOUNT);
    }

    /// It is busy for a moment if the agent has just opened a file.
    fn mount(&self, flags: MsFlags) {
        let attempt = || mount(Some(&self.0), &self.0, None::<&str>, flags, None::<&str>);
        tests::patience::eventually(seconds(30), || attempt().map_err(|error| error.to_string()));
    }
}

impl Drop for ReadOnly {
    fn drop(&mut self) {
        umount2(&self.0, MntFlags::MNT_DETACH).ok();
    }
}

fn create_job(site: &Site, name: &str, requeue_limit: u32, tolerations: &Value) {
    let mut container = site.container(name);
    container["command"][2] = json!(format!("echo started; {}", container["command"][2].as_str().unwrap()));
    let pod = json!({"restartPolicy": "Never", "containers": [container], "tolerations": tolerations});
    let spec = json!({"backoffLimit": 0, "requeueLimit": requeue_limit, "template": {"spec": pod}});
    site.client.create(&json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}));
}

fn prints_starts(site: &Site, job: &str, count: usize) -> Result<(), String> {
    let logs = site.client.raftsman(&["job", "logs", job]);
    if logs.stdout.matches("started").count() == count { Ok(()) } else { Err(logs.stdout + &logs.stderr) }
}

#[test]
fn a_read_only_node_gives_up_its_tasks_and_returns_after_the_repair() {
    let members =
        Members::start_with(Setup { count: 1, nodes: vec!["n1".into(), "n2".into()], ..Setup::of(Program::Server) });
    let site = Site { client: members.admin(0, "default"), members };
    let client = &site.client;
    let disk = SmallDisk::mount(&site.path("n1"), "size=200m");
    let _broken = site.agent("n1", &["--eviction-hard", "nodefs.available<1Mi"]);
    for name in ["exits", "drained"] {
        create_job(&site, name, 1, &json!([]));
        client.wait_for_pods(name, seconds(60), |pods| pods.iter().any(|pod| pod["status"]["phase"] == "Running"));
        eventually(seconds(60), || prints_starts(&site, name, 1));
    }

    let fault = ReadOnly::over(disk.path());
    site.release("exits");
    site.release("unstarted");
    // With the toleration, it arrives as if the taint had come too late.
    create_job(&site, "unstarted", 0, &json!([{"key": "raftsman.io/unhealthy", "operator": "Exists"}]));
    client.wait_for("job", "unstarted", seconds(60), |job| job["status"]["waiting"].to_string().contains("NodeDisk"));
    let is_tainted = |node: &Value| node["spec"].to_string().contains("raftsman.io/unhealthy");
    assert_has(&client.wait_for("node", "n1", seconds(60), is_tainted).to_string(), &["DiskReadOnly"]);
    let message = format!("cannot write to {}/agent", disk.path().display());
    assert_has(&client.raftsman(&["node", "list"]).ok(), &["Unhealthy", &message]);

    let _sound = site.members.start_agent("n2", Command::new(binary("raftsman")));
    for name in ["exits", "unstarted"] {
        client.wait_for_job(name, "Complete", seconds(90));
    }
    assert_eq!(site.runs("unstarted"), 1);
    assert_has(&client.raftsman(&["job", "logs", "unstarted"]).stderr, &["never started: Pod was moved"]);
    assert_eq!(site.runs("exits"), 2, "an exit that could not be recorded is no success");
    let pods = client.list("pods", "job-name=exits");
    let lost = pods.iter().find(|pod| pod["spec"]["nodeName"] == "n1").unwrap();
    // An attached `job run` needs the end of this stream.
    client.kubectl(&["logs", "--follow", "--request-timeout=30s", lost["metadata"]["name"].as_str().unwrap()]).ok();
    client.kubectl(&["drain", "n1", "--timeout=60s"]).ok();
    site.release("drained");
    client.wait_for_job("drained", "Complete", seconds(60));
    // The Pods on n1 are deleted, and its disk may never work again.
    for name in ["exits", "drained"] {
        eventually(seconds(60), || prints_starts(&site, name, 2));
        assert_has(&client.raftsman(&["job", "logs", name]).stderr, &["may not have been stored"]);
    }

    site.release("pinned");
    site.create("pinned", json!({}));
    client.wait_for("pod", "pinned", seconds(60), |pod| pod["status"].to_string().contains(&message));
    fault.repair();
    client.wait_for_pod("pinned", "Succeeded");
    client.wait_for("node", "n1", seconds(60), |node| !is_tainted(node));
}

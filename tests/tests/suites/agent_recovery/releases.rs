//! Data directories that other releases have written. `tests/fixtures/agent/write.sh` makes the archives.

use std::fs::{self, File};
use std::process::Command;

use serde_json::{Value, json};
use tests::patience::seconds;
use tests::process::{Ran, binary, top};

use super::{Site, expect_refused};

fn opens_the_directory_of(release: &str) {
    let site = Site::start();
    let archive = File::open(top().join(format!("tests/fixtures/agent/{release}.tar.gz"))).unwrap();
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(archive));
    archive.unpack(site.path("n1")).unwrap();
    let stored =
        |name: &str| -> Value { serde_json::from_slice(&fs::read(site.path("n1").join(name)).unwrap()).unwrap() };

    // The API as that release's agent left it. Only the Pod's uid cannot be chosen.
    let (pod, node) = (stored("pod.json"), stored("node.json"));
    site.client.create(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}}));
    let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "n1"},
        "spec": stored("lease.json")["spec"]});
    site.members.admin(0, "kube-node-lease").create(&lease);
    site.create("done", json!({"restartPolicy": "OnFailure", "containers": pod["spec"]["containers"]}));
    site.client.patch("pod", "done/status", &json!({"status": pod["status"]}));
    // After the Pod, because a node with an outdated agent gets no new ones.
    site.client.patch("node", "n1/status", &json!({"status": node["status"]}));
    let directory = |pod: &Value| site.path("n1/agent/pods").join(pod["metadata"]["uid"].as_str().unwrap());
    let before = site.client.get("pod", "done");
    fs::rename(directory(&pod), directory(&before)).unwrap();

    let agent = site.agent("n1", &[]);
    assert!(!agent.log().contains("another agent"), "{}", agent.log());
    site.client.wait_for("node", "n1", seconds(60), |node| {
        node["status"]["declaredFeatures"] == json!(client::api::node_features::DECLARED)
    });
    site.release("next");
    site.create("next", json!({}));
    site.client.wait_for_pod("next", "Succeeded");
    assert_eq!(site.client.kubectl(&["logs", "done"]).ok(), "second run\n");
    assert_eq!(site.client.kubectl(&["logs", "--previous", "done"]).ok(), "first run\n");
    assert_eq!(site.client.get("pod", "done")["status"], before["status"]);
    let status = &site.client.get("node", "n1")["status"];
    let version = status["nodeInfo"]["kubeletVersion"].as_str().unwrap();
    assert!(version.contains(env!("CARGO_PKG_VERSION")), "{version}");
}

#[test]
fn the_directory_of_e33d259_opens_with_its_logs() {
    opens_the_directory_of("e33d259");
}

#[test]
fn the_directory_of_d2052af_opens_with_its_logs() {
    opens_the_directory_of("d2052af");
}

#[test]
fn the_directory_of_5b3836f_opens_with_its_logs() {
    opens_the_directory_of("5b3836f");
}

#[test]
fn the_directory_of_5b7a147_opens_with_its_logs() {
    opens_the_directory_of("5b7a147");
}

#[test]
fn the_directory_of_589df17d_opens_with_its_logs() {
    opens_the_directory_of("589df17d");
}

#[test]
fn the_directory_of_45838e60_opens_with_its_logs() {
    opens_the_directory_of("45838e60");
}

#[test]
fn the_directory_of_a_newer_release_is_refused_and_left_untouched() {
    let site = Site::start();
    fs::create_dir_all(site.path("n1/agent")).unwrap();
    fs::write(site.path("n1/agent/format"), "2\n").unwrap();
    expect_refused(&mut site.launch("n1", &[]), "has format 2");
    let mut list = Command::new(binary("raftsman"));
    assert!(
        Ran::run(list.args(["image", "list", "--data-dir"]).arg(site.path("n1"))).fails(1).contains("has format 2")
    );
    assert_eq!(["n1", "n1/agent"].map(|name| fs::read_dir(site.path(name)).unwrap().count()), [1, 1]);
}

#[test]
fn image_commands_that_add_nothing_create_no_directory() {
    let parent = tempfile::tempdir().unwrap();
    let image = |args: &[&str], directory: &str| {
        let mut command = Command::new(binary("raftsman"));
        Ran::run(command.arg("image").args(args).arg("--data-dir").arg(parent.path().join(directory)))
    };
    for args in [&["list"][..], &["remove", "busybox"]] {
        assert!(image(args, "mistyped").fails(1).contains("mistyped: no such directory"));
    }
    assert_eq!(image(&["list", "-o", "name"], "").ok(), "");
    assert!(image(&["remove", "busybox"], "").fails(1).contains("not found"));
    assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0);
}

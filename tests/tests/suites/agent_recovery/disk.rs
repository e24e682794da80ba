//! Logs of finished Pods and caches fill a node's disk.

use std::fs;

use serde_json::json;
use tests::patience::{eventually, seconds, wait_until};
use tests::process::assert_has;
use tests::small_disk::SmallDisk;

use super::Site;

/// Three finished Pods with a megabyte of logs each and a running one. `fill` then takes the disk just below `threshold`.
fn logs_go_before_any_eviction(threshold: &str, fill: impl Fn(&SmallDisk)) {
    let site = Site::start();
    let disk = SmallDisk::mount(&site.path("n1"), "size=20m,nr_inodes=1000");
    let _agent = site.agent("n1", &["--eviction-hard", threshold]);
    site.run("quiet", json!({}));
    for name in ["oldest", "middle", "newest"] {
        let command = ["/bin/sh", "-c", "head -c 750000 /dev/zero | base64 -w 4000; echo end"];
        site.create(name, json!({"containers": [{"name": "c", "image": "any", "command": command}]}));
        site.client.wait_for_pod(name, "Succeeded");
    }
    fill(&disk);
    eventually(seconds(60), || {
        site.client
            .get_raw("/api/v1/namespaces/default/pods/oldest/log?tailLines=1")
            .err()
            .ok_or("the log is still there".to_owned())
    });
    let gone = site.client.kubectl(&["logs", "--tail=1", "oldest"]).fails(1);
    assert!(gone.contains("(Gone): unable to retrieve container logs"), "{gone}");
    assert_eq!(site.client.kubectl(&["logs", "--tail=1", "newest"]).ok(), "end\n");
    assert_eq!(site.client.get("pod", "oldest")["status"]["phase"], "Succeeded");
    site.release("next");
    site.create("next", json!({"nodeName": ""}));
    site.client.wait_for_pod("next", "Succeeded");
    site.release("quiet");
    site.client.wait_for_pod("quiet", "Succeeded");
    site.client.wait_for_event_of("Node", "n1", "LogsReclaimed");
    let events = site.client.kubectl(&["get", "events", "-o", "jsonpath={..reason}"]).ok();
    assert!(!events.contains("NodeHasDiskPressure"), "{events}");
}

#[test]
fn only_the_oldest_unused_cache_goes_if_that_makes_room() {
    let site = Site::start();
    let disk = SmallDisk::mount(&site.path("n1"), "size=100m");
    let _agent = site.agent("n1", &["--eviction-hard", "nodefs.available<10Mi"]);
    for (name, end, phase) in
        [("used", "sleep 600", "Running"), ("old", "true", "Succeeded"), ("new", "sleep 2", "Succeeded")]
    {
        let command = ["/bin/sh", "-c", &format!("head -c 5000000 /dev/zero > /mnt/{name}; {end}")];
        let container = json!({"name": "c", "image": name, "command": command, "volumeMounts": [{"name": "v", "mountPath": "/mnt"}]});
        let volumes = json!([{"name": "v", "nodeCache": {}}]);
        site.create(name, json!({"containers": [container], "volumes": volumes, "terminationGracePeriodSeconds": 1}));
        site.client.wait_for_pod(name, phase);
    }
    let is_cached = |name: &str| {
        let mut entries = fs::read_dir(disk.path().join("agent/files/node-caches")).unwrap();
        entries.any(|entry| entry.unwrap().path().join("tree").join(name).exists())
    };
    disk.fill(8);
    wait_until("the oldest cache is gone", || !is_cached("old"));
    site.run("next", json!({}));
    assert!(is_cached("used") && is_cached("new"));
    assert_eq!(site.client.get("pod", "used")["status"]["phase"], "Running");
    site.release("next");
    site.client.delete("pod", "used");
}

#[test]
fn the_pods_of_a_large_cache_are_evicted_before_a_smaller_pod() {
    let site = Site::start();
    let disk = SmallDisk::mount(&site.path("n1"), "size=100m");
    let _agent = site.agent("n1", &["--eviction-hard", "nodefs.available<10Mi"]);
    for (name, source) in [("innocent", "emptyDir"), ("first", "nodeCache"), ("second", "nodeCache")] {
        let (mut container, size) = (site.container(name), if name == "innocent" { "16M" } else { "12M" });
        let wait = container["command"][2].as_str().unwrap();
        container["command"][2] = json!(format!("head -c {size} /dev/zero > /mnt/{name}; {wait}"));
        container["volumeMounts"] = json!([{"name": "v", "mountPath": "/mnt"}]);
        site.run(name, json!({"containers": [container], "volumes": [{"name": "v", source: {}}]}));
    }
    disk.fill(8);
    for name in ["first", "second"] {
        let pod = site.client.wait_for("pod", name, seconds(90), |pod| pod["status"]["reason"] == "Evicted");
        let message = pod["status"]["message"].as_str().unwrap();
        assert!(
            message.starts_with("The node was low on resource: ephemeral-storage. Threshold quantity: "),
            "{message}"
        );
        assert_has(message, &["nodeCache volume was using 24Mi"]);
        let conditions = pod["status"]["conditions"].as_array().unwrap();
        let target = conditions.iter().find(|condition| condition["type"] == "DisruptionTarget").unwrap();
        assert_eq!((&target["reason"], &target["message"]), (&json!("TerminationByKubelet"), &json!(message)));
    }
    let caches = disk.path().join("agent/files/node-caches");
    wait_until("the cache is gone", || fs::read_dir(&caches).unwrap().next().is_none());
    site.release("innocent");
    site.client.wait_for_pod("innocent", "Succeeded");
}

#[test]
fn logs_are_reclaimed_when_bytes_run_short() {
    logs_go_before_any_eviction("imagefs.available<5Mi", |disk| {
        let about = nix::sys::statvfs::statvfs(disk.path()).unwrap();
        let excess = about.blocks_available() * about.fragment_size() - (5 << 20);
        fs::write(disk.path().join("ballast"), vec![1; usize::try_from(excess).unwrap() + 100_000]).unwrap();
    });
}

#[test]
fn logs_are_reclaimed_when_inodes_run_short() {
    logs_go_before_any_eviction("nodefs.inodesFree<100", |disk| {
        for number in 99..nix::sys::statvfs::statvfs(disk.path()).unwrap().files_available() {
            fs::write(disk.path().join(number.to_string()), "").unwrap();
        }
    });
}

//! A claim that holds more than it requests fills its node's disk.

use serde_json::json;
use tests::patience::seconds;
use tests::process::assert_has;
use tests::small_disk::SmallDisk;
use tests::team::Team;

use super::{claim, pod, volume_of};

#[test]
fn only_the_pod_that_overfills_its_claim_is_evicted() {
    let mut team = Team::start();
    let disk = SmallDisk::mount(&team.folder().join("n1"), "size=64m");
    team.join_agent("n1", &["--eviction-hard", "nodefs.available<10%"]);
    let client = team.admin();
    client.create(&claim("data", None, "ReadWriteOnce"));
    let mut neighbour = pod("neighbour", "", "head -c 5M /dev/zero > /srv/file; touch /srv/done; sleep 180");
    neighbour["spec"]["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
    let mut reader = pod("reader", "data", "sleep 180");
    reader["spec"]["containers"][0]["volumeMounts"][0]["readOnly"] = true.into();
    let writer = pod("writer", "data", "head -c 24M /dev/zero > /srv/file; touch /srv/done; sleep 180");
    for created in [&neighbour, &writer, &reader] {
        client.create(created);
    }
    for name in ["neighbour", "writer", "reader"] {
        client.wait_for_pod(name, "Running");
        client.kubectl(&["exec", name, "--", "sh", "-c", "until [ -e /srv/done ]; do sleep 0.1; done"]).ok();
    }

    // The neighbour's files would end this shortage.
    disk.fill(6);
    let evicted = client.wait_for("pod", "writer", seconds(90), |pod| pod["status"]["phase"] == "Failed");
    assert_has(&evicted["status"].to_string(), &["Evicted", "StorageLimit", "requests 1Mi, but was using 24.0 MiB"]);
    client.wait_for_event_of("Node", "n1", "FreeDiskSpaceFailed");
    client.wait_for("node", "n1", seconds(60), |node| node.to_string().contains("1 claim(s) hold 23.0 MiB more"));
    for name in ["neighbour", "reader"] {
        let status = client.get("pod", name)["status"].take();
        assert!(status["phase"] == "Running" && status["reason"].is_null(), "{status}");
        client.delete("pod", name);
    }
    assert_eq!(volume_of(&client, "data").1.join("file").metadata().unwrap().len(), 24 << 20);
}

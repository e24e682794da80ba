//! The ephemeral volumes of finished Pods make way for other Pods.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::patience::seconds;
use tests::small_disk::SmallDisk;
use tests::team::Team;

use super::{claim, class, job, pod, run, volume_of, wait_for_why, wait_until_deleted};

fn scratch(name: &str, class: Option<&str>, script: &str) -> Value {
    let (mut pod, template) = (pod(name, "", script), json!({"spec": claim("", class, "ReadWriteOnce")["spec"]}));
    pod["spec"]["volumes"] = json!([{"name": "data", "ephemeral": {"volumeClaimTemplate": template}}]);
    pod
}

fn fail_with_4_mib(client: &Client, name: &str, class: Option<&str>) {
    client.create(&scratch(name, class, "head -c 4M /dev/zero > /srv/file; false"));
    client.wait_for_pod(name, "Failed");
}

fn retain(client: &Client, claim: &str) {
    client.patch("pv", &volume_of(client, claim).0, &json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}));
}

fn claims(client: &Client) -> Vec<Value> {
    client.list("pvc", "").iter().map(|claim| claim["metadata"]["name"].clone()).collect()
}

#[test]
fn finished_pods_give_up_their_quota() {
    let client = Cluster::shared("scratch-quota");
    let limit = |claims: &str| json!({"hard": {"persistentvolumeclaims": claims}});
    client.create(&json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q"}, "spec": limit("3")}));
    for name in ["a", "b", "c"] {
        fail_with_4_mib(&client, name, None);
    }
    retain(&client, "a-data");
    client.create(&job(&scratch("many", None, "true"), 3));
    client.wait_for_job("many", "Complete", seconds(120));
    client.wait_for_event("b", "ResourceQuota q");
    for pod in client.list("pods", "job-name=many") {
        client.wait_until_gone("pvc", &format!("{}-data", pod["metadata"]["name"].as_str().unwrap()), seconds(60));
    }

    client.patch("resourcequota", "q", &json!({"spec": limit("1")}));
    client.wait_for("resourcequota", "q", seconds(60), |quota| quota["status"]["hard"] == limit("1")["hard"]);
    client.create(&job(&scratch("blocked", None, "true"), 1));
    wait_for_why(&client, "blocked", "exceeded quota: q");
    assert_eq!(claims(&client), ["a-data", "c-data"]);
}

#[test]
fn failed_pods_give_up_their_space_on_whichever_disk_is_short() {
    let mut team = Team::start();
    let [own, bulk] = ["n1", "bulk"].map(|name| SmallDisk::mount(&team.folder().join(name), "size=32m"));
    team.join_agent("n1", &["--eviction-hard", "nodefs.available<10%"]);
    let client = team.admin();
    client.create(&class("bulk", "local", bulk.path()));
    for (name, class) in [("a", None), ("b", Some("bulk")), ("c", None), ("d", None)] {
        fail_with_4_mib(&client, name, class);
    }
    retain(&client, "a-data");
    for (disk, victim, left) in [(&own, "c", &["a-data", "b-data", "d-data"][..]), (&bulk, "b", &["a-data", "d-data"])]
    {
        let (volume, data) = volume_of(&client, &format!("{victim}-data"));
        disk.fill(6);
        client.wait_for_event(victim, "disk pressure on node n1");
        wait_until_deleted(&client, &volume, &data);
        assert_eq!(claims(&client), left);
    }

    // A running Pod that fills the disk is the one to be evicted, and the node then takes Pods again.
    client.delete("pod", "d");
    let mut quiet = pod("quiet", "", "head -c 100K /dev/zero > /srv/file; sleep 180");
    quiet["spec"]["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
    client.create(&quiet);
    client.wait_for_pod("quiet", "Running");
    let fill =
        "for i in $(seq 900); do [ $(stat -fc %a /srv) -lt 600 ] || head -c 1M /dev/zero >> /srv/file; sleep 0.2; done";
    client.create(&scratch("greedy", None, fill));
    assert_eq!(client.wait_for_pod("greedy", "Failed")["status"]["reason"], "Evicted");
    client.wait_for_event_of("Node", "n1", "NodeHasNoDiskPressure");
    run(&client, &scratch("next", None, "true"));
    assert_eq!(client.get("pod", "quiet")["status"]["phase"], "Running");
    client.delete("pod", "quiet");
}

//! The store is restored from a snapshot that is older than the data on the node.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use tests::patience::seconds;
use tests::process::{Ran, binary};
use tests::team::Team;

use super::{claim, create_all, output, pod, run, volume_of, wait_for_text};

fn snapshot(args: &[&str]) {
    Ran::run(Command::new(binary("raftsman")).arg("snapshot").args(args)).ok();
}

/// The PersistentVolume by which docs/operations/storage.md gives an existing directory to a new claim.
fn adoption(handle: &str, claim: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": claim},
        "spec": {
            "capacity": {"storage": "1Mi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "local",
            "claimRef": {"namespace": "default", "name": claim},
            "csi": {"driver": "local.raftsman.io", "volumeHandle": handle, "volumeAttributes": {"node": "n1"}},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [
                {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n1"]}]},
            ]}},
        },
    })
}

#[test]
fn an_older_snapshot_neither_deletes_nor_exposes_data() {
    let mut team = Team::start();
    team.join_agent("n1", &[]);
    let admin = team.admin();
    let (data_dir, file) = (team.data_dir("a").display().to_string(), team.folder().join("backup.snap"));
    let file = file.to_str().unwrap();
    create_all(&admin, ["pending", "deleted", "passed-on"].map(|name| claim(name, None, "ReadWriteOnce")));
    admin.create(&pod("deleted", "deleted", "true"));
    run(&admin, &pod("passed-on", "passed-on", "true"));
    output(&admin, "deleted");
    admin.kubectl(&["delete", "pods", "--all"]).ok();
    let store = format!("https://{}:2379", team.host("a"));
    snapshot(&["save", file, "--pki-dir", &format!("{data_dir}/pki"), "--store-endpoints", &store]);

    let (deleted, (passed_on, passed_on_data)) = (volume_of(&admin, "deleted").0, volume_of(&admin, "passed-on"));
    admin.patch("pv", &passed_on, &json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}));
    admin.kubectl(&["delete", "pvc", "deleted", "passed-on"]).ok();
    admin.delete("pv", &passed_on);
    admin.create(&adoption(&passed_on, "heir"));
    create_all(&admin, ["heir", "later"].map(|name| claim(name, None, "ReadWriteOnce")));
    let written = ["pending", "heir", "later"];
    create_all(&admin, written.map(|name| pod(name, name, &format!("echo {name} > /srv/file"))));
    written.into_iter().for_each(|name| drop(output(&admin, name)));
    let (later, later_data) = volume_of(&admin, "later");
    admin.wait_until_gone("pv", &deleted, seconds(90));

    team.kill("a");
    team.kill("n1");
    fs::remove_dir_all(team.data_dir("a").join("store")).unwrap();
    snapshot(&["restore", file, "--data-dir", &data_dir, "--name", "a"]);
    team.start_as("a", &["server"]);
    team.restart("n1");

    admin.create(&claim("later", None, "ReadWriteOnce"));
    create_all(
        &admin,
        ["pending", "deleted", "passed-on", "later"]
            .map(|name| pod(name, name, "cat /srv/file 2> /dev/null || echo empty")),
    );
    assert_eq!(output(&admin, "pending"), "pending\n", "the claim finds the volume that it got after the snapshot");
    assert_eq!(output(&admin, "later"), "empty\n", "a new claim of the same name does not");
    admin.wait_for_event("deleted", "the volume's data is missing");
    admin.wait_for_event("passed-on", "has since been used by another claim");
    admin.kubectl(&["delete", "pod/passed-on", "pvc/passed-on"]).ok();
    wait_for_text(&admin, &passed_on, "has since been used by another claim");
    assert_eq!(fs::read_to_string(passed_on_data.join("file")).unwrap(), "heir\n");

    let orphan = format!("{} holds the data of claim default/later", later_data.parent().unwrap().display());
    admin.wait_for_events("involvedObject.kind=Node,involvedObject.name=n1", seconds(90), &orphan);
    create_all(&admin, [adoption(&later, "recovered"), claim("recovered", None, "ReadWriteOnce")]);
    assert_eq!(run(&admin, &pod("recovered", "recovered", "cat /srv/file")), "later\n");
}

//! The node writes nothing to a volume that a Pod only reads.

use std::fs;

use serde_json::{Value, json};
use tests::cluster::Cluster;

use super::pods::static_claim;
use super::{claim, job, output, pod, run, wait_for_why};

fn with_mounts(name: &str, script: &str, mut volume: Value, mounts: Value) -> Value {
    let mut pod = pod(name, "", script);
    volume["name"] = "data".into();
    pod["spec"]["volumes"] = json!([volume, {"name": "empty", "emptyDir": {}}]);
    pod["spec"]["containers"][0]["volumeMounts"] = mounts;
    pod
}

#[test]
fn nothing_is_created_in_a_read_only_volume() {
    let (client, data) = (Cluster::shared("read-only"), tempfile::tempdir().unwrap());
    let (host, absent) =
        (json!({"hostPath": {"path": data.path()}}), json!({"hostPath": {"path": data.path().join("absent")}}));
    static_claim(&client, "plain", host.clone());
    static_claim(&client, "absent", absent.clone());
    static_claim(&client, "ro", json!({"hostPath": host["hostPath"], "mountOptions": ["ro"]}));
    client.create(&claim("readers", None, "ReadOnlyMany"));
    let of =
        |claim: &str, read_only: bool| json!({"persistentVolumeClaim": {"claimName": claim, "readOnly": read_only}});
    let day = |read_only: bool| json!([{"name": "data", "mountPath": "/srv", "subPath": "day", "readOnly": read_only}]);
    let whole = json!({"name": "data", "mountPath": "/srv", "readOnly": true});
    let cases = [
        ("option", of("ro", false), day(false)),
        ("claim", of("plain", true), day(false)),
        ("mount", of("plain", false), day(true)),
        ("mode", of("readers", false), day(false)),
        (
            "expression",
            host.clone(),
            json!([{"name": "data", "mountPath": "/srv", "subPathExpr": "day", "readOnly": true}]),
        ),
        ("nested", host.clone(), json!([whole, {"name": "empty", "mountPath": "/srv/day"}])),
    ];
    for (name, volume, mounts) in cases.clone() {
        client.create(&with_mounts(name, "true", volume, mounts));
    }
    let mut inside = with_mounts(
        "inside",
        "true",
        host.clone(),
        json!([{"name": "data", "mountPath": data.path(), "readOnly": true}]),
    );
    inside["spec"]["containers"][0]["workingDir"] = json!(data.path().join("day"));
    client.create(&inside);
    client.create(&with_mounts("static", "true", of("absent", true), json!([whole])));
    client.create(&job(&with_mounts("job", "true", host, day(true)), 1));
    assert_eq!(run(&client, &with_mounts("inline", "ls -A /srv", absent, json!([whole]))), "");
    assert!(!data.path().join("absent").exists());
    client.wait_for_event("inline", "sees an empty directory");
    client.wait_for_event("static", "does not exist");
    for name in cases.iter().map(|case| case.0).chain(["inside"]) {
        client.wait_for_event(name, "is not created in a read-only volume");
    }
    wait_for_why(&client, "job", r#""day" in volume "data": it does not exist"#);
    assert_eq!(fs::read_dir(data.path()).unwrap().count(), 0);
    fs::create_dir(data.path().join("day")).unwrap();
    for name in ["option", "nested", "inside"] {
        output(&client, name);
    }
    client.kubectl(&["delete", "jobs,pods", "--all"]).ok();
}

#[test]
fn fs_group_applies_only_if_some_container_can_write() {
    let client = Cluster::shared("readers");
    client.create(&claim("data", None, "ReadWriteOnce"));
    run(&client, &pod("database", "data", "mkdir -m 700 /srv/db"));
    let reader = |name: &str, sub_path: &str, script: &str| {
        let mut pod = pod(name, "data", script);
        pod["spec"]["containers"][0]["volumeMounts"] =
            json!([{"name": "data", "mountPath": "/srv", "subPath": sub_path, "readOnly": true}]);
        pod["spec"]["securityContext"] = json!({"fsGroup": 2000});
        pod
    };
    assert_eq!(run(&client, &reader("backup", "db", "stat -c %a:%g /srv")), "700:0\n");
    client.wait_for_event("backup", "all of its mounts are readOnly");
    let mut prepared = reader("prepared", "new", "stat -c %g /srv/file");
    prepared["spec"]["initContainers"] = json!([{
        "name": "init", "image": "busybox", "command": ["touch", "/srv/file"],
        "volumeMounts": [{"name": "data", "mountPath": "/srv", "subPath": "new"}],
    }]);
    assert_eq!(run(&client, &prepared), "2000\n");
}

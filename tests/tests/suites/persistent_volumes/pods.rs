//! What containers see in a claim.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster, Daemon};
use tests::process::{binary, copy_program};
use tests::turn::LIGHT;

use super::{
    UNTIL_RELEASED, claim, create_all, output, pod, pod_on, run, volume_of, wait_for_text, wait_until_deleted,
};

fn node(client: &Client) -> String {
    client.list("nodes", "")[0]["metadata"]["name"].as_str().unwrap().to_owned()
}

/// Creates a PersistentVolume with these fields in its spec, and the claim `name` for it.
pub fn static_claim(client: &Client, name: &str, mut spec: Value) {
    spec["capacity"] = json!({"storage": "1Mi"});
    spec["accessModes"] = json!(["ReadWriteOnce"]);
    spec["claimRef"] = json!({"namespace": client.namespace, "name": name});
    let metadata = json!({"name": format!("{}-{name}", client.namespace)});
    create_all(
        client,
        [
            json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec}),
            claim(name, Some(""), "ReadWriteOnce"),
        ],
    );
}

fn local(path: &Path, node: &str) -> Value {
    let term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]});
    json!({"local": {"path": path}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}})
}

#[test]
fn a_claim_keeps_its_data_between_pods_of_different_users() {
    let client = Cluster::shared("claim");
    client.create(&claim("data", None, "ReadWriteOnce"));
    let mut first = pod("first", "data", "umask 077; mkdir /srv/db; echo one > /srv/db/table; ln -s /etc /srv/out");
    first["spec"]["securityContext"] = json!({"runAsUser": 1000, "runAsGroup": 1000});
    run(&client, &first);

    let script = "cat /srv/db/table; stat -c %a:%g /srv/db /srv/db/table; echo two > /mnt/new; chmod 600 /mnt/new
        touch /opt/x 2> /dev/null || echo read-only";
    let mut second = pod("second", "data", script);
    second["spec"]["securityContext"] = json!({"runAsUser": 1001, "runAsGroup": 1001, "fsGroup": 2000});
    second["spec"]["containers"][0]["env"] = json!([{"name": "DAY", "value": "monday"}]);
    second["spec"]["containers"][0]["volumeMounts"].as_array_mut().unwrap().extend([
        json!({"name": "data", "mountPath": "/mnt", "subPathExpr": "days/$(DAY)"}),
        json!({"name": "data", "mountPath": "/opt", "subPath": "db", "readOnly": true}),
    ]);
    assert_eq!(run(&client, &second), "one\n2770:2000\n660:2000\nread-only\n");

    let mut lazy = pod("lazy", "data", "stat -c %a:%g /srv/days/monday/new");
    lazy["spec"]["securityContext"] = json!({"fsGroup": 2000, "fsGroupChangePolicy": "OnRootMismatch"});
    let mut reader = pod("reader", "data", "stat -c %g /srv/db; touch /srv/x 2> /dev/null || echo read-only");
    reader["spec"]["securityContext"] = json!({"fsGroup": 3000});
    reader["spec"]["volumes"][0]["persistentVolumeClaim"]["readOnly"] = true.into();
    let mut linked = pod("linked", "data", "true");
    linked["spec"]["containers"][0]["volumeMounts"][0]["subPath"] = "out".into();
    create_all(&client, [lazy, reader, linked]);
    assert_eq!(output(&client, "lazy"), "600:2000\n");
    assert_eq!(output(&client, "reader"), "2000\nread-only\n");
    client.wait_for_event("linked", "failed to prepare subPath");

    let (volume, data) = volume_of(&client, "data");
    client.kubectl(&["delete", "pods", "--all"]).ok();
    assert_eq!(fs::read_to_string(data.join("db/table")).unwrap(), "one\n");
    client.delete("pvc", "data");
    client.create(&claim("data", None, "ReadWriteOnce"));
    assert_eq!(run(&client, &pod("reuser", "data", "ls -A /srv")), "", "a reused name gets a new volume");
    wait_until_deleted(&client, &volume, &data);
}

#[test]
fn an_ephemeral_volume_is_deleted_with_its_pod_and_is_never_somebody_elses_claim() {
    let client = Cluster::shared("ephemeral");
    let template = json!({"spec": claim("", None, "ReadWriteOnce")["spec"]});
    let ephemeral = |name: &str| {
        let mut pod = pod_on(&node(&client), name, "", "echo scratch > /srv/file; cat /srv/file; false");
        pod["spec"]["volumes"] = json!([{"name": "data", "ephemeral": {"volumeClaimTemplate": template}}]);
        pod
    };
    create_all(&client, [claim("other-data", None, "ReadWriteOnce"), ephemeral("other")]);
    client.create(&ephemeral("own"));
    client.wait_for_pod("own", "Failed");
    assert_eq!(client.logs("own", None).unwrap(), "scratch\n");
    client.wait_for_event("other", "was not created for this Pod");
    let (volume, data) = volume_of(&client, "own-data");
    client.kubectl(&["delete", "pods", "--all"]).ok();
    wait_until_deleted(&client, &volume, &data);
}

#[test]
fn read_write_once_pod_holds_without_the_scheduler() {
    let client = Cluster::shared("single");
    let node = node(&client);
    create_all(
        &client,
        [
            claim("data", None, "ReadWriteOncePod"),
            pod_on(&node, "holder", "data", &format!("{UNTIL_RELEASED}; echo done > /srv/result")),
        ],
    );
    client.wait_for_pod("holder", "Running");
    client.create(&pod_on(&node, "next", "data", "cat /srv/result"));
    client.wait_for_event("next", "ReadWriteOncePod");
    fs::write(volume_of(&client, "data").1.join("go"), "").unwrap();
    assert_eq!(output(&client, "next"), "done\n");
}

#[test]
fn static_volumes_are_checked_and_only_local_ones_get_the_fs_group() {
    let client = Cluster::shared("static");
    let (node, disk) = (node(&client), tempfile::tempdir().unwrap());
    let [host, database, absent] = ["host", "local", "absent"].map(|name| disk.path().join(name));
    for path in [&host, &database] {
        fs::create_dir(path).unwrap();
        copy_program("/bin/true", path.join("program"));
        chown(path, Some(26), Some(26)).unwrap();
        fs::set_permissions(path, Permissions::from_mode(0o700)).unwrap();
    }
    let mut with_options = local(&database, &node);
    with_options["mountOptions"] = json!(["noexec", "discard"]);
    static_claim(&client, "host", json!({"hostPath": {"path": host}}));
    static_claim(&client, "local", with_options);
    static_claim(&client, "absent", local(&absent, &node));
    static_claim(&client, "elsewhere", local(&host, "another-node"));
    static_claim(&client, "cloud", json!({"csi": {"driver": "ebs.csi.aws.com", "volumeHandle": "vol-1"}}));
    for name in ["host", "local", "absent", "elsewhere", "cloud"] {
        let mut pod = pod_on(&node, name, name, "stat -c %a:%u:%g /srv; /srv/program 2> /dev/null || echo noexec");
        pod["spec"]["securityContext"] = json!({"fsGroup": 2000});
        client.create(&pod);
    }
    assert_eq!(output(&client, "host"), "700:26:26\n");
    assert_eq!(fs::metadata(host.join("program")).unwrap().gid(), 0);
    assert_eq!(output(&client, "local"), "2770:26:2000\nnoexec\n");
    client.wait_for_event("local", "discard has no effect");
    client.wait_for_event("absent", "does not exist");
    client.wait_for_event("elsewhere", "NodeAffinity check failed");
    client.wait_for_event("cloud", "ebs.csi.aws.com");
    assert!(!absent.exists());

    client.kubectl(&["delete", "pods,pvc", "--all"]).ok();
    wait_for_text(&client, &format!("{}-host", client.namespace), r#""phase":"Released""#);
    assert!(host.join("program").exists());
}

#[test]
fn a_rootless_agent_has_claims_and_says_what_it_cannot_do() {
    const NOBODY: u32 = 65_534;
    let (_turn, home) = (LIGHT.take(), tempfile::tempdir().unwrap());
    chown(home.path(), Some(NOBODY), Some(NOBODY)).unwrap();
    let mut command = Command::new("setpriv");
    command.args(["--reuid", "65534", "--regid", "65534", "--clear-groups", "--bounding-set=-all,+dac_read_search"]);
    // The binary under test may be where only root can look.
    command.args(["--inh-caps=-all,+dac_read_search", "--ambient-caps=-all,+dac_read_search"]);
    command.arg(binary("raftsman")).args(["dev", "--listen-api", "127.0.0.1:0", "--listen-client", "127.0.0.1:0"]);
    command.arg("--data-dir").arg(home.path().join("data"));
    let mut daemon = Daemon::launch(home.path(), "rootless", command);
    daemon.wait_ready();
    let client = Client::at(&home.path().join("data"), "default");

    client.create(&claim("data", None, "ReadWriteOnce"));
    let mut nfs = pod("nfs", "", "true");
    nfs["spec"]["volumes"] = json!([{"name": "data", "nfs": {"server": "nfs.invalid", "path": "/export"}}]);
    client.create(&nfs);
    let mut writer = pod("writer", "data", "mkdir /srv/closed; echo kept > /srv/closed/file; chmod 500 /srv/closed");
    writer["spec"]["securityContext"] = json!({"fsGroup": 2000});
    run(&client, &writer);
    assert_eq!(run(&client, &pod("reader", "data", "cat /srv/closed/file")), "kept\n");
    client.wait_for_event("writer", "cannot apply fsGroup 2000");
    client.wait_for_event("nfs", "rootless and cannot mount NFS");
    let (volume, data) = volume_of(&client, "data");
    client.kubectl(&["delete", "pods,pvc", "--all"]).ok();
    wait_until_deleted(&client, &volume, &data);
}

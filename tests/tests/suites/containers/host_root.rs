//! Containers on the host's root (`--image-root '*=/'`) leave no mount points there.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster, Daemon};
use tests::process::binary;
use tests::turn::LIGHT;

use super::{container, pod, wait_for_field};

const WAITS: &str = "trap exit TERM; sleep 600 & wait";

/// A Pod with a volume at each of these paths. The volume has the file `name`, which is mounted alone at a path that ends in `.txt`.
fn mounting(name: &str, script: &str, base: &Path, paths: &[&str]) -> Value {
    let mount = |path: &&str| {
        let sub_path = if path.ends_with(".txt") { "name" } else { "" };
        json!({"name": "v", "mountPath": base.join(path), "subPath": sub_path})
    };
    let mounts: Vec<Value> = paths.iter().map(mount).collect();
    let main = container("main", &format!("set -e; cd {base:?}; {script}"), &json!({"volumeMounts": mounts}));
    let items = json!([{"path": "name", "fieldRef": {"fieldPath": "metadata.name"}}]);
    pod(name, &main, &json!({"volumes": [{"name": "v", "downwardAPI": {"items": items}}]}))
}

fn tree(base: &Path) -> String {
    let found = Command::new("find").arg(base).args(["-printf", "%P "]).output().unwrap().stdout;
    let mut paths: Vec<&str> = str::from_utf8(&found).unwrap().split_whitespace().collect();
    paths.sort_unstable();
    paths.join(" ")
}

fn only_the_users_files_stay(client: &Client, owner: u32) {
    let directory = tempfile::tempdir().unwrap();
    let base = directory.path();
    chown(base, Some(owner), Some(owner)).unwrap();
    fs::create_dir(base.join("own")).unwrap();
    chown(base.join("own"), Some(owner), Some(owner)).unwrap();
    fs::set_permissions(base.join("own"), Permissions::from_mode(0o1755)).unwrap();
    fs::write(base.join("own.txt"), "").unwrap();
    symlink("missing/target", base.join("link")).unwrap();
    let top = format!("/raftsman{}", base.file_name().unwrap().display());
    let script = format!("cat {top}/a/name link/a/name a/b.txt; touch new used/new");
    let paths = [&format!("{top}/a"), "a/b/c", "a/b.txt", "link/a", "own", "own.txt", "used/a"];
    let mut all = mounting("p", &script, base, &paths);
    all["spec"]["containers"][0]["workingDir"] = json!(base.join("work/dir"));
    all["spec"]["containers"][0]["terminationMessagePath"] = json!(base.join("a/message"));
    client.create(&all);
    assert_eq!(client.output("p"), "ppp");
    assert_eq!(tree(base), "link new own own.txt used used/new");
    assert!(!Path::new(&top).exists());
    let special_bits = |name| base.join(name).metadata().unwrap().permissions().mode() & 0o7000;
    assert_eq!(["own", "used"].map(special_bits), [0o1000, 0]);
}

#[test]
fn a_mount_point_stays_if_another_container_reaches_it_through_a_volume() {
    let (client, directory) = (Cluster::shared("host-root-nested"), tempfile::tempdir().unwrap());
    let base = directory.path();
    let mut nested = mounting("nested", WAITS, base, &["alias/out"]);
    let volume = json!({"name": "host", "hostPath": {"path": base.join("project")}});
    nested["spec"]["volumes"].as_array_mut().unwrap().push(volume);
    let mount = json!({"name": "host", "mountPath": base.join("alias"), "readOnly": true});
    nested["spec"]["containers"][0]["volumeMounts"].as_array_mut().unwrap().insert(0, mount);
    for (name, pod) in [("first", mounting("first", WAITS, base, &["project/out"])), ("nested", nested)] {
        client.create(&pod);
        client.wait_for_pod(name, "Running");
    }
    client.kubectl(&["delete", "pod", "first"]).ok();
    let file = base.join("alias/out/name");
    assert_eq!(client.kubectl(&["exec", "nested", "--", "cat", file.to_str().unwrap()]).ok(), "nested");
    client.kubectl(&["delete", "pod", "nested"]).ok();
}

#[test]
fn mount_points_are_removed_and_the_users_files_stay() {
    only_the_users_files_stay(&Cluster::shared("host-root"), 0);
}

#[test]
fn the_last_container_removes_a_mount_point_however_it_ends() {
    let (client, directory) = (Cluster::shared("host-root-shared"), tempfile::tempdir().unwrap());
    let base = directory.path();
    let first = mounting("first", WAITS, base, &["a/first", "a/both", "a/both.txt", "source"]);
    let mut second = mounting("second", WAITS, base, &["a/both", "a/both.txt"]);
    second["spec"]["hostPID"] = json!(true);
    second["spec"]["containers"][0]["command"][2] = json!(format!("echo $PPID shim; {WAITS}"));
    let mut user = mounting("user", WAITS, base, &["a/user"]);
    user["spec"]["volumes"] = json!([{"name": "v", "hostPath": {"path": base.join("source")}}]);
    for (name, pod) in [("first", first), ("second", second), ("user", user)] {
        client.create(&pod);
        client.wait_for_pod(name, "Running");
    }
    client.kubectl(&["delete", "pod", "first", "user"]).ok();
    assert_eq!(tree(base), "a a/both a/both.txt source");
    let read = format!("cd {base:?}; cat a/both/name a/both.txt");
    assert_eq!(client.kubectl(&["exec", "second", "--", "sh", "-c", &read]).ok(), "secondsecond");

    super::wait_for_log(&client, "second", " shim");
    let shim = client.logs("second", None).unwrap().replace(" shim\n", "");
    assert!(Command::new("kill").args(["-KILL", &shim]).status().unwrap().success());
    client.wait_for_pod("second", "Failed");
    assert_eq!(tree(base), "source");

    for (state, working_dir) in [("waiting", "/proc/none"), ("terminated", "/etc/passwd")] {
        let mut broken = mounting(state, "true", base, &["a/b"]);
        broken["spec"]["containers"][0]["workingDir"] = json!(working_dir);
        client.create(&broken);
        wait_for_field(&client, state, &format!("/status/containerStatuses/0/state/{state}/message"));
        client.kubectl(&["delete", "pod", state]).ok();
        assert_eq!(tree(base), "source");
    }
}

#[test]
fn a_rootless_node_also_mounts_in_directories_that_it_cannot_write() {
    let (_turn, home) = (LIGHT.take(), tempfile::tempdir().unwrap());
    chown(home.path(), Some(65_534), Some(65_534)).unwrap();
    let (mut command, data) = (Command::new("setpriv"), home.path().join("data"));
    command.args(["--reuid=65534", "--regid=65534", "--clear-groups"]);
    // The executable may be in a directory that only root can read.
    command.args(["--inh-caps=-all,+dac_read_search", "--ambient-caps=-all,+dac_read_search"]).arg(binary("raftsman"));
    command.args(["dev", "--listen-api=127.0.0.1:0", "--listen-client=127.0.0.1:0", "--data-dir"]).arg(&data);
    let mut daemon = Daemon::launch(home.path(), "rootless", command);
    daemon.wait_ready();
    let client = Client::at(&data, "default");
    only_the_users_files_stay(&client, 65_534);

    let closed = tempfile::Builder::new().permissions(Permissions::from_mode(0o755)).tempdir().unwrap();
    fs::write(closed.path().join("file"), "host ").unwrap();
    symlink("file", closed.path().join("link")).unwrap();
    let script = "cat link a/b/name c.txt /var/run/secrets/*/serviceaccount/namespace; ! touch lost 2> /dev/null";
    let mut covered = mounting("c", script, closed.path(), &["a/b", "c.txt"]);
    covered["spec"]["automountServiceAccountToken"] = json!(true);
    client.create(&covered);
    client.wait_for_pod("c", "Succeeded");
    assert_eq!(client.output("c"), "host ccdefault");
    assert_eq!(tree(closed.path()), "file link");

    let mut homeless = mounting("w", "true", closed.path(), &[]);
    homeless["spec"]["containers"][0]["workingDir"] = json!(closed.path().join("new"));
    client.create(&homeless);
    client.wait_for_event("w", "on the host, or use a path that exists");
}

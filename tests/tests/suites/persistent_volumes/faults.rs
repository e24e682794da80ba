//! Disks that are missing, hang or fail, and agents that are down.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::json;
use tests::patience::{eventually, seconds};
use tests::small_disk::SmallDisk;
use tests::team::Team;

use super::disks::{HungMount, LoopDisk};
use super::{
    UNTIL_RELEASED, claim, class, create_all, output, pod, pod_on, run, volume_of, wait_for_text, wait_until_deleted,
};

const SHARED_MARKER: &str = ".raftsman-shared-root";

fn cluster(nodes: &[&str]) -> Team {
    let mut team = Team::start();
    nodes.iter().for_each(|node| team.join_agent(node, &[]));
    team
}

/// Creates a directory and a class of the same name for it.
fn create_class(team: &Team, name: &str, kind: &str) -> PathBuf {
    let root = team.folder().join(name);
    fs::create_dir_all(&root).unwrap();
    team.admin().create(&class(name, kind, &root));
    root
}

fn is_empty(directory: &Path) -> bool {
    fs::read_dir(directory).unwrap().next().is_none()
}

#[test]
fn two_nodes_share_a_directory_once_it_is_mounted() {
    let team = cluster(&["n1", "n2"]);
    let (admin, root) = (team.admin(), create_class(&team, "nas", "shared"));
    create_all(
        &admin,
        [
            claim("data", Some("nas"), "ReadWriteMany"),
            claim("single", Some("nas"), "ReadWriteOncePod"),
            pod_on("n1", "waiter", "data", &format!("{UNTIL_RELEASED}; cat /srv/go")),
            pod_on("n2", "writer", "data", "echo from n2 > /srv/new; mv /srv/new /srv/go"),
        ],
    );
    admin.wait_for_event("waiter", "the shared directory is not mounted");
    assert!(is_empty(&root));
    fs::write(root.join(SHARED_MARKER), "").unwrap();
    assert_eq!(output(&admin, "waiter"), "from n2\n");

    admin.create(&pod_on("n1", "holder", "single", &format!("{UNTIL_RELEASED}; echo done > /srv/result")));
    admin.wait_for_pod("holder", "Running");
    admin.create(&pod_on("n2", "next", "single", "cat /srv/result"));
    admin.wait_for_event("next", "ReadWriteOncePod");
    fs::write(volume_of(&admin, "single").1.join("go"), "").unwrap();
    assert_eq!(output(&admin, "next"), "done\n");

    let (volume, data) = volume_of(&admin, "data");
    fs::create_dir(data.join("nested")).unwrap();
    let nested = SmallDisk::mount(&data.join("nested/other disk"), "size=1m");
    fs::write(nested.path().join("file"), "").unwrap();
    admin.kubectl(&["delete", "pods,pvc", "--all"]).ok();
    wait_for_text(&admin, &volume, "is a mount point");
    assert!(nested.path().join("file").exists() && data.join("go").exists());
    drop(nested);
    wait_until_deleted(&admin, &volume, &data);
}

#[test]
fn a_missing_disk_never_yields_an_empty_volume() {
    let mut team = cluster(&["n1", "n2"]);
    let (admin, root) = (team.admin(), create_class(&team, "disk", "local"));
    create_all(&admin, ["old", "new", "released"].map(|name| claim(name, Some("disk"), "ReadWriteOnce")));
    admin.create(&pod_on("n1", "first-old", "old", "echo kept > /srv/file"));
    run(&admin, &pod_on("n1", "first-released", "released", "true"));
    output(&admin, "first-old");
    let (volume, data) = volume_of(&admin, "released");

    // An empty file system over the directory looks like the bare mount point.
    let unmounted = SmallDisk::mount(&root, "size=1m");
    team.restart("n1");
    create_all(
        &admin,
        [
            pod("old", "old", "cat /srv/file"),
            pod_on("n1", "new", "new", "true"),
            pod_on("n2", "elsewhere", "old", "true"),
        ],
    );
    admin.kubectl(&["delete", "pod/first-released", "pvc/released"]).ok();
    admin.wait_for_event("old", "the volume's data is missing");
    admin.wait_for_event("new", "the disk for local volumes is not mounted");
    admin.wait_for_event("elsewhere", "is on node \"n1\"");
    wait_for_text(&admin, &volume, "is not mounted");
    assert!(is_empty(&root));

    drop(unmounted);
    assert_eq!(output(&admin, "old"), "kept\n");
    output(&admin, "new");
    wait_until_deleted(&admin, &volume, &data);
}

#[test]
fn a_hung_mount_blocks_only_its_own_pods() {
    let mut team = cluster(&["n1"]);
    let (admin, root) = (team.admin(), create_class(&team, "nas", "shared"));
    fs::write(root.join(SHARED_MARKER), "").unwrap();
    create_all(&admin, [claim("shared", Some("nas"), "ReadWriteMany"), claim("local", None, "ReadWriteOnce")]);
    run(&admin, &pod("first", "shared", "echo kept > /srv/file"));

    let hung = HungMount::over(&root);
    create_all(&admin, [pod("deleted", "shared", "true"), pod("patient", "shared", "cat /srv/file")]);
    run(&admin, &pod("before", "local", "true"));
    admin.wait_for_event("deleted", "did not respond");
    admin.kubectl(&["delete", "pod", "deleted", "--timeout=90s"]).ok();
    assert_eq!(team.stop("n1"), Some(0), "the agent exits by itself");
    team.restart("n1");
    run(&admin, &pod("after", "local", "true"));
    let (volume, data) = volume_of(&admin, "local");
    admin.kubectl(&["delete", "pod/before", "pod/after", "pvc/local"]).ok();
    wait_until_deleted(&admin, &volume, &data);

    drop(hung);
    assert_eq!(output(&admin, "patient"), "kept\n");
}

#[test]
fn files_are_durable_before_the_exit_is_recorded_and_a_failed_sync_is_a_failure() {
    let mut team = cluster(&["n1"]);
    let admin = team.admin();
    let backing = SmallDisk::mount(&team.folder().join("backing"), "size=8m");
    let root = create_class(&team, "disk", "local");
    let disk = LoopDisk::mount(&backing.path().join("image"), &root);
    create_all(
        &admin,
        [
            claim("data", Some("disk"), "ReadWriteOnce"),
            pod("writer", "data", &format!("{UNTIL_RELEASED}; echo durable > /srv/file")),
        ],
    );
    let uid = admin.wait_for_pod("writer", "Running")["metadata"]["uid"].as_str().unwrap().to_owned();
    let data = volume_of(&admin, "data").1;

    team.kill("n1");
    fs::write(data.join("go"), "").unwrap();
    let exit = team.data_dir("n1").join(format!("agent/pods/{uid}/main/0/exit"));
    eventually(seconds(60), || fs::metadata(&exit).map_err(|error| error.to_string()));
    assert_eq!(disk.read_durable(&data.join("file")), "durable\n");
    team.restart("n1");
    admin.wait_for_pod("writer", "Succeeded");

    // The page cache takes all of this, and the disk below does not.
    admin.create(&pod("lossy", "data", "head -c 24M /dev/urandom > /srv/large"));
    let failed = admin.wait_for_pod("lossy", "Failed");
    let terminated = &failed["status"]["containerStatuses"][0]["state"]["terminated"];
    assert_eq!((&terminated["reason"], &terminated["exitCode"]), (&json!("VolumeSyncFailed"), &json!(128)));
    assert!(terminated["message"].as_str().unwrap().contains("exited with code 0, but syncing"), "{terminated}");
}

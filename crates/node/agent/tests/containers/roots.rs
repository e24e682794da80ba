//! The runtime enters the root of an ordinary container itself, and leaves the others to libcontainer. Both must confine alike.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use agent::launch::{Access, Launch, Mount};
use agent::runtime::Runtime;

use super::{Scene, ended, id, on_the_node, shell_image};

/// Starts a container, and describes its mounts, its `/dev` and its stdin without the numbers that the kernel assigns.
async fn describe(scene: &Scene, number: u32, launch: &Launch) -> Vec<String> {
    scene.launch(number, launch).await.unwrap();
    let pid = shim::record::Start::read(&scene.file(number, "")).unwrap().unwrap().pid;
    let process = PathBuf::from(format!("/proc/{pid}"));
    let mut lines = Vec::new();
    for line in fs::read_to_string(process.join("mountinfo")).unwrap().lines() {
        let (own, file_system) = line.split_once(" - ").unwrap();
        let fields: Vec<&str> = own.split(' ').collect();
        let path = Path::new(fields[4]);
        // Other tests mount and unmount on the node meanwhile.
        if path != Path::new("/") && !["/proc", "/sys", "/dev", "/srv"].iter().any(|top| path.starts_with(top)) {
            continue;
        }
        let propagation: Vec<&str> = fields[6..].iter().filter_map(|field| field.split(':').next()).collect();
        lines.push(format!("{} {} {propagation:?} {file_system}", path.display(), fields[5]));
    }
    for entry in fs::read_dir(process.join("root/dev")).unwrap() {
        let entry = entry.unwrap();
        let about = entry.metadata().unwrap();
        let link = fs::read_link(entry.path()).ok();
        lines.push(format!("{:?} {:o} {} {} {link:?}", entry.file_name(), about.mode(), about.uid(), about.rdev()));
    }
    let [stdin, null] = ["fd/0", "root/dev/null"].map(|path| fs::metadata(process.join(path)).unwrap());
    assert_eq!((stdin.dev(), stdin.ino()), (null.dev(), null.ino()), "stdin is the container's own /dev/null");
    let agent = scene.agent();
    agent.stop(&id(number), Duration::ZERO).await;
    ended(&agent, number).await;
    lines.sort();
    lines
}

#[tokio::test]
async fn an_ordinary_container_gets_the_root_that_libcontainer_would_give_it() {
    let scene = Scene::new("roots");
    let volume = scene.data.join("volume");
    fs::create_dir(&volume).unwrap();
    let fifo = volume.join("fifo");
    nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
    let mount = Mount {
        source: volume,
        inside: String::new(),
        target: "/srv".into(),
        access: Access::ReadOnly,
        follows_node: false,
        options: Vec::new(),
    };
    let on_host = Launch { mounts: vec![mount], ..on_the_node(&["/bin/sh", "-c", "read line 3</srv/fifo"]) };
    let in_image = Launch { layers: shell_image(&scene), ..on_host.clone() };
    let mut read_only = in_image.clone();
    read_only.security.read_only_root = true;
    for (number, ordinary) in (0..).step_by(2).zip([on_host, in_image, read_only]) {
        let mut with_sysctl = ordinary.clone();
        with_sysctl.sysctls.insert("kernel.shmmni".into(), "100".into());
        let ours = describe(&scene, number, &ordinary).await;
        assert!(ours.iter().any(|line| line.starts_with("/proc/sys ro,")), "{ours:#?}");
        assert_eq!(ours, describe(&scene, number + 1, &with_sysctl).await);
    }
}

#[tokio::test]
async fn a_container_on_the_hosts_root_needs_no_directory_on_disk() {
    let scene = Scene::new("mount-point");
    scene.start(0, "exit 0").await;
    assert!(scene.file(0, "run/root").is_dir() && !scene.file(0, "root").exists());
    ended(&scene.agent(), 0).await;
    assert!(!scene.data.join("memory").join(super::uid()).exists());
}

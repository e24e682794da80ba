//! What a loss of power would leave of a container that has just ended. The node's disk is a file here, so we can read what has reached it.

use agent::launch::{Access, Mount};

use super::*;

/// A file system of its own for the folders of a scene's Pods.
struct Disk {
    file: PathBuf,
    mounted_at: PathBuf,
}

impl Disk {
    fn mount(scene: &Scene) -> Disk {
        let disk = Disk { file: scene.data.join("disk"), mounted_at: scene.data.join("pods") };
        fs::create_dir(&disk.mounted_at).unwrap();
        assert!(disk.file.exists() || succeeds(Command::new("/sbin/mkfs.ext4").arg("-q").arg(&disk.file).arg("16M")));
        assert!(succeeds(Command::new("mount").args(["-o", "loop"]).args([&disk.file, &disk.mounted_at])));
        disk
    }

    fn has(&self, text: &str) -> bool {
        succeeds(Command::new("grep").args(["-qaF", text]).arg(&self.file))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        succeeds(Command::new("umount").arg("--lazy").arg(&self.mounted_at));
    }
}

fn succeeds(command: &mut Command) -> bool {
    command.status().unwrap().success()
}

#[tokio::test]
async fn the_end_of_a_container_waits_for_its_own_words_and_not_for_other_files() {
    let scene = Scene::new("power");
    let disk = Disk::mount(&scene);
    // The kernel may write the other file of its own accord. It won't do so each time.
    for number in 0..20 {
        let [other, output, words] = ["other", "output", "words"].map(|what| format!("{what}-of-{number}."));
        // It appends. After `>`, ext4 would write the file at once, even without our sync.
        let script = format!("echo {output}; echo {words} >> /dev/words");
        let launch = Launch {
            layers: shell_image(&scene),
            termination_message_path: "/dev/words".into(),
            ..on_the_node(&["/bin/sh", "-c", &script])
        };
        fs::write(disk.mounted_at.join(number.to_string()), &other).unwrap();
        scene.launch(number, &launch).await.unwrap();
        assert_eq!(ended(&scene.agent(), number).await.code, 0);
        assert!(disk.has(&output), "its output would be lost");
        assert!(disk.has(&words), "its last words would be lost");
        if !disk.has(&other) {
            return;
        }
    }
    panic!("each container's end has waited for a file of somebody else");
}

#[tokio::test]
async fn what_a_container_wrote_into_a_volume_is_on_disk_at_its_end() {
    let scene = Scene::new("power-volume");
    let disk = Disk::mount(&scene);
    let (source, target) = (disk.mounted_at.join("volume"), "/dev/volume".to_owned());
    fs::create_dir(&source).unwrap();
    let launch = Launch {
        layers: shell_image(&scene),
        mounts: vec![Mount {
            source,
            target,
            inside: String::new(),
            access: Access::ReadWrite,
            follows_node: false,
            options: Vec::new(),
        }],
        ..on_the_node(&["/bin/sh", "-c", "echo the-result > /dev/volume/file"])
    };
    scene.launch(0, &launch).await.unwrap();
    assert_eq!(ended(&scene.agent(), 0).await.code, 0);
    assert!(disk.has("the-result"));
}

/// A copy of the disk's file has only what a power failure would leave.
#[tokio::test]
async fn a_power_failure_undoes_neither_a_start_nor_a_reported_exit() {
    let scene = Scene::new("power-records");
    let disk = Disk::mount(&scene);
    let [running, reported] = ["power-running", "power-reported"].map(Scene::new);
    scene.start(0, "trap 'exit 3' TERM; echo up; sleep 600 & wait").await;
    fs::copy(&disk.file, running.data.join("disk")).unwrap();
    while scene.lines(0).is_empty() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    scene.agent().stop(&id(0), PATIENCE).await;
    ended(&scene.agent(), 0).await;
    fs::copy(&disk.file, reported.data.join("disk")).unwrap();
    for (after, code) in [(running, 137), (reported, 3)] {
        let _disk = Disk::mount(&after);
        let found = after.agent().recover(&after.pod).await.unwrap();
        assert!(matches!(&found[..], [(_, Run::Exited(exit))] if exit.code == code), "{found:?}");
    }
}

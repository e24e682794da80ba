//! Images and containers that want to reach the node through the programs that make and enter them.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};

use agent::launch::sharing::Circle;
use agent::launch::{Access, Launch, Mount};
use agent::runtime::exec::Command;

use super::*;

/// The message of a container that was refused.
fn start_error(run: Run) -> String {
    let Run::Exited(exit) = run else { panic!("it has started: {run:?}") };
    assert_eq!((exit.code, exit.reason.as_str()), (128, "StartError"));
    exit.message
}

/// A shell of an image of its own that runs a script.
fn in_image(scene: &Scene, script: &str) -> Launch {
    Launch { layers: shell_image(scene), ..on_the_node(&["/bin/sh", "-c", script]) }
}

/// libcontainer would ask the C library where the user is at home, and that loads what the image's `/etc/nsswitch.conf` names.
#[tokio::test]
async fn no_library_of_an_image_is_loaded_by_its_maker() {
    let scene = Scene::new("home");
    for env in [vec![], vec![("HOME".to_owned(), String::new())]] {
        let error = scene.launch(0, &Launch { env, ..in_image(&scene, "exit 0") }).await.unwrap_err();
        assert!(error.to_string().contains("the environment variable HOME is missing"), "{error}");
    }
}

/// One that its maker has open leads out of the container (as in runc's CVE-2024-21626).
#[tokio::test]
async fn no_open_folder_is_a_working_directory() {
    let scene = Scene::new("descriptors");
    fs::write(scene.data.join("secret"), "of the node\n").unwrap();
    let script = "at=.; for i in 1 2 3 4 5 6 7 8; do read line < $at/secret && echo $line; at=$at/..; done; exit 0";
    let mut refused = 0;
    for number in 3..20 {
        let cwd = format!("/proc/self/fd/{number}");
        match scene.launch(number, &Launch { cwd, ..in_image(&scene, script) }).await {
            Ok(Run::Exited(exit)) if exit.reason == "StartError" => refused += 1,
            Ok(_) => {
                ended(&scene.agent(), number).await;
                assert!(!scene.lines(number).contains(&"of the node".to_owned()), "descriptor {number}");
            }
            Err(_) => refused += 1,
        }
    }
    assert!(refused > 0, "none of them is open, so this shows nothing");
}

/// Root could change the mode of a file of the node that he has open, and be it `/dev/null`.
#[tokio::test]
async fn a_program_has_nothing_of_the_node_open() {
    let scene = Scene::new("open");
    let list = "for file in /proc/self/fd/*; do [ -e $file ] && stat -Lc '%F %d:%i' $file; done; echo end";
    scene.start(0, &format!("{list}; sleep 600")).await;
    let agent = scene.agent();
    let args = ["/bin/sh", "-c", list].map(str::to_owned).into();
    let process = agent.exec(&uid(), "main", &Command { args, ..Command::default() }).await.unwrap();
    let (_, output) = process.unwrap().output(PATIENCE).await.unwrap().unwrap();
    let null = fs::metadata("/dev/null").unwrap();
    let of_node = format!("character special file {}:{}", null.dev(), null.ino());
    let entered: Vec<String> = String::from_utf8(output).unwrap().lines().map(ToOwned::to_owned).collect();
    while scene.lines(0).last().is_none_or(|line| line != "end") {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    for open in [scene.lines(0), entered] {
        assert_eq!(open.last().unwrap(), "end");
        let is_stream = |open: &&String| open.starts_with("fifo ") || open.starts_with("character special file ");
        assert_eq!(open.iter().filter(is_stream).count(), open.len() - 1, "{open:?}");
        assert!(!open.contains(&of_node), "{open:?}");
    }
    agent.stop(&id(0), Duration::ZERO).await;
    ended(&agent, 0).await;
}

/// Who enters a container has the node's files open until he becomes the command.
#[tokio::test]
async fn who_enters_a_container_can_not_be_looked_into() {
    let scene = Scene::new("entered");
    // So many places to look for the command that he stays for a while.
    let path = "/nowhere:".repeat(14_000);
    let look = r#"$| = 1; print "begun\n"; my %seen;
        while (1) { for (glob "/proc/[0-9]*") { my ($to, $name) = (readlink "$_/exe", $_);
            print "others\n" if $name ne "/proc/1" && !$seen{others}++;
            print "$to\n" if ($to // "") =~ /memfd/ && !$seen{$to}++; } }"#;
    let mut launch = on_the_node(&["/usr/bin/perl", "-e", look]);
    launch.env.push(("PATH".into(), path));
    scene.launch(0, &launch).await.unwrap();
    let agent = scene.agent();
    let begun = Instant::now();
    while scene.lines(0).len() < 2 && begun.elapsed() < PATIENCE {
        let args = vec!["no-such-program".to_owned()];
        let process = agent.exec(&uid(), "main", &Command { args, ..Command::default() }).await.unwrap();
        assert_eq!(process.unwrap().output(PATIENCE).await.unwrap().unwrap().0, 127);
    }
    assert_eq!(scene.lines(0), ["begun", "others"], "it sees that somebody is there, and not who");
    agent.stop(&id(0), Duration::ZERO).await;
    ended(&agent, 0).await;
}

/// Containers that see each other's processes see who holds them together, and with the right to trace others look into him.
#[tokio::test]
async fn who_holds_a_pod_together_has_nothing_of_the_node_open() {
    let scene = Scene::new("holder");
    let mut launch = on_the_node(&["sleep", "600"]);
    launch.sharing.processes = Circle::Pod;
    scene.launch(0, &launch).await.unwrap();
    let record = fs::read_to_string(scene.data.join(format!("pods/{}/Holder/0/start", uid()))).unwrap();
    let pid = record.lines().find_map(|line| line.strip_prefix("pid=")).unwrap();
    assert_eq!(fs::read_dir(format!("/proc/{pid}/fd")).unwrap().count(), 3, "its streams and no more");
    let mounts = fs::read_to_string(format!("/proc/{pid}/mounts")).unwrap();
    let mount_points: Vec<&str> = mounts.lines().filter_map(|line| line.split(' ').nth(1)).collect();
    assert_eq!(mount_points, ["/", "/dev"], "a /proc or /sys would need masks");
    let agent = scene.agent();
    agent.stop(&id(0), Duration::ZERO).await;
    ended(&agent, 0).await;
    agent.release(&uid()).await.unwrap();
}

#[tokio::test]
async fn no_link_stands_in_the_place_of_the_kernels_own_folders() {
    let scene = Scene::new("linked-folders");
    let victim = scene.data.join("victim");
    fs::create_dir(&victim).unwrap();
    fs::write(victim.join("ptmx"), "").unwrap();
    let launch = in_image(&scene, "exit 0");
    // The image has such a folder, too, so there it is a good link.
    fs::create_dir_all(launch.layers[0].join(victim.strip_prefix("/").unwrap())).unwrap();
    for (number, name) in (0..).zip(["dev", "proc", "sys"]) {
        let link = launch.layers[0].join(name);
        symlink(&victim, &link).unwrap();
        let run = scene.launch(number, &launch).await;
        let left: Vec<_> = fs::read_dir(&victim).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["ptmx"], "{run:?}");
        assert!(fs::symlink_metadata(victim.join("ptmx")).unwrap().is_file(), "{run:?}");
        assert!(start_error(run.unwrap()).contains(&format!("/{name} in the image must not be a symbolic link")));
        fs::remove_file(link).unwrap();
    }
}

fn mount(source: &Path, target: &str) -> Mount {
    let (source, target) = (source.to_owned(), target.to_owned());
    Mount { source, inside: String::new(), target, access: Access::ReadWrite, follows_node: false, options: Vec::new() }
}

/// By a link of the image, or of a container that had the volume before.
#[tokio::test]
async fn no_volume_covers_the_root_or_where_devices_are_made() {
    let scene = Scene::new("covered");
    let [inner, outer] = ["inner", "outer"].map(|name| scene.data.join(name));
    let victim = scene.data.join("victim");
    for folder in [&inner, &outer, &victim] {
        fs::create_dir(folder).unwrap();
    }
    symlink(&victim, inner.join("dev")).unwrap();
    symlink("/", outer.join("link")).unwrap();
    let launch = in_image(&scene, "exit 0");
    symlink("/", launch.layers[0].join("link")).unwrap();
    // It leads nowhere until the volume is there.
    symlink("/srv/link", launch.layers[0].join("by")).unwrap();
    let ways = [
        (vec![mount(&inner, "/link")], "/"),
        (vec![mount(&outer, "/srv"), mount(&inner, "/srv/link")], "/"),
        (vec![mount(&outer, "/srv"), mount(&inner, "/by")], "/"),
        (vec![mount(&inner, "/link/dev")], "/dev"),
    ];
    for (number, (mounts, covered)) in (0..).zip(ways) {
        let run = scene.launch(number, &Launch { mounts, ..launch.clone() }).await;
        assert_eq!(fs::read_dir(&victim).unwrap().count(), 0, "{run:?}");
        assert!(start_error(run.unwrap()).ends_with(&format!("the mount would hide {covered}")));
    }
}

#[tokio::test]
async fn a_link_on_the_way_to_a_volume_stays_in_the_image() {
    let scene = Scene::new("linked");
    let volume = scene.data.join("volume");
    fs::create_dir(&volume).unwrap();
    fs::write(volume.join("file"), "of the volume\n").unwrap();
    let mut launch = in_image(&scene, "read line < /run/new/place/file && echo $line");
    fs::create_dir(launch.layers[0].join("run")).unwrap();
    // Far enough up to reach the node's own folder, if nothing held it back.
    symlink("../".repeat(40) + "run", launch.layers[0].join("out")).unwrap();
    launch.mounts.push(mount(&volume, "/out/new/place"));
    scene.launch(0, &launch).await.unwrap();
    ended(&scene.agent(), 0).await;
    assert_eq!(scene.lines(0), ["of the volume"]);
    assert!(!Path::new("/run/new").exists());
}

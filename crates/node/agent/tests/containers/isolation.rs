//! What a container can't reach. Each attempt works where its protection is missing, so it is a real one.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use agent::launch::security::{Filter, Security, security};
use agent::launch::sharing::Circle;
use agent::launch::{Access, Launch, Mount, User};
use agent::runtime::exec::Command;
use agent::runtime::{Runtime, Start};
use agent::types::StartId;
use proto::core_v1::{Container, PodSpec, SecurityContext};

use super::{PATIENCE, Scene, ended, on_the_node, shell_image};

/// Runs as a container what each line attempts, and gives what succeeded.
async fn succeeds(scene: &Scene, number: u32, attempts: &[(&str, String)], launch: Launch) -> Vec<String> {
    let lines = attempts.iter().map(|(what, attempt)| format!("({attempt}) 2>/dev/null && echo \"{what}\"\n"));
    let script = lines.collect::<String>() + "echo done";
    let args = ["/bin/sh", "-c", &script].map(str::to_owned).into();
    scene.launch(number, &Launch { args, ..launch }).await.unwrap();
    ended(&scene.agent(), number).await;
    scene.lines(number)
}

/// A container on the node's own root, where all tools are.
fn with(security: Security) -> Launch {
    Launch { security, ..on_the_node(&[]) }
}

#[tokio::test]
async fn a_container_changes_nothing_of_the_kernel() {
    let scene = Scene::new("closed");
    let device = scene.data.join("device");
    let attempts = [
        ("mounts", "mount -t tmpfs none /mnt".to_owned()),
        ("makes devices", format!("mknod {} c 1 3", device.display())),
        ("renames the host", "hostname other".to_owned()),
        ("sets the kernel's parameters", "f=/proc/sys/kernel/panic; v=$(cat $f); echo $v > $f".to_owned()),
        ("reads what the kernel tells of the node", "grep -q . /proc/interrupts".to_owned()),
        ("makes a user namespace", "unshare -r true".to_owned()),
        ("gains rights by a program that gives them", "grep -q 'NoNewPrivs:.0' /proc/self/status".to_owned()),
    ];
    assert_eq!(succeeds(&scene, 0, &attempts, with(Security::default())).await, ["done"]);
    let context = SecurityContext { privileged: Some(true), ..SecurityContext::default() };
    let privileged = Container { security_context: Some(context.into()), ..Container::default() };
    let open = security(&PodSpec::default(), &privileged, Path::new("/")).unwrap();
    let expected: Vec<&str> = attempts.iter().map(|(what, _)| *what).chain(["done"]).collect();
    assert_eq!(succeeds(&scene, 1, &attempts, with(open)).await, expected);
}

#[tokio::test]
async fn a_container_knows_no_process_of_the_node() {
    let scene = Scene::new("alone");
    let node = std::process::id();
    let attempts = [("signals", format!("kill -0 {node}")), ("sees", format!("[ -e /proc/{node} ]"))];
    assert_eq!(succeeds(&scene, 0, &attempts, with(Security::default())).await, ["done"]);
}

/// Who attends the terminal has the node's files. He would be there beside the first process, also without a parent.
#[tokio::test]
async fn who_attends_a_terminal_stays_outside() {
    let scene = Scene::new("terminal");
    let sees = "cat /proc/[0-9]*/status | grep -c 'PPid:.0$' | grep -vx 1".to_owned();
    let launch = Launch { terminal: true, ..with(Security::default()) };
    let found = succeeds(&scene, 0, &[("sees somebody from outside", sees)], launch).await;
    assert_eq!(found.iter().map(|line| line.trim_end()).collect::<Vec<_>>(), ["done"]);
}

/// A Pod with a secret in a variable, and another in a file of its volume.
async fn neighbour(scene: &Scene) -> (StartId, PathBuf) {
    let volume = scene.data.join("volume");
    fs::create_dir(&volume).unwrap();
    fs::write(volume.join("file"), "of the neighbour\n").unwrap();
    let mut launch = on_the_node(&["sleep", "600"]);
    launch.env.push(("SECRET".into(), "of the neighbour".into()));
    launch.mounts.push(Mount {
        source: volume.clone(),
        inside: String::new(),
        target: "/srv".into(),
        access: Access::ReadOnly,
        follows_node: false,
        options: Vec::new(),
    });
    let id = StartId { pod_uid: format!("{}-neighbour", super::uid()), container: "main".into(), number: 0 };
    scene.agent().start(Start { id: &id, pod: &scene.pod, launch: &launch, deadline: None }).await.unwrap();
    (id, volume)
}

async fn end(scene: &Scene, id: &StartId) {
    scene.agent().stop(id, Duration::ZERO).await;
    scene.agent().wait(id).await;
}

/// This rests on the root of its own that a container has: on the node all of it lies in the agent's folder.
#[tokio::test]
async fn the_files_of_another_pod_are_out_of_reach() {
    let scene = Scene::new("files");
    let (neighbour, volume) = neighbour(&scene).await;
    let config = scene.data.join(format!("pods/{}/main/0/run/config.json", neighbour.pod_uid));
    let read = |file: &Path| format!("read -r line < {}; [ \"${{line#*neighbour}}\" != \"$line\" ]", file.display());
    let attempts = [("reads its variables", read(&config)), ("reads its volume", read(&volume.join("file")))];
    let image = Launch { layers: shell_image(&scene), ..on_the_node(&[]) };
    assert_eq!(succeeds(&scene, 0, &attempts, image).await, ["done"]);
    let found = succeeds(&scene, 1, &attempts, on_the_node(&[])).await;
    assert_eq!(found, ["reads its variables", "reads its volume", "done"]);
    end(&scene, &neighbour).await;
}

/// This rests on the container's own namespace of processes: who sees a process of the same user can look into it.
#[tokio::test]
async fn the_processes_of_another_pod_are_out_of_reach() {
    let scene = Scene::new("processes");
    let (neighbour, _) = neighbour(&scene).await;
    let attempts = [
        ("reads its variables", "cat /proc/[0-9]*/environ | grep -q 'SECRET=of the'".to_owned()),
        ("reads its volume", "cat /proc/[0-9]*/root/srv/file | grep -q 'of the neighbour'".to_owned()),
    ];
    assert_eq!(succeeds(&scene, 0, &attempts, on_the_node(&[])).await, ["done"]);
    let mut open = on_the_node(&[]);
    open.sharing.processes = Circle::Node;
    let found = succeeds(&scene, 1, &attempts, open).await;
    assert_eq!(found, ["reads its variables", "reads its volume", "done"]);
    end(&scene, &neighbour).await;
}

/// This rests on the right `SYS_ADMIN`, which a container has not: the files of the control groups are not there, or can't be written,
/// and it can't mount them anew. The filter of system calls would keep it from that, too, so it is off here.
#[tokio::test]
async fn no_container_lifts_its_own_limit_of_memory() {
    let scene = Scene::new("limit");
    let folder = scene.data.join("groups");
    fs::create_dir(&folder).unwrap();
    let is_unified = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
    let own = format!("-path '*{}*' -name memory.limit_in_bytes", super::uid());
    let (kind, limit, none) =
        if is_unified { ("cgroup2", "-name memory.max", "max") } else { ("cgroup -o memory", own.as_str(), "-1") };
    let lift =
        |folder: &str| format!("for file in $(find {folder} {limit}); do echo {none} > $file && exit; done; false");
    let mounted = folder.display();
    let attempts = [
        ("finds its limit", lift("/sys/fs/cgroup")),
        ("mounts its limit", format!("mount -t {kind} none {mounted} && {}", lift(&mounted.to_string()))),
    ];
    let mut security = Security { filter: Filter::None, ..Security::default() };
    let limited = |security: &Security| {
        let mut launch = with(security.clone());
        launch.limits.memory_bytes = Some(64 << 20);
        launch
    };
    assert_eq!(succeeds(&scene, 0, &attempts, limited(&security)).await, ["done"]);
    security.capabilities.insert("SYS_ADMIN".into());
    let with_right = succeeds(&scene, 1, &attempts, limited(&security)).await;
    // Where all groups are in one tree, the kernel itself may keep a container from its own limits.
    assert!(is_unified || with_right == ["mounts its limit", "done"], "{with_right:?}");
}

/// Nobody needs a right for what is attempted here, so it rests on the filter of system calls alone. That stays with all programs of a
/// container, and with those that others begin in it.
#[tokio::test]
async fn no_program_gets_rid_of_the_filter_of_system_calls() {
    let scene = Scene::new("filter");
    let attempt = "unshare --user true 2>/dev/null && echo free || echo held";
    for (number, filter, expected) in [(0, Filter::Default, "held\n"), (1, Filter::None, "free\n")] {
        let security = Security { filter, ..Security::default() };
        let args = ["/bin/sh", "-c", &format!("sh -c '{attempt}'; exec sleep 600")].map(str::to_owned).into();
        scene.launch(number, &Launch { args, ..with(security) }).await.unwrap();
        let agent = scene.agent();
        let args = ["/bin/sh", "-c", attempt].map(str::to_owned).into();
        let entered = agent.exec(&super::uid(), "main", &Command { args, ..Command::default() }).await.unwrap();
        let (_, output) = entered.unwrap().output(PATIENCE).await.unwrap().unwrap();
        assert_eq!(String::from_utf8(output).unwrap(), expected, "by exec");
        while scene.lines(number).is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(scene.lines(number), [expected.trim()]);
        end(&scene, &super::id(number)).await;
    }
}

/// The agent's folder holds its credentials and other Pods' files.
#[tokio::test]
async fn an_image_shows_nothing_of_the_node() {
    let scene = Scene::new("hidden");
    let secret = scene.data.join("secret");
    fs::write(&secret, "of the node\n").unwrap();
    let layers = shell_image(&scene);
    // A link of the image that leads out of it.
    std::os::unix::fs::symlink(&secret, layers[0].join("way-out")).unwrap();
    let path = secret.display();
    let script = format!(
        "for file in {path} /way-out /proc/1/root{path} /../../..{path}; do read line < $file && echo $line; done; echo done"
    );
    let mut launch = on_the_node(&["/bin/sh", "-c", &script]);
    (launch.layers, launch.user) = (layers, User::default());
    scene.launch(0, &launch).await.unwrap();
    ended(&scene.agent(), 0).await;
    let said: Vec<String> = scene.lines(0).into_iter().filter(|line| !line.contains("cannot open")).collect();
    assert_eq!(said, ["done"]);
}

/// A container can begin the program that made it by the link /proc/self/exe, and then open it as root. So that must be a copy in
/// memory, which the kernel lets nobody write.
#[tokio::test]
async fn the_program_that_makes_containers_is_seen_as_a_sealed_copy() {
    let scene = Scene::new("sealed");
    let folder = scene.data.join("layer");
    fs::create_dir(&folder).unwrap();
    // It reads its input until that ends.
    let args = ["/proc/self/exe", "unpack", folder.to_str().unwrap()];
    scene.launch(0, &Launch { stdin: true, ..on_the_node(&args) }).await.unwrap();
    let record = fs::read_to_string(scene.file(0, "start")).unwrap();
    let pid = record.lines().find_map(|line| line.strip_prefix("pid=")).unwrap();
    let program = fs::read_link(format!("/proc/{pid}/exe")).unwrap();
    assert!(program.to_string_lossy().starts_with("/memfd:"), "{}", program.display());
    scene.agent().stop(&super::id(0), Duration::ZERO).await;
    ended(&scene.agent(), 0).await;
}

/// The agent looks at the way into a volume before; this is what holds when a container changes the way after that look.
#[tokio::test]
async fn a_part_of_a_volume_never_lies_outside_of_it() {
    let scene = Scene::new("parts");
    let volume = scene.data.join("volume");
    fs::create_dir_all(volume.join("inside")).unwrap();
    fs::write(volume.join("inside/file"), "of the volume\n").unwrap();
    fs::write(scene.data.join("file"), "of the node\n").unwrap();
    std::os::unix::fs::symlink("inside", volume.join("good")).unwrap();
    std::os::unix::fs::symlink(&scene.data, volume.join("absolute")).unwrap();
    std::os::unix::fs::symlink("..", volume.join("upwards")).unwrap();
    let mount = |inside: &str| Mount {
        source: volume.clone(),
        inside: inside.into(),
        target: "/srv".into(),
        access: Access::ReadOnly,
        follows_node: false,
        options: Vec::new(),
    };
    for (number, inside) in ["good", "absolute", "upwards"].into_iter().enumerate() {
        let launch = Launch { mounts: vec![mount(inside)], ..on_the_node(&["/bin/cat", "/srv/file"]) };
        let number = u32::try_from(number).unwrap();
        let started = scene.launch(number, &launch).await;
        match inside {
            "good" => {
                ended(&scene.agent(), number).await;
                assert_eq!(scene.lines(number), ["of the volume"]);
            }
            _ => assert!(started.unwrap_err().to_string().contains("subPath"), "{inside}"),
        }
    }
}

//! What the fork server and a container's init process have, and what they must not have.

use std::os::unix::fs::FileExt;

use agent::launch::sharing::Circle;

use super::*;

fn first_process(scene: &Scene) -> PathBuf {
    format!("/proc/{}", shim::record::Start::read(&scene.file(0, "")).unwrap().unwrap().pid).into()
}

fn field(process: &Path, name: &str) -> Option<String> {
    let status = fs::read_to_string(process.join("status")).ok()?;
    status.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(":\t")?.to_owned()))
}

fn children(parent: &str, name: &str) -> Vec<PathBuf> {
    let all = fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.path());
    all.filter(|it| field(it, "PPid").as_deref() == Some(parent) && field(it, "Name").as_deref() == Some(name))
        .collect()
}

/// `None`: the process has ended.
fn has_in_memory(process: &Path, text: &str) -> Option<bool> {
    let (memory, maps) = (fs::File::open(process.join("mem")).ok()?, fs::read_to_string(process.join("maps")).ok()?);
    maps.lines().filter(|line| line.contains(" rw-")).try_fold(false, |found, line| {
        let mut addresses = line.split(['-', ' ']).map(|hex| u64::from_str_radix(hex, 16).unwrap());
        let (from, to) = (addresses.next()?, addresses.next()?);
        let mut bytes = vec![0; (to - from) as usize];
        memory.read_exact_at(&mut bytes, from).ok()?;
        Some(found || String::from_utf8_lossy(&bytes).contains(text))
    })
}

fn with_init(script: &str) -> Launch {
    let mut launch = Launch { is_whole_pod: true, ..on_the_node(&["/bin/sh", "-c", script]) };
    launch.sharing.processes = Circle::Pod;
    launch
}

fn init_of(scene: &Scene) -> PathBuf {
    children(&field(&first_process(scene), "PPid").unwrap(), "raftsman-init").remove(0)
}

#[tokio::test]
async fn nothing_of_a_pod_is_in_the_memory_of_the_next() {
    let scene = Scene::new("forks");
    let (agent, earlier) = (scene.agent(), StartId { container: "earlier-name".into(), ..id(0) });
    for (id, secret) in [(&earlier, "earlier-secret"), (&id(0), "own-secret")] {
        let mut launch = with_init(if *id == earlier { "true" } else { "exec sleep 600" });
        launch.env.push(("SECRET".into(), secret.into()));
        agent.start(Start { id, pod: &scene.pod, launch: &launch, deadline: None }).await.unwrap();
        agent.wait(&earlier).await;
    }
    // The init process has never executed a program, so it still has all that it has inherited.
    let found =
        ["earlier-name", "earlier-secret", "own-secret"].map(|text| has_in_memory(&init_of(&scene), text).unwrap());
    assert_eq!(found, [false, false, true]);
    agent.stop(&id(0), Duration::ZERO).await;
    ended(&agent, 0).await;
}

#[tokio::test]
async fn the_init_process_is_confined_and_replaces_the_pause_container() {
    let scene = Scene::new("init");
    scene.launch(0, &with_init("exec sleep 600")).await.unwrap();
    let (agent, init, program) = (scene.agent(), init_of(&scene), first_process(&scene));
    for link in ["ns/cgroup", "ns/ipc", "ns/mnt", "ns/net", "ns/pid", "ns/uts", "cwd"] {
        assert_eq!(fs::read_link(init.join(link)).unwrap(), fs::read_link(program.join(link)).unwrap());
    }
    for file in ["cgroup", "mountinfo"] {
        assert_eq!(fs::read_to_string(init.join(file)).unwrap(), fs::read_to_string(program.join(file)).unwrap());
    }
    assert_eq!(fs::read_dir(init.join("fd")).unwrap().count(), 0);
    assert_eq!(
        ["CapPrm", "NoNewPrivs", "Seccomp"].map(|name| field(&init, name).unwrap()),
        ["0000000000000000", "1", "2"]
    );

    let debug = StartId { container: "debug".into(), ..id(0) };
    let launch = Launch { is_whole_pod: false, ..with_init("grep -qa sleep /proc/2/cmdline") };
    agent.start(Start { id: &debug, pod: &scene.pod, launch: &launch, deadline: None }).await.unwrap();
    assert_eq!(agent.wait(&debug).await.code, 0, "an ephemeral container sees the program");
    assert_eq!(agent.latest(&uid(), "Holder"), None);

    agent.stop(&id(0), Duration::from_secs(600)).await;
    assert_eq!(ended(&agent, 0).await.code, 143, "PID 1 would ignore the signal");
    assert!(!init.exists());
}

#[tokio::test]
async fn orphans_are_reaped_and_the_programs_exit_code_counts() {
    let scene = Scene::new("orphans");
    let script = "orphan=$(sleep 0.1 & echo $!); while [ -e /proc/$orphan ]; do sleep 0.05; done; kill -TERM 1; kill -SEGV 1; exit 5";
    scene.launch(0, &with_init(script)).await.unwrap();
    assert_eq!(ended(&scene.agent(), 0).await.code, 5);
}

#[tokio::test]
async fn a_sibling_that_the_program_creates_ends_with_it() {
    let scene = Scene::new("sibling");
    let program = format!(
        "close STDOUT; close STDERR; exit 6 if syscall({}, {}, 0, 0, 0, 0) > 0; sleep 600",
        libc::SYS_clone,
        libc::CLONE_PARENT
    );
    scene.launch(0, &with_init(&format!("exec perl -e '{program}'"))).await.unwrap();
    assert_eq!(ended(&scene.agent(), 0).await.code, 6);
}

/// No agent is involved.
#[tokio::test]
async fn a_killed_shim_takes_the_init_process_along() {
    let scene = Scene::new("init-killed");
    scene.launch(0, &with_init("exec sleep 600")).await.unwrap();
    let (init, begun) = (init_of(&scene), Instant::now());
    // SAFETY: the shim that this test started.
    unsafe { libc::kill(field(&init, "PPid").unwrap().parse().unwrap(), libc::SIGKILL) };
    while fs::read_link(init.join("exe")).is_ok() {
        assert!(begun.elapsed() < PATIENCE, "it runs on");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(ended(&scene.agent(), 0).await.code, 137);
}

#[tokio::test]
async fn a_program_inherits_no_blocked_or_ignored_signal() {
    let scene = Scene::new("signals");
    scene.launch(0, &on_the_node(&["/bin/grep", "-cE", r"^Sig(Blk|Ign):\s0+$", "/proc/self/status"])).await.unwrap();
    ended(&scene.agent(), 0).await;
    assert_eq!(scene.lines(0), ["2"]);
}

//! Real containers under real shims, over lives of the agent: a runtime that is dropped and opened anew stands for an agent
//! that was killed, since nothing of it is kept in memory.

#![allow(clippy::unwrap_used)] // in a test a panic is the report

mod commands;
mod forks;
mod hostile;
mod isolation;
mod power;
mod roots;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Once;
use std::time::{Duration, Instant};

use agent::launch::{Launch, User};
use agent::runtime::process::ProcessRuntime;
use agent::runtime::{Runtime, Start};
use agent::types::{Exit, Run, StartId};
use proto::core_v1::Pod;
use proto::meta_v1::ObjectMeta;

/// How long anything may take on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

struct Scene {
    data: PathBuf,
    pod: Pod,
}

impl Scene {
    fn new(name: &str) -> Scene {
        let data = std::env::temp_dir().join(format!("raftsman-agent-{}-{name}", std::process::id()));
        fs::create_dir_all(&data).unwrap();
        let metadata = ObjectMeta { uid: uid(), name: "p".into(), ..ObjectMeta::default() };
        Scene { data, pod: Pod { metadata: Some(metadata), ..Pod::default() } }
    }

    /// As a new agent sees it.
    fn agent(&self) -> ProcessRuntime {
        ProcessRuntime::open(&self.data, runtime()).unwrap()
    }

    async fn start(&self, number: u32, script: &str) -> Run {
        self.try_start(number, script).await.unwrap()
    }

    async fn try_start(&self, number: u32, script: &str) -> Result<Run, agent::runtime::RuntimeError> {
        self.launch(number, &on_the_node(&["/bin/sh", "-c", script])).await
    }

    async fn launch(&self, number: u32, launch: &Launch) -> Result<Run, agent::runtime::RuntimeError> {
        let start = Start { id: &id(number), pod: &self.pod, launch, deadline: None };
        self.agent().start(start).await
    }

    fn file(&self, number: u32, name: &str) -> PathBuf {
        self.data.join(format!("pods/{}/main/{number}", uid())).join(name)
    }

    /// What a start has printed.
    fn lines(&self, number: u32) -> Vec<String> {
        let output = fs::read_to_string(self.file(number, "output.0")).unwrap();
        output.lines().filter_map(|line| line.split_once(" F ")).map(|(_, text)| text.to_owned()).collect()
    }
}

impl Drop for Scene {
    /// A test that fails leaves no container behind.
    fn drop(&mut self) {
        let folders = |of: &Path| fs::read_dir(of).into_iter().flatten().flatten().map(|entry| entry.path());
        for start in folders(&self.data.join("pods").join(uid())).flat_map(|container| folders(&container)) {
            if let Ok(Some(started)) = ::shim::record::Start::read(&start) {
                started.kill_abandoned();
            }
        }
        let _ = fs::remove_dir_all(&self.data);
    }
}

/// A program on the node's own root.
fn on_the_node(args: &[&str]) -> Launch {
    let args = args.iter().map(ToString::to_string).collect();
    let env = vec![("HOME".to_owned(), "/".to_owned())];
    Launch { args, env, cwd: "/".into(), layers: vec!["/".into()], ..Launch::default() }
}

/// The Pod of the test that runs on this thread. Control groups are named after it, and no two Pods of a machine have one name.
fn uid() -> String {
    let name = std::thread::current().name().unwrap_or_default().replace(|c: char| !c.is_alphanumeric(), "-");
    format!("{name}-{}", std::process::id())
}

fn id(number: u32) -> StartId {
    StartId { pod_uid: uid(), container: "main".into(), number }
}

/// The runtime of this build, beside the tests' folder.
fn runtime() -> PathBuf {
    static BUILT: Once = Once::new();
    let test = std::env::current_exe().unwrap();
    let folder = test.parent().and_then(Path::parent).unwrap();
    // `make test` has built it before; a build of its own would wait for every other one on the machine.
    BUILT.call_once(|| {
        if folder.join("raftsman-runtime").exists() {
            return;
        }
        let release = folder.ends_with("release").then_some("--release");
        let status = Command::new(env!("CARGO")).args(["build", "-q", "-p", "runtime"]).args(release).status().unwrap();
        assert!(status.success());
    });
    folder.join("raftsman-runtime")
}

async fn ended(agent: &ProcessRuntime, number: u32) -> Exit {
    tokio::time::timeout(PATIENCE, agent.wait(&id(number))).await.expect("it ends")
}

#[tokio::test]
async fn an_exit_while_no_agent_lives_is_found() {
    let scene = Scene::new("away");
    let go = scene.data.join("go");
    let script = format!("echo line; while [ ! -e {} ]; do sleep 0.05; done; exit 7", go.display());
    assert!(matches!(scene.start(0, &script).await, Run::Running { .. }));
    fs::write(go, "").unwrap();
    let begun = Instant::now();
    while !scene.file(0, "exit").exists() {
        assert!(begun.elapsed() < PATIENCE, "its shim records no exit");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let found = scene.agent().recover(&scene.pod).await.unwrap();
    let [(found_id, Run::Exited(exit))] = &found[..] else { panic!("{found:?}") };
    assert_eq!((found_id, exit.code, exit.reason.as_str()), (&id(0), 7, "Error"));
    let output = fs::read_to_string(scene.file(0, "output.0")).unwrap();
    assert!(output.ends_with(" stdout F line\n"), "{output}");
}

#[tokio::test]
async fn a_running_container_is_adopted_and_never_started_twice() {
    let scene = Scene::new("adopted");
    let count = scene.data.join("count");
    let go = scene.data.join("go");
    let wait = format!("while [ ! -e {} ]; do sleep 0.05; done", go.display());
    scene.start(0, &format!("echo x >> {}; {wait}; exit 3", count.display())).await;
    let agent = scene.agent();
    let found = agent.recover(&scene.pod).await.unwrap();
    assert!(matches!(found[..], [(_, Run::Running { .. })]), "{found:?}");
    assert!(scene.try_start(0, "echo x >> /dev/null").await.is_err(), "its shim holds it");
    fs::write(go, "").unwrap();
    assert_eq!(ended(&agent, 0).await.code, 3);
    let again = scene.try_start(0, &format!("echo x >> {}", count.display())).await;
    assert!(again.is_err(), "that start was made already");
    assert_eq!(fs::read_to_string(count).unwrap(), "x\n");
}

#[tokio::test]
async fn stop_reaches_a_container_of_a_former_agent() {
    let scene = Scene::new("stopped");
    // No shell: that would by itself unblock a signal which it was started with.
    let program = "$SIG{TERM} = sub { exit 143 }; $| = 1; print qq(up\n); sleep 1 while 1";
    scene.launch(0, &on_the_node(&["perl", "-e", program])).await.unwrap();
    while scene.lines(0).is_empty() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let agent = scene.agent();
    agent.stop(&id(0), Duration::from_secs(20)).await;
    let exit = ended(&agent, 0).await;
    assert_eq!(exit.code, 143);
}

#[tokio::test]
async fn a_start_that_was_never_made_may_be_made() {
    let scene = Scene::new("never");
    // An agent that was killed before its shim recorded anything.
    fs::create_dir_all(scene.file(0, "")).unwrap();
    fs::write(scene.file(0, "spec"), "arg=/bin/true\0").unwrap();
    assert!(scene.agent().recover(&scene.pod).await.unwrap().is_empty());
    scene.start(0, "exit 0").await;
    assert_eq!(ended(&scene.agent(), 0).await.code, 0);
}

#[tokio::test]
async fn a_killed_shim_is_told_once_and_alike() {
    let scene = Scene::new("killed");
    scene.start(0, "exec sleep 100").await;
    let record = fs::read_to_string(scene.file(0, "start")).unwrap();
    let shim_pid = record.lines().find_map(|line| line.strip_prefix("shim_pid=")).unwrap().parse().unwrap();
    // SAFETY: the shim that this test started.
    unsafe { libc::kill(shim_pid, libc::SIGKILL) };
    let first = ended(&scene.agent(), 0).await;
    assert_eq!((first.code, first.reason.as_str()), (137, "ContainerStatusUnknown"));
    assert_eq!(ended(&scene.agent(), 0).await, first);
    let found = scene.agent().recover(&scene.pod).await.unwrap();
    assert_eq!(found, [(id(0), Run::Exited(first))]);
}

/// It would hold the variables that the Pod takes from Secrets.
#[tokio::test]
async fn a_start_that_fails_leaves_no_folder() {
    let scene = Scene::new("failed");
    let good = on_the_node(&["true"]);
    let mut without_device = good.clone();
    without_device.limits.devices.insert("no.such/device".into(), 1);
    let without_record = Launch { image_record: Some("/no/such".into()), ..good.clone() };
    let without_home = Launch { env: Vec::new(), ..good.clone() };
    for (launch, why) in
        [(without_device, "not enough"), (without_record, "/no/such"), (without_home, "HOME is missing")]
    {
        let error = scene.launch(0, &launch).await.unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
        assert!(!scene.data.join("pods").join(uid()).exists(), "{error}");
    }
    scene.launch(0, &good).await.unwrap();
    assert_eq!(ended(&scene.agent(), 0).await.code, 0);
}

#[tokio::test]
async fn what_cannot_run_has_ended_at_once() {
    let scene = Scene::new("cannot");
    let run = scene.launch(0, &on_the_node(&["no-such-program"])).await.unwrap();
    let Run::Exited(exit) = run else { panic!("{run:?}") };
    assert_eq!((exit.code, exit.reason.as_str()), (128, "StartError"));
    assert!(exit.message.contains("executable file not found in $PATH"), "{}", exit.message);
}

/// The message goes through a record, in which a line break is written as a backslash and an n.
#[tokio::test]
async fn a_message_is_told_as_the_shim_wrote_it() {
    let scene = Scene::new("message");
    let run = scene.launch(0, &on_the_node(&[r"/no\new"])).await.unwrap();
    let Run::Exited(exit) = run else { panic!("{run:?}") };
    assert!(exit.message.ends_with(r"stat /no\new: no such file or directory"), "{}", exit.message);
}

/// The shell, with the libraries that it names, as an image of two layers.
fn shell_image(scene: &Scene) -> Vec<PathBuf> {
    let shell = fs::canonicalize("/bin/sh").unwrap();
    let linked = Command::new("ldd").arg(&shell).output().unwrap();
    let libraries = String::from_utf8(linked.stdout).unwrap();
    let libraries = libraries.split_ascii_whitespace().filter(|word| word.starts_with('/'));
    let layers = ["top", "bottom"].map(|name| scene.data.join(name));
    for (path, layer) in libraries.map(|path| (path, &layers[1])).chain([("/bin/sh", &layers[0])]) {
        let copy = layer.join(&path[1..]);
        // Not by this process: what another test starts meanwhile would keep the copy open for writing, and it could not run.
        assert!(Command::new("install").arg("-D").args([Path::new(path), &copy]).status().unwrap().success());
    }
    layers.to_vec()
}

#[tokio::test]
async fn an_image_is_all_that_its_container_sees() {
    let scene = Scene::new("rooted");
    let layers = shell_image(&scene);
    let script = "pwd; echo /*; echo /proc/[0-9]*; echo x > /mine; read line < /mine; echo $line $$; exit 4";
    let user = User { home: "/".into(), ..User::default() };
    let launch =
        Launch { cwd: "/work".into(), layers: layers.clone(), user, ..on_the_node(&["/bin/sh", "-c", script]) };
    scene.launch(0, &launch).await.unwrap();
    assert_eq!(ended(&scene.agent(), 0).await.code, 4);
    let lines = scene.lines(0);
    assert_eq!(lines[0], "/work", "a missing working directory is made");
    assert!(lines[1].starts_with("/bin /dev /lib") && !lines[1].contains("/home"), "{}", lines[1]);
    assert_eq!(lines[2..], ["/proc/1", "x 1"], "it is alone");
    assert!(!layers.iter().any(|layer| layer.join("mine").exists()), "the image stays as it is");
    let mut left: Vec<String> = fs::read_dir(scene.file(0, ""))
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    left.sort();
    assert_eq!(left, ["exit", "lock", "output.0", "start"]);
}

#[tokio::test]
async fn too_much_memory_ends_a_container_and_says_so() {
    let scene = Scene::new("memory");
    let mut launch = on_the_node(&["perl", "-e", "my $x = 'x' x 200_000_000; sleep 100"]);
    launch.limits.memory_bytes = Some(32 << 20);
    scene.launch(0, &launch).await.unwrap();
    let exit = ended(&scene.agent(), 0).await;
    assert_eq!((exit.code, exit.reason.as_str()), (137, "OOMKilled"));
}

#[tokio::test]
async fn an_exit_frees_the_devices_and_a_release_waits_for_the_files() {
    let scene = Scene::new("clearing");
    let launch = Launch {
        termination_message_path: "/dev/words".into(),
        ..on_the_node(&["/bin/sh", "-c", "head -c 9000 /dev/zero > /dev/words"])
    };
    scene.launch(0, &launch).await.unwrap();
    // So many that their removal outlasts the exit.
    (0..2000).for_each(|number| fs::write(scene.file(0, &format!("left-{number}")), "").unwrap());
    fs::write(scene.file(0, "devices"), "example.com/gpu=0").unwrap();
    let agent = scene.agent();
    assert_eq!(agent.exit(&id(0)).await.code, 0);
    assert!(!scene.file(0, "devices").exists());
    assert_eq!(fs::metadata(scene.file(0, "termination-log")).unwrap().len(), 4096);
    agent.release(&uid()).await.unwrap();
    assert!(!scene.file(0, "run").is_symlink() && !scene.file(0, "left-0").exists());
}

#[tokio::test]
async fn a_removed_pod_leaves_nothing() {
    let scene = Scene::new("removed");
    scene.start(0, "exit 0").await;
    let agent = scene.agent();
    ended(&agent, 0).await;
    assert_eq!(agent.recorded().await.unwrap(), [uid()]);
    agent.remove(&uid()).await.unwrap();
    assert!(agent.recorded().await.unwrap().is_empty());
    assert!(agent.remove("../etc").await.is_err(), "a uid is no path");
}

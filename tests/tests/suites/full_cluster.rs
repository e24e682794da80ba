//! A flood of named Jobs ends in a refusal, and the command that it names recovers the cluster.
//!
//! CI uses large Jobs and `--memory-limit`. `make test SIZE=long` sets `RAFTSMAN_FULL_MIB`, which runs the server in a memory cgroup
//! of that size, with Jobs that `RAFTSMAN_FULL_PADDING` can enlarge by a number of bytes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use serde_json::json;
use tests::cluster::{Client, Daemon};
use tests::exposition::Exposition;
use tests::patience::{eventually, seconds};
use tests::process::{Ran, assert_has, binary, raftsman};
use tests::simulated::job;
use tests::turn::HEAVY;

/// A memory cgroup without swap, which is removed when it is dropped. It needs root.
struct Cgroup(PathBuf);

impl Cgroup {
    fn create(bytes: usize) -> Cgroup {
        let own = fs::read_to_string("/proc/self/cgroup").unwrap();
        let (parent, limit, swap) = match own.lines().find_map(|line| line.split_once(":memory:")) {
            Some((_, path)) => (format!("/sys/fs/cgroup/memory{path}"), "memory.limit_in_bytes", "memory.swappiness"),
            // In v2, a cgroup that has processes cannot limit its children.
            None => ("/sys/fs/cgroup".to_owned(), "memory.max", "memory.swap.max"),
        };
        let cgroup = Cgroup(Path::new(&parent).join(format!("raftsman-test-full-{}", std::process::id())));
        fs::create_dir(&cgroup.0).unwrap();
        fs::write(cgroup.0.join(limit), bytes.to_string()).unwrap();
        fs::write(cgroup.0.join(swap), "0").ok();
        cgroup
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        fs::remove_dir(&self.0).ok();
    }
}

fn start(directory: &Path, cgroup: Option<&Cgroup>) -> Daemon {
    let mut command = Command::new("sh");
    match cgroup {
        Some(cgroup) => command.args(["-c", r#"echo $$ >"$0/cgroup.procs" && exec "$@""#]).arg(&cgroup.0),
        None => command.args(["-c", r#"exec "$@" --memory-limit 320Mi"#, "sh"]),
    };
    command.arg(binary("raftsman")).args(["dev", "--runtime", "simulated", "--nodes", "4"]);
    command.args(["--listen-api", "127.0.0.1:0", "--listen-client", "127.0.0.1:0"]);
    command.arg("--data-dir").arg(directory.join("data"));
    let mut daemon = Daemon::launch(directory, "dev", command);
    daemon.wait_ready();
    daemon
}

fn metric(client: &Client, name: &str, label: &str) -> usize {
    Exposition::parse(&client.get_raw("/metrics").unwrap()).value(name, label).unwrap() as usize
}

/// Creates Jobs until one is refused, and returns the error.
fn flood(client: &Client, next: &AtomicUsize, padding: usize) -> String {
    let create = || loop {
        let number = next.fetch_add(1, Ordering::Relaxed);
        assert!(number * (padding + 2000) < 1 << 30, "no Job is refused");
        let mut job = job(&format!("flood-{number}"), "exit=0", json!({}));
        job["spec"]["template"]["spec"]["containers"][0]["args"] = json!(["x".repeat(padding)]);
        if let Err(error) = client.try_create(&job) {
            return error.to_string();
        }
    };
    std::thread::scope(|scope| [(); 4].map(|()| scope.spawn(create)).map(|thread| thread.join().unwrap()))[0].clone()
}

fn wait_for_accepted_jobs(client: &Client) {
    eventually(seconds(600), || {
        // Each attempt reads all Jobs.
        std::thread::sleep(seconds(1));
        let listed = client.raftsman(&["job", "prune", "--dry-run"]).ok();
        let summary = listed.lines().last().unwrap();
        if summary.contains("; 1 unfinished and 0 finished") { Ok(()) } else { Err(summary.to_owned()) }
    });
}

#[test]
fn a_flood_of_named_jobs_is_refused_and_the_advised_command_recovers_the_cluster() {
    let (_turn, begun) = (HEAVY.take(), Instant::now());
    let setting = |name| std::env::var(name).ok().map(|value| value.parse::<usize>().unwrap());
    let limit = setting("RAFTSMAN_FULL_MIB").map(|mebibytes| mebibytes << 20);
    let padding = setting("RAFTSMAN_FULL_PADDING").unwrap_or(if limit.is_some() { 0 } else { 50_000 });
    let (directory, cgroup) = (tempfile::tempdir().unwrap(), limit.map(Cgroup::create));
    let mut server = start(directory.path(), cgroup.as_ref());
    let client = Client::at(&directory.path().join("data"), "default").new_namespace("flood");
    let memory = |name: &str| metric(&client, &format!("raftsman_capacity_{name}"), "memory");
    let count = |resource: &str| metric(&client, "apiserver_resource_objects", &format!("\"{resource}\""));
    let report = |step: &str, server: &Daemon| {
        let status = fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
        let resident = status.lines().filter(|line| line.starts_with("RssAnon") || line.starts_with("VmHWM"));
        let resident = resident.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ");
        let (jobs, used) = (count("jobs"), memory("used_bytes") >> 20);
        println!("{:.0?}: {step}: {jobs} Jobs, {used} MiB used, {resident}", begun.elapsed());
    };
    let status = || raftsman(&["status", "--kubeconfig", &client.kubeconfig()]);
    client.create(&job("running", "run=10h", json!({})));
    client.wait_for("job", "running", seconds(60), |job| job["status"]["ready"] == 1);
    assert_eq!([memory("limit_bytes"), memory("level")], [limit.unwrap_or(320 << 20), 0]);

    // A Job shrinks when it finishes, which can make room for more.
    let next = AtomicUsize::new(0);
    let (refusal, full) = loop {
        let refusal = flood(&client, &next, padding);
        assert_has(&refusal, &["a server's memory is nearly full", "largest namespaces: flood ("]);
        report("refused", &server);
        wait_for_accepted_jobs(&client);
        let status = status();
        if status.code == Some(1) {
            break (refusal, status.stdout);
        }
    };
    assert_has(&full, &["on dev, and new Jobs are refused", "`raftsman job prune -n flood"]);
    report("finished", &server);
    if cgroup.is_some() {
        server.kill();
        server = start(directory.path(), cgroup.as_ref());
        client.start_delete("job", "flood-0");
        client.wait_for_pods("flood-0", seconds(120), <[_]>::is_empty);
        report("restarted and leading", &server);
        assert_has(&flood(&client, &next, padding), &["a server's memory is nearly full"]);
        wait_for_accepted_jobs(&client);
        report("refused again", &server);
    }

    let advised = refusal.split('`').nth(1).unwrap().split(' ').skip(1);
    Ran::run(Command::new(binary("raftsman")).args(advised).env("KUBECONFIG", client.kubeconfig())).ok();
    report("pruned", &server);
    eventually(seconds(120), || if count("pods") == 1 { Ok(()) } else { Err("Pods remain".to_owned()) });
    eventually(seconds(60), || Ok(client.try_create(&job("afterwards", "exit=0", json!({})))?));
    client.wait_for_job("afterwards", "Complete", seconds(60));
    report("recovered", &server);
    status().ok();
    assert_eq!((count("jobs"), &client.get("job", "running")["status"]["active"]), (2, &json!(1)));
}

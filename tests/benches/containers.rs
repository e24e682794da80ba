//! Our containers against Docker's, in one run on one machine: how many of `true` run in a second, and what one costs that runs.
//!
//! ```text
//! cargo bench -p tests --bench containers   part of `make bench`, which builds what it needs
//!   PODS=500      how many Pods run `true`, 50 at a time
//!   DOCKER=100    how many containers `docker run` makes for each number of them at a time
//!   RUNNING=100   how many Pods sleep while memory is measured
//!   NETWORK_ONLY=1  only compare the Pod network with the host's
//! ```

use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Instant;

use serde_json::json;
use tests::cluster::{Client, Daemon};
use tests::dice::rounds;
use tests::docker::Docker;
use tests::image::{self, Layer};
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary};
use tests::team::{self, Team};

const IMAGE: &str = "docker.io/library/bench:1";

fn main() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let at = |name: &str| folder.path().join(name).display().to_string();
    image::write(&folder.path().join("layout"), &[Layer::busybox().tar()], &json!({"Cmd": ["true"]}));
    image::copy(&format!("oci:{}:latest", at("layout")), &format!("docker-archive:{}:{IMAGE}", at("archive")), &[]);

    compare_networks(&at("archive"));
    if std::env::var_os("NETWORK_ONLY").is_some() {
        return;
    }

    let docker = Docker::get();
    docker.run(&["load", "--input", &at("archive")]).ok();
    let docker_best = [1, 4, 8].map(|at_once| docker_runs(&docker, at_once)).into_iter().fold(0.0, f64::max);
    drop(docker);

    let members = Members::start_with(Setup { count: 1, nodes: vec!["n1".to_owned()], ..Setup::of(Program::Server) });
    let data = members.folder().join("agent-n1").display().to_string();
    let mut command = Command::new(binary("raftsman"));
    command.env("RAFTSMAN_IMAGE_ROOT", "unused=/");
    let agent = members.start_agent("n1", command);
    // An agent that starts removes unused images where the disk is rather full.
    let import = ["image", "import", &at("archive"), "--data-dir", &data];
    Ran::run(Command::new(binary("raftsman")).args(import)).ok();
    let client = members.admin(0, "default");
    let ours = pods(&client);
    println!("{:.1} times as many as Docker", ours / docker_best);
    memory(&client, &agent, &data);
}

/// The same node inside a network namespace, first with the host's network and then with the Pod network.
fn compare_networks(archive: &str) {
    let [host, own] = ["--pod-network=false", "--pod-network"].map(|flag| {
        let env = vec![("RAFTSMAN_IMAGE_ROOT".to_owned(), "unused=/".to_owned())];
        let mut team = Team::start_with(team::Setup { network: true, env, ..team::Setup::default() });
        team.join_agent("n1", &[flag]);
        let mut import = Command::new(binary("raftsman"));
        Ran::run(import.args(["image", "import", archive, "--data-dir"]).arg(team.data_dir("n1"))).ok();
        let client = team.admin();
        // The first Pod waits for the node's network.
        create_job(&client, "first", 1, 1, &["true"]);
        client.wait_for_job("first", "Complete", seconds(60));
        print!("{flag}: ");
        pods(&client)
    });
    println!("the Pod network reaches {:.0} % of the host-network rate", 100.0 * own / host);
}

/// Containers a second.
fn docker_runs(docker: &Docker, at_once: usize) -> f64 {
    let count = rounds("DOCKER", 100) / at_once;
    let begun = Instant::now();
    thread::scope(|scope| {
        for _ in 0..at_once {
            scope
                .spawn(|| (0..count).for_each(|_| drop(docker.run(&["run", "--rm", "--network", "host", IMAGE]).ok())));
        }
    });
    let rate = (count * at_once) as f64 / begun.elapsed().as_secs_f64();
    println!("docker run, {at_once} at a time: {rate:.1} containers a second");
    rate
}

fn create_job(client: &Client, name: &str, count: usize, at_once: usize, command: &[&str]) {
    let container = json!({"name": "main", "image": IMAGE, "command": command});
    let pod = json!({"restartPolicy": "Never", "terminationGracePeriodSeconds": 0, "containers": [container]});
    let spec = json!({"completions": count, "parallelism": at_once, "template": {"spec": pod}});
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec});
    client.kubectl_with(&["create", "-f", "-"], &job.to_string()).ok();
}

/// Pods a second, from the Job's creation to its end.
fn pods(client: &Client) -> f64 {
    let count = rounds("PODS", 500);
    let begun = Instant::now();
    create_job(client, "many", count, 50, &["true"]);
    client.kubectl(&["wait", "--for=condition=complete", "job/many", "--timeout=600s"]).ok();
    let rate = count as f64 / begun.elapsed().as_secs_f64();
    println!("{count} Pods: {rate:.1} a second");
    rate
}

/// What a running Pod takes of the memory: its shim, and its part of the agent.
fn memory(client: &Client, agent: &Daemon, data: &str) {
    let count = rounds("RUNNING", 100);
    let before = proportional_kib(&agent.pid().to_string());
    create_job(client, "idle", count, count, &["sleep", "3600"]);
    eventually(seconds(120), || {
        let running = client.kubectl(&["get", "pods", "-o", "name", "--field-selector", "status.phase=Running"]).ok();
        if running.lines().count() == count { Ok(()) } else { Err(format!("{} run", running.lines().count())) }
    });
    thread::sleep(seconds(5));
    let grown = proportional_kib(&agent.pid().to_string()).saturating_sub(before);
    let helpers: Vec<u64> = helpers(data).iter().map(|pid| proportional_kib(pid)).collect();
    let (helpers_kib, processes) = (helpers.iter().sum::<u64>(), helpers.len());
    println!(
        "a running Pod: {} KiB in {processes} processes for {count} Pods, and {} KiB of the agent",
        helpers_kib / count as u64,
        grown / count as u64
    );
    client.kubectl(&["delete", "job", "idle", "--cascade=foreground", "--timeout=120s"]).ok();
    eventually(seconds(120), || match self::helpers(data).len() {
        0 => Ok(()),
        left => Err(format!("{left} processes are left")),
    });
}

/// The shims of the agent with this data directory.
fn helpers(data: &str) -> Vec<String> {
    let all = std::fs::read_dir("/proc").expect("Linux has it").flatten();
    let pids = all.filter_map(|entry| entry.file_name().into_string().ok());
    let is_helper = |pid: &String| {
        let line = std::fs::read_to_string(Path::new("/proc").join(pid).join("cmdline")).unwrap_or_default();
        line.contains("raftsman-shim\0") && line.contains(data)
    };
    pids.filter(is_helper).collect()
}

/// A process's memory, with its part of what it shares with others.
fn proportional_kib(pid: &str) -> u64 {
    let rollup = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).unwrap_or_default();
    let pss =
        rollup.lines().find_map(|line| line.strip_prefix("Pss:")?.trim().strip_suffix(" kB")?.trim().parse().ok());
    pss.unwrap_or(0)
}

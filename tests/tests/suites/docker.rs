//! The cluster of deploy/docker-compose.yml, whose containers are killed, stopped and started while Jobs run.
//! The script of `make demo-cluster` starts it, and the failover tutorial removes it.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tempfile::TempDir;
use tests::docker::{Docker, NetworkGuard};
use tests::exposition::scrape;
use tests::patience::{eventually, until_ok};
use tests::peers::peer;
use tests::prerequisites::require_program;
use tests::process::{Ran, assert_has, binary, free_port, top, write_program};

use crate::manual::failover_demo::KeptDemo;

const SERVERS: [&str; 3] = ["server-a", "server-b", "server-c"];
const AGENTS: [&str; 3] = ["agent-1", "agent-2", "agent-3"];
const PODS: u64 = 80;
/// Generous: two cores run six daemons, and other tests.
const SOON: Duration = Duration::from_secs(120);
const JOB_WITHIN: Duration = Duration::from_secs(400);

/// Which Pods' programs began and ended, by Pod.
#[derive(Debug, Default)]
struct Runs {
    began: BTreeMap<String, u32>,
    ended: BTreeMap<String, u32>,
}

/// The running cluster.
struct Composed {
    _network: NetworkGuard,
    docker: Docker,
    folder: TempDir,
    project: String,
    /// Where each server's API is published.
    ports: [u16; 3],
    begun: Instant,
    /// Repeated after the containers' logs if the test fails.
    steps: RefCell<Vec<String>>,
}

impl Composed {
    /// Packs the image of the binaries under test.
    fn prepare() -> Composed {
        let docker = Docker::get();
        require_program("debootstrap");
        // Compose and the base image may need a download, which the engine's network does not allow.
        Ran::run(docker.compose().arg("version")).ok();
        let begun = Instant::now();
        let project = format!("raftsman-test-{}", std::process::id());
        let mut images = Command::new(top().join("scripts/images.sh"));
        images.arg("--no-pull").arg(binary("raftsman")).arg(&project);
        docker.point(&mut images);
        Ran::run(&mut images).ok();
        let official = docker.run(&["images", "--quiet", "debian"]).ok();
        assert_eq!(official, "", "a bootstrapped image has the name of an official one");
        let composed = Composed {
            _network: docker.enter_network(),
            docker,
            folder: tempfile::tempdir().unwrap(),
            project,
            ports: [free_port(), free_port(), free_port()],
            begun,
            steps: RefCell::default(),
        };
        composed.say("the image is made");
        composed
    }

    /// Runs the demo, which leaves the cluster up.
    fn run_demo(&self) -> KeptDemo {
        let demo = KeptDemo::run(|command| {
            self.select_project(command.env("RAFTSMAN_DEMO_NAME", &self.project));
        });
        assert_has(&demo.printed, &["with deploy/docker-compose.yml"]);
        self.say("the demo has run");
        demo.assert_usable();
        self.say("its printed commands work");
        eventually(SOON, || self.host("credentials"));
        demo
    }

    fn say(&self, what: &str) {
        let step = format!("{:6.1} s  {what}", self.begun.elapsed().as_secs_f64());
        eprintln!("{step}");
        self.steps.borrow_mut().push(step);
    }

    fn compose(&self, args: &[&str]) -> Ran {
        self.in_project(self.docker.compose().arg("--file").arg(top().join("deploy/docker-compose.yml")).args(args))
    }

    fn in_project(&self, command: &mut Command) -> Ran {
        self.select_project(command);
        Ran::run(command)
    }

    fn select_project(&self, command: &mut Command) {
        self.docker.point(command);
        command.env("COMPOSE_PROJECT_NAME", &self.project);
        command.env("RAFTSMAN_IMAGE", &self.project);
        // Debug builds on a loaded machine need longer than the default for a round trip.
        command.env("RAFTSMAN_HEARTBEAT_INTERVAL", "500ms");
        for (name, port) in ["RAFTSMAN_PORT_A", "RAFTSMAN_PORT_B", "RAFTSMAN_PORT_C"].iter().zip(self.ports) {
            command.env(name, port.to_string());
        }
    }

    /// The output of `deploy/compose-host.sh`.
    fn host(&self, verb: &str) -> Result<String, String> {
        let mut command = Command::new(top().join("deploy/compose-host.sh"));
        let ran = self.in_project(command.arg(verb).arg(self.folder.path()));
        if ran.code == Some(0) { Ok(ran.stdout.trim().to_owned()) } else { Err(format!("{ran}")) }
    }

    /// The id of a service's container, running or not.
    fn container(&self, service: &str) -> String {
        let project = format!("label=com.docker.compose.project={}", self.project);
        let service = format!("label=com.docker.compose.service={service}");
        let ids = self.docker.run(&["ps", "--all", "--quiet", "--filter", &project, "--filter", &service]).ok();
        ids.trim().to_owned()
    }

    fn docker(&self, verb: &str, service: &str) {
        let container = self.container(service);
        self.docker.run(&[verb, &container]).ok();
        self.say(&format!("docker {verb} {service}"));
    }

    /// What a server tells on its metrics port, as the scrape file reaches it.
    fn metric(&self, service: &str, name: &str) -> Result<f64, String> {
        let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
        let address = self.docker.run(&["inspect", "--format", format, &self.container(service)]).ok();
        let seen = scrape(&format!("{}:9090", address.trim()))?;
        seen.value(name, "").ok_or_else(|| format!("{service} does not tell {name}"))
    }

    /// The server whose member leads the raft group.
    fn leader(&self) -> &'static str {
        let leads = |server: &&str| self.metric(server, "etcd_server_is_leader") == Ok(1.0);
        eventually(SOON, || SERVERS.into_iter().find(leads).ok_or_else(|| "no member leads".to_owned()))
    }

    /// Waits until a server's member follows or leads, and has applied what there is.
    fn serves(&self, server: &str) {
        eventually(SOON, || match self.metric(server, "etcd_server_has_leader")? {
            1.0 => self.metric(server, "apiserver_watch_cache_resource_version"),
            _ => Err(format!("{server} has no leader")),
        });
        let port = self.ports[SERVERS.iter().position(|name| *name == server).unwrap()];
        eventually(SOON, || self.kubectl_at(port, &["get", "--raw", "/readyz"]));
        self.say(&format!("{server} serves"));
    }

    fn kubectl_at(&self, port: u16, args: &[&str]) -> Result<String, String> {
        let mut command = Command::new(peer("kubectl"));
        command.arg(format!("--server=https://127.0.0.1:{port}")).arg("--request-timeout=20s").args(args);
        command.env("KUBECONFIG", self.folder.path().join("admin.kubeconfig")).env("HOME", self.folder.path());
        let ran = Ran::run(&mut command);
        if ran.code == Some(0) { Ok(ran.stdout) } else { Err(format!("{ran}")) }
    }

    /// kubectl, at the first server that answers.
    fn kubectl(&self, args: &[&str]) -> String {
        eventually(SOON, || {
            let at = |server: usize| self.kubectl_at(self.ports[server], args);
            at(0).or_else(|_| at(1)).or_else(|_| at(2))
        })
    }

    fn get(&self, args: &[&str]) -> Value {
        serde_json::from_str(&self.kubectl(&[&["get", "-o", "json"], args].concat())).unwrap()
    }

    /// Submits a Job of `PODS` Pods by grpcurl from outside, through the port of a server.
    fn submit(&self, name: &str, parallelism: u64, pause: &str, port: u16) {
        let script = format!("echo began $POD >> /agent/runs; sleep {pause}; echo ended $POD >> /agent/runs");
        let request = json!({"job": {
            "metadata": {"namespace": "default", "name": name},
            "spec": {"completions": PODS, "parallelism": parallelism, "backoffLimit": 100, "template": {"spec": {
                "restartPolicy": "Never",
                "containers": [{
                    "name": "main",
                    "image": "busybox",
                    "command": ["/bin/sh", "-c", script],
                    "env": [{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
                    "volumeMounts": [{"name": "agent", "mountPath": "/agent"}],
                }],
                "volumes": [{"name": "agent", "volumeSource": {"hostPath": {"path": "/var/lib/raftsman"}}}],
            }}},
        }});
        let mut command = Command::new(peer("grpcurl"));
        command.arg("-cacert").arg(self.folder.path().join("ca.crt"));
        command
            .arg("-H")
            .arg(format!("authorization: Bearer {}", self.kubectl(&["create", "token", "default"]).trim()));
        command.args(["-d", "@", &format!("127.0.0.1:{port}"), "raftsman.v1.JobService/Create"]);
        Ran::with_input(&mut command, request.to_string().as_bytes()).ok();
        self.say(&format!("{name} is submitted"));
    }

    /// Waits until this many Pods of a Job are counted.
    fn progress(&self, name: &str, succeeded: u64) {
        eventually(JOB_WITHIN, || {
            let job = self.get(&["job", name]);
            let counted = job["status"]["succeeded"].as_u64().unwrap_or_default();
            if counted >= succeeded { Ok(()) } else { Err(format!("{name}: {}", job["status"])) }
        });
    }

    fn is_complete(&self, job: &Value) -> bool {
        let conditions = job["status"]["conditions"].as_array().cloned().unwrap_or_default();
        conditions.iter().any(|condition| condition["type"] == "Complete" && condition["status"] == "True")
    }

    /// Waits for the end of a Job and looks at every Pod of it: all succeeded, each program begun once, none counted twice.
    fn complete(&self, name: &str) -> Value {
        let job = eventually(JOB_WITHIN, || {
            let job = self.get(&["job", name]);
            if self.is_complete(&job) { Ok(job) } else { Err(format!("{name}: {}", job["status"])) }
        });
        self.say(&format!("{name} is complete: {}", job["status"]["succeeded"]));
        assert_eq!(job["status"]["succeeded"], PODS, "{}", job["status"]);
        let pods = self.get(&["pods", "--selector", &format!("batch.kubernetes.io/job-name={name}")]);
        let pods = pods["items"].as_array().unwrap();
        let in_phase = |phase: &str| pods.iter().filter(|pod| pod["status"]["phase"] == phase).count() as u64;
        assert_eq!(in_phase("Succeeded"), PODS, "as many Pods as were counted");
        let failed = job["status"]["failed"].as_u64().unwrap_or_default();
        assert_eq!(in_phase("Failed"), failed, "{}", job["status"]);
        for pod in pods.iter().filter(|pod| pod["status"]["phase"] == "Failed") {
            self.say(&format!("{} has failed: {}", pod["metadata"]["name"], pod["status"]));
        }
        let runs = self.runs(name);
        let twice: Vec<_> = runs.began.iter().filter(|(_, times)| **times != 1).collect();
        assert!(twice.is_empty(), "Pods that ran more than once: {twice:?}");
        for pod in pods.iter().filter(|pod| pod["status"]["phase"] == "Succeeded") {
            let pod = pod["metadata"]["name"].as_str().unwrap();
            assert_eq!(runs.ended.get(pod), Some(&1), "{pod} has succeeded without coming to its end");
        }
        job
    }

    /// What the Pods of a Job have written, on all nodes.
    fn runs(&self, job: &str) -> Runs {
        let mut runs = Runs::default();
        for agent in AGENTS {
            let text = self.compose(&["exec", "-T", agent, "cat", "/var/lib/raftsman/runs"]).ok();
            for line in text.lines() {
                let (what, pod) = line.split_once(' ').unwrap_or_else(|| panic!("{agent} has a torn line {line:?}"));
                if pod.rsplit_once('-').is_some_and(|(prefix, _)| prefix == job) {
                    let list = if what == "began" { &mut runs.began } else { &mut runs.ended };
                    *list.entry(pod.to_owned()).or_default() += 1;
                }
            }
        }
        runs
    }

    /// Exactly one Pod for each completion: nothing failed, nothing ran that was not counted.
    fn complete_without_loss(&self, name: &str) {
        let job = self.complete(name);
        assert_eq!(job["status"]["failed"].as_u64().unwrap_or_default(), 0, "{}", job["status"]);
        assert_eq!(self.runs(name).began.len() as u64, PODS, "no Pod was replaced");
    }
}

impl Drop for Composed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let logs = self.compose(&["logs", "--no-color", "--tail", "25"]);
            eprintln!("{}", logs.stdout);
            let load = ["/proc/loadavg", "/proc/pressure/cpu", "/proc/pressure/io"].map(std::fs::read_to_string);
            eprintln!("{}\nload of this machine: {load:?}", self.steps.borrow().join("\n"));
        }
        self.compose(&["down", "--volumes", "--timeout", "10"]);
        self.docker.run(&["image", "rm", &self.project]);
        self.say("everything is down");
    }
}

fn three_nodes_are_ready(cluster: &Composed) {
    eventually(SOON, || {
        let table = cluster.kubectl(&["get", "nodes", "--no-headers"]);
        let ready = table.lines().filter(|line| line.split_whitespace().nth(1) == Some("Ready"));
        let names: Vec<&str> = ready.filter_map(|line| line.split_whitespace().next()).collect();
        if names == AGENTS { Ok(()) } else { Err(table) }
    });
    cluster.say("three nodes are Ready");
}

fn the_leader_is_killed(cluster: &Composed) {
    cluster.submit("killed", 16, "1", cluster.ports[1]);
    cluster.progress("killed", 8);
    let leader = cluster.leader();
    cluster.docker("kill", leader);
    cluster.complete_without_loss("killed");
    cluster.docker("start", leader);
    cluster.serves(leader);
}

fn clients_on_the_host_fail_over(cluster: &Composed) {
    let run = |program: PathBuf, line: &str| {
        let mut command = Command::new(program);
        command.args(line.split(' ')).current_dir(cluster.folder.path()).env("XDG_CACHE_HOME", cluster.folder.path());
        until_ok(|| Ran::run(&mut command))
    };
    run(binary("raftsman"), "user add alice -n default --role view --kubeconfig admin.kubeconfig");
    assert!(run(binary("raftsman"), "job list --kubeconfig alice.kubeconfig").contains("rolled0"));
    let address = eventually(SOON, || cluster.host("address"));
    let list = format!("-cacert ca.crt -cert admin.crt -key admin.key {address} raftsman.v1.JobService/List");
    assert!(run(peer("grpcurl"), &list).contains("rolled0"));
}

fn every_server_is_stopped_and_started(cluster: &Composed) {
    let mut jobs: Vec<String> = Vec::new();
    for server in SERVERS {
        // Each stop shall find a Job at work, however fast or slow this machine is.
        let at_work = jobs.last().is_some_and(|name| !cluster.is_complete(&cluster.get(&["job", name])));
        if !at_work {
            let name = format!("rolled{}", jobs.len());
            cluster.submit(&name, 6, "3", cluster.ports[2]);
            cluster.progress(&name, 5);
            jobs.push(name);
        }
        cluster.docker("stop", server);
        if server == SERVERS[0] {
            clients_on_the_host_fail_over(cluster);
        }
        cluster.docker("start", server);
        cluster.serves(server);
    }
    for job in jobs {
        cluster.complete_without_loss(&job);
    }
}

fn an_agent_is_stopped_and_started(cluster: &Composed) {
    cluster.submit("moved", 12, "1", cluster.ports[0]);
    cluster.progress("moved", 8);
    cluster.docker("stop", AGENTS[1]);
    cluster.docker("start", AGENTS[1]);
    // Pods whose processes went with the container have failed, and were replaced.
    let job = cluster.complete("moved");
    let failed = job["status"]["failed"].as_u64().unwrap_or_default();
    cluster.say(&format!("{failed} Pods were lost with the agent"));
    three_nodes_are_ready(cluster);
}

fn the_tutorial_runs(cluster: &Composed) {
    // It uses the same names and files as the demo.
    cluster.kubectl(&["delete", "cronjob/ticks", "job/tasks", "--cascade=foreground", "--ignore-not-found"]);
    for agent in AGENTS {
        cluster.compose(&["exec", "-T", agent, "rm", "-rf", "/var/tmp/starts"]).ok();
    }
    crate::manual::run_failover_tutorial(|shell| cluster.select_project(shell));
    cluster.say("the tutorial has run");
}

fn the_override_files_apply(cluster: &Composed) {
    let plain = cluster.compose(&["config"]).ok();
    assert_eq!(plain.matches("\n    cgroup: host").count(), AGENTS.len(), "cgroup v2 needs this:\n{plain}");
    let with = |name: &str| cluster.compose(&["--file", &format!("{}/deploy/{name}", top().display()), "config"]).ok();
    assert_eq!(with("docker-compose.cgroup2.yml").matches("\n    cgroup: host").count(), AGENTS.len());
    assert_eq!(with("docker-compose.memlock.yml").matches("memlock: -1").count(), AGENTS.len());
}

fn the_printed_command_removes_everything(cluster: &Composed, demo: &KeptDemo) {
    // The tutorial has removed the first containers.
    cluster.compose(&["up", "--detach", SERVERS[0]]).ok();
    demo.remove();
    assert_eq!(cluster.docker.run(&["ps", "--all", "--quiet"]).ok(), "");
    assert_eq!(cluster.docker.run(&["volume", "ls", "--quiet"]).ok(), "");
    assert_eq!(cluster.docker.run(&["images", "--quiet", &cluster.project]).ok(), "");
}

#[test]
fn containers_come_and_go_while_jobs_run() {
    let cluster = Composed::prepare();
    the_override_files_apply(&cluster);
    let demo = cluster.run_demo();
    three_nodes_are_ready(&cluster);
    for server in SERVERS {
        cluster.serves(server);
    }
    // The joined servers must vote before one may be lost.
    eventually(SOON, || match SERVERS.map(|server| cluster.metric(server, "etcd_server_is_learner")) {
        [Ok(0.0), Ok(0.0), Ok(0.0)] => Ok(()),
        learners => Err(format!("learners: {learners:?}")),
    });
    cluster.compose(&["exec", "-T", SERVERS[0], "raftsman", "status"]).ok();
    // Unlike a plain manifest, this starts an init process, for which the agent needs CAP_SYS_PTRACE.
    let run = ["exec", "-T", SERVERS[0], "raftsman", "job", "run", "--rm", "--image=busybox", "--", "echo", "ran"];
    assert_eq!(cluster.compose(&run).ok(), "ran\n");
    let binding = ["create", "rolebinding", "submit", "--clusterrole=edit", "--serviceaccount=default:default"];
    cluster.kubectl_at(cluster.ports[0], &binding).unwrap();
    the_leader_is_killed(&cluster);
    every_server_is_stopped_and_started(&cluster);
    an_agent_is_stopped_and_started(&cluster);
    let status = cluster.compose(&["exec", "-T", SERVERS[0], "raftsman", "status"]).stdout;
    assert!(status.contains("used by 3 of 3 nodes") && !status.contains("does not work"), "{status}");
    the_tutorial_runs(&cluster);
    the_printed_command_removes_everything(&cluster, &demo);
}

#[test]
fn the_base_image_has_the_symbol_versions_that_the_executable_needs() {
    let directory = tempfile::tempdir().unwrap();
    let link = r#"echo "$1 { global: f; };" >versions
        echo 'void f(void) {}' | cc -xc - -shared -fPIC -nostdlib -Wl,--version-script=versions -o libf.so
        echo 'void f(void); void g(void) { f(); }' | cc -xc - -shared -fPIC -nostdlib -L. -lf -o program"#;
    for (version, release) in [
        ("GLIBC_2.4", "bookworm"),
        ("GLIBC_2.36", "bookworm"),
        ("GLIBC_ABI_DT_RELR", "bookworm"),
        // Built on Debian 13 or Ubuntu 24.04.
        ("GLIBC_2.39", "trixie"),
        // Built on Fedora, where libstdc++ may be linked dynamically.
        ("CXXABI_1.3.15", "trixie"),
        ("GLIBCXX_3.4.34", "sid"),
        ("GLIBC_2.42", "sid"),
        ("GLIBC_ABI_GNU2_TLS", "sid"),
    ] {
        Ran::run(Command::new("sh").args(["-ec", link, "sh", version]).current_dir(directory.path())).ok();
        let mut choose = Command::new(top().join("scripts/debian_release.sh"));
        assert_eq!(Ran::run(choose.arg(directory.path().join("program"))).ok().trim(), release, "{version}");
    }
}

#[test]
fn the_first_compose_that_is_new_enough_runs() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir(directory.path().join("compose")).unwrap();
    let install = |name: &str, version: &str| {
        let script = format!("#!/bin/sh\ncase \"$*\" in *version*) echo {version} ;; *) echo {name} \"$@\" ;; esac\n");
        write_program(directory.path().join(name), script);
    };
    let run = || {
        let mut command = Command::new(top().join("scripts/compose.sh"));
        command.env("PATH", format!("{}:/usr/bin:/bin", directory.path().display()));
        Ran::run(command.env("RAFTSMAN_CACHE", directory.path()).arg("up")).ok()
    };
    install("docker", "2.9.0");
    install("docker-compose", "1.29.2");
    install("compose/docker-compose", "2.26.1-4");
    assert_eq!(run(), "compose/docker-compose up\n");
    install("docker-compose", "v2.15.0");
    assert_eq!(run(), "docker-compose up\n");
    install("docker", "5.0.1");
    assert_eq!(run(), "docker compose up\n");
}

/// What `make images` would build for those who have docker alone is not built here (it compiles everything); but that it
/// names what there is can be seen.
#[test]
fn the_dockerfile_names_what_there_is() {
    let text = std::fs::read_to_string(top().join("deploy/Dockerfile")).unwrap();
    let copied = text.lines().filter_map(|line| line.strip_prefix("COPY ")).filter(|line| !line.contains("--from"));
    for source in copied.flat_map(|line| line.split(' ').rev().skip(1)) {
        assert!(source == "raftsman" || top().join(source).exists(), "{source} is not in the tree");
    }
    let version: PathBuf = top().join("Cargo.toml");
    let manifest: toml::Table = std::fs::read_to_string(version).unwrap().parse().unwrap();
    let rust = manifest["workspace"]["package"]["rust-version"].as_str().unwrap();
    assert!(text.contains(&format!("FROM rust:{rust}-bookworm AS build")), "the workspace needs Rust {rust}");
}

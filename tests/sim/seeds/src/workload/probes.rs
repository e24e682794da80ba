//! Work that only a fault can delay, for the checker `progress`. It requests no resources, and no other user touches it.
//!
//! A round runs these commands, with a short and a long Job for each node:
//!
//! ```text
//! job submit --+-- job watch, until the short Jobs have finished
//!              +-- job logs --follow, likewise
//!              +-- a pause, then job cancel of the long Jobs
//! ```

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread::{scope, sleep};
use std::time::Duration;

use serde_json::{Value, json};
use tests::process::binary;
use tests::sim;

use super::action::Action;
use super::generate::{manifest, template};
use crate::cluster::{Cluster, wait_until};
use crate::observe::Observer;
use crate::probe::{Attempt, CRON_PERIOD, NAMESPACE, NODE_LABEL, PROGRESS_WITHIN, Probe, Verb, job_key};
use crate::record::Event;

pub const SHORT_RUN: Duration = Duration::from_secs(6);
/// A long Job must not end by itself before its cancellation is overdue.
const LONG_RUN: Duration = SHORT_RUN.saturating_add(PROGRESS_WITHIN.saturating_mul(3));
const RETRY_AFTER: Duration = Duration::from_secs(1);
const LOG_LINE: &str = "output of a probe";

/// Creates the namespace and the CronJob.
pub fn setup() -> Action {
    let schedule = format!("@every {}s", CRON_PERIOD.as_secs());
    let spec = json!({"schedule": schedule, "jobTemplate": {"spec": {"template": template("run=50ms")}}});
    Action::Create(vec![
        manifest("Namespace", "", NAMESPACE, json!({})),
        manifest("CronJob", NAMESPACE, "tick", json!({"spec": spec})),
    ])
}

/// Its Pod tolerates a cordon, and is never fenced.
fn job(name: &str, node: &str, run: Duration) -> Value {
    let mut pod = template(&format!("run={}s", run.as_secs()));
    pod["metadata"]["annotations"]["raftsman.io/simulate-log"] = json!(format!("{LOG_LINE}\n"));
    pod["spec"]["nodeSelector"] = json!({NODE_LABEL: node});
    pod["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
    manifest("Job", NAMESPACE, name, json!({"spec": {"backoffLimit": 0, "template": pod}}))
}

pub struct Prober<'a> {
    cluster: &'a Cluster,
    observer: &'a Observer,
    kubeconfig: String,
    /// A command that still runs then is killed.
    deadline: Duration,
}

struct Round<'a> {
    prober: &'a Prober<'a>,
    directory: PathBuf,
}

impl<'a> Prober<'a> {
    /// Call it before the first fault.
    pub fn new(cluster: &'a Cluster, observer: &'a Observer) -> Prober<'a> {
        let kubeconfig = fs::read_to_string(cluster.server(0).admin.kubeconfig()).expect("--init writes it");
        Prober { cluster, observer, kubeconfig, deadline: sim::now() + cluster.settings.duration + 2 * PROGRESS_WITHIN }
    }

    /// Runs one round, with a kubeconfig that names the server `first` before the others.
    pub fn round(&self, name: &str, first: usize) {
        let round = Round { prober: self, directory: self.cluster.root.join(name) };
        fs::create_dir(&round.directory).expect("each round has its own name");
        round.write("kubeconfig", &self.kubeconfig_from(first));
        let [short, long] = [("finish", SHORT_RUN), ("cancel", LONG_RUN)].map(|(purpose, run)| {
            let jobs = self.cluster.endpoints.nodes().into_iter().map(|node| {
                let name = format!("{name}-{purpose}-{}", node.name);
                round.write(&name, &job(&name, &node.name, run).to_string());
                name
            });
            Vec::from_iter(jobs)
        });
        if round.perform(Verb::Submit, &[&short[..], &long[..]].concat()) {
            scope(|threads| {
                threads.spawn(|| round.perform(Verb::Watch, &short));
                threads.spawn(|| round.perform(Verb::Follow, &short));
                sleep(SHORT_RUN);
                round.perform(Verb::Cancel, &long);
            });
        }
    }

    fn kubeconfig_from(&self, first: usize) -> String {
        let mut servers = self.cluster.members();
        servers.sort_by_key(|index| *index != first);
        let urls = self.cluster.list(&servers, |host| host.url(6443));
        let replace = |line: &str| match line.split_once("server:") {
            Some((indent, _)) => format!("{indent}server: {urls}\n"),
            None => format!("{line}\n"),
        };
        self.kubeconfig.lines().map(replace).collect()
    }
}

impl Round<'_> {
    fn write(&self, file: &str, text: &str) {
        fs::write(self.directory.join(file), text).expect("the directory is writable");
    }

    /// Records a command, and returns whether it is done. A write that fails is repeated for the Jobs that it has missed.
    fn perform(&self, verb: Verb, jobs: &[String]) -> bool {
        let Prober { cluster, observer, deadline, .. } = *self.prober;
        let (started, mut left, mut failures) = (sim::now(), jobs.to_vec(), Vec::new());
        while !left.is_empty() && sim::now() < deadline {
            let started = sim::now();
            match self.run(verb, &left) {
                Exit::Success => left.clear(),
                Exit::Killed => break,
                Exit::Failure(error) => {
                    failures.push(Attempt { during: started..sim::now(), error });
                    if !verb.writes() {
                        break;
                    }
                    sleep(RETRY_AFTER);
                    left.retain(|job| observer.value(&job_key(job)).is_some() == (verb == Verb::Cancel));
                }
            }
        }
        let is_done = left.is_empty();
        cluster.journal.add(Event::Probe(Probe { verb, jobs: jobs.to_vec(), started, failures, is_done }));
        is_done
    }

    fn run(&self, verb: Verb, jobs: &[String]) -> Exit {
        let paths = ["stdout", "stderr"].map(|stream| self.directory.join(format!("{verb:?}.{stream}")));
        let [stdout, stderr] = paths.each_ref().map(|path| File::create(path).expect("the directory is writable"));
        let mut command = Command::new(binary("raftsman"));
        command.args(verb.command().split(' ')).args(["--namespace", NAMESPACE]);
        match verb {
            Verb::Submit => command.args(jobs.iter().map(|job| self.directory.join(job))),
            _ => command.args(jobs),
        };
        command.env("KUBECONFIG", self.directory.join("kubeconfig")).env("TOKIO_WORKER_THREADS", "1");
        // Without a home directory it cannot remember another server, so every command starts with the first.
        command.env_remove("HOME").stdin(Stdio::null()).stdout(stdout).stderr(stderr);
        let mut child = command.spawn().expect("the CLI can be started");
        let limit = self.prober.deadline.saturating_sub(sim::now());
        let has_exited = wait_until(limit, || child.try_wait().expect("a child can be waited for").is_some());
        if !has_exited {
            child.kill().expect("a child can be killed");
        }
        let status = child.wait().expect("a child can be waited for");
        let [stdout, stderr] = paths.map(|path| fs::read_to_string(path).expect("the output is text"));
        if !has_exited {
            Exit::Killed
        } else if !status.success() {
            Exit::Failure(format!("{status}: {:?}", stderr.trim()))
        } else if verb == Verb::Follow && stdout.matches(LOG_LINE).count() != jobs.len() {
            Exit::Failure(format!("expected one line for each Job, but got {stdout:?} and {stderr:?}"))
        } else {
            Exit::Success
        }
    }
}

enum Exit {
    Success,
    Failure(String),
    Killed,
}

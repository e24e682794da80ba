//! Container logs are complete, or say that they are not.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod archive;
mod archive_servers;
mod bucket;
mod content;
mod errors;
mod handover;
mod jobs;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;
use tests::cluster::{Client, Daemon, job_with};
use tests::patience::{eventually, seconds};
use tests::peers::peer;
use tests::process::{Ran, binary};

/// A namespace, and a directory that its Pods see as `/mnt`.
struct Site {
    client: Client,
    dir: TempDir,
}

impl Site {
    fn new(client: Client) -> Site {
        Site { client, dir: tempfile::tempdir().unwrap() }
    }

    /// In `script`, `gate NAME` waits for [`Site::open`], and `$try` counts how often the script has started.
    fn manifest(&self, name: &str, script: &str, spec: &str, restart: &str) -> Value {
        let script = format!(
            "gate() {{ until [ -e /mnt/$1 ] || [ ! -e /mnt/{name}.tries ]; do sleep 0.1; done; }}
            echo >> /mnt/{name}.tries; try=$(wc -l < /mnt/{name}.tries); {script}"
        );
        let mut job: Value = serde_json::from_str(&job_with(name, &script, spec, restart)).unwrap();
        let pod = &mut job["spec"]["template"]["spec"];
        pod["volumes"] = json!([{"name": "site", "hostPath": {"path": self.dir.path()}}]);
        pod["containers"][0]["volumeMounts"] = json!([{"name": "site", "mountPath": "/mnt"}]);
        // A script that handles SIGTERM ends by itself, and must not race with SIGKILL.
        if script.contains("' TERM;") {
            pod["terminationGracePeriodSeconds"] = json!(600);
        }
        job
    }

    fn submit(&self, name: &str, script: &str, spec: &str) {
        self.client.create(&self.manifest(name, script, spec, "Never"));
    }

    fn open(&self, gate: &str) {
        fs::write(self.dir.path().join(gate), "").unwrap();
    }

    fn wait(&self, job: &str, condition: &str) {
        self.client.wait_for_job(job, condition, seconds(120));
    }

    /// Waits for a Pod of the Job whose JSON contains `text`, and returns its name.
    fn pod(&self, job: &str, text: &str) -> String {
        let matches = |pod: &Value| pod.to_string().contains(text);
        let pods = self.client.wait_for_pods(job, seconds(120), |pods| pods.iter().any(matches));
        pods.into_iter().find(matches).unwrap()["metadata"]["name"].as_str().unwrap().to_owned()
    }

    fn job_logs(&self, args: &[&str]) -> Ran {
        self.client.raftsman(&[&["job", "logs"], args].concat())
    }

    /// Deletes a Job, and waits until its Pods are gone too.
    fn delete(&self, job: &str) {
        self.client.delete("job", job);
        self.wait_for_no_pods(job);
    }

    fn wait_for_no_pods(&self, job: &str) {
        self.client.wait_for_pods(job, seconds(120), <[_]>::is_empty);
    }

    fn kubectl_logs(&self, args: &[&str]) -> Ran {
        self.client.kubectl(&[&["logs"], args].concat())
    }

    fn follow_job(&self, job: &str) -> Follower<'_> {
        let mut command = Command::new(binary("raftsman"));
        command.args(["job", "logs", "-f", job, "--kubeconfig", &self.client.kubeconfig()]);
        self.follow(format!("job-{job}"), command)
    }

    /// Over plain HTTP, because `kubectl logs -f` prints only finished lines.
    fn follow_raw(&self, pod: &str) -> Follower<'_> {
        let path = format!("/api/v1/namespaces/{}/pods/{pod}/log?follow=true", self.client.namespace);
        self.follow(format!("raw-{pod}"), self.client.kubectl_command(&["get", "--raw", &path]))
    }

    fn follow_pod(&self, pod: &str) -> Follower<'_> {
        self.follow(format!("pod-{pod}"), self.client.kubectl_command(&["logs", "-f", pod]))
    }

    fn follow(&self, name: String, mut command: Command) -> Follower<'_> {
        command.args(["--namespace", &self.client.namespace]);
        Follower { process: Daemon::launch(self.dir.path(), &name, command), site: self, name }
    }

    /// `OutputService/Read` with grpcurl.
    fn grpc(&self, mut request: Value) -> Ran {
        request["namespace"] = json!(self.client.namespace);
        let mut command = Command::new(peer("grpcurl"));
        command.arg("-cacert").arg(self.client.data().join("pki/ca.crt"));
        command.args(["-H", &format!("authorization: Bearer {}", self.client.token()), "-d", &request.to_string()]);
        Ran::run(command.arg(self.client.api().replace("https://", "")).arg("raftsman.v1.OutputService/Read"))
    }
}

/// A client that follows a log.
struct Follower<'a> {
    process: Daemon,
    site: &'a Site,
    name: String,
}

impl Follower<'_> {
    fn stdout(&self) -> String {
        fs::read_to_string(self.site.dir.path().join(format!("{}.stdout", self.name))).unwrap()
    }

    #[track_caller]
    fn wait_for(&self, expected: &str) {
        eventually(seconds(120), || match self.stdout() {
            text if text == expected => Ok(()),
            text => Err(format!("{text:?}\n{}", self.process.log())),
        });
    }

    #[track_caller]
    fn end(mut self) -> Ran {
        let status = eventually(seconds(120), || self.process.ended().ok_or_else(|| "it still runs".to_owned()));
        Ran { code: status.code(), stdout: self.stdout(), stderr: self.process.log(), line: self.name }
    }
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}

/// Polls until a value is as wanted, and returns it.
#[track_caller]
fn until<T: std::fmt::Debug>(get: impl Fn() -> T, is_wanted: impl Fn(&T) -> bool) -> T {
    eventually(seconds(120), || match get() {
        value if is_wanted(&value) => Ok(value),
        value => Err(format!("{value:?}")),
    })
}

/// The logs that a server has archived in its data directory under a namespace's or a Job's UID.
fn archived(data_dir: &Path, uid: &str) -> Vec<PathBuf> {
    let paths =
        walkdir::WalkDir::new(data_dir.join("log-archive")).into_iter().flatten().map(|entry| entry.into_path());
    let is_log = |path: &PathBuf| path.extension().is_some_and(|result| result == "ok" || result == "failed");
    paths.filter(|path| is_log(path) && path.iter().any(|part| part == uid)).collect()
}

fn uid_of(object: &Value) -> String {
    object["metadata"]["uid"].as_str().unwrap().to_owned()
}

//! `raftsman job run`, `raftsman cron create` and `raftsman job submit --dry-run`.

mod exit_codes;
pub mod flags;
mod manifests;
mod ranks;
mod rootless;
mod skipped;
mod stopping;
mod streams;
mod volume;

use std::process::Command;

use tests::cluster::{Client, Cluster, Daemon};
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary};

/// `raftsman WORDS` in the client's namespace. Unlike `Client::raftsman`, it allows a `--` to follow.
pub fn raftsman(client: &Client, words: &str) -> Command {
    let mut words = words.split(' ');
    let mut command = Command::new(binary("raftsman"));
    command.args(words.by_ref().take(2)).args(["--namespace", &client.namespace]).args(words);
    command.env("RAFTSMAN_KUBECONFIG", client.kubeconfig());
    command
}

/// `raftsman WORDS` without a reachable cluster.
pub fn offline(words: &str) -> Command {
    let mut command = Command::new(binary("raftsman"));
    command.args(words.split(' ')).env("RAFTSMAN_KUBECONFIG", "/nonexistent");
    command
}

/// `raftsman WORDS --image busybox -- sh -c SCRIPT`.
fn script(client: &Client, words: &str, script: &str) -> Command {
    let mut command = raftsman(client, words);
    command.args(["--image", "busybox", "--", "sh", "-c", script]);
    command
}

fn run(client: &Client, words: &str, text: &str) -> Ran {
    Ran::run(&mut script(client, words, text))
}

#[test]
fn arguments_and_variables_arrive_as_typed() {
    let client = Cluster::shared("run-arguments");
    let arguments = ["$(A)", "$$", "$$(A)$", "", "a  b", "two\nlines", "-n", "--namespace", "--help", "--", "é"];
    let mut command = raftsman(&client, "job run --rm --image busybox -e A=1 -e B=$(A)$$=x -e MINE -w /usr -- sh -c");
    command.args([r#"printf '[%s]' "$B" "$MINE" "$PWD" "$@""#, "sh"]).args(arguments).env("MINE", "copied");
    let expected: String =
        ["$(A)$$=x", "copied", "/usr"].iter().chain(&arguments).map(|it| format!("[{it}]")).collect();
    assert_eq!(Ran::run(&mut command).ok(), expected);
    assert_eq!(client.list("jobs", "").len(), 0);
}

#[test]
fn a_job_says_what_it_waits_for_and_its_timeout_does_not_run_meanwhile() {
    let client = Cluster::shared("run-after");
    let name = run(&client, "job run -d --name second --after first-step --timeout 1h", "echo got $OUTPUT_FIRST_STEP");
    assert!(name.stderr.contains("Job first-step does not exist yet"), "{name}");
    let name = name.ok();
    let mut third = Attached::start(script(&client, &format!("job run --after {}=finished", name.trim()), "true"));
    third.wait_for("waits for second");
    assert_eq!(client.get("job", "second")["status"]["startTime"], serde_json::Value::Null);
    run(&client, "job run --name first-step", "echo 42 > /dev/termination-log").ok();
    assert_eq!(third.finish().0, Some(0));
    assert_eq!(client.raftsman(&["job", "logs", name.trim()]).ok(), "got 42\n");
}

#[test]
fn only_a_generated_name_is_marked() {
    let client = Cluster::shared("run-marked");
    let is_marked = |job: &serde_json::Value| {
        job["metadata"]["annotations"]["raftsman.io/generated-name"] == job["metadata"]["name"]
    };
    let create =
        |flags| serde_json::from_str(&run(&client, &format!("job run -o json {flags}"), "false").ok()).unwrap();
    let jobs: [serde_json::Value; 4] = ["-d", "-d --name chosen", "--dry-run", "--dry-run=server"].map(create);
    assert_eq!(jobs.each_ref().map(is_marked), [true, false, false, false]);
    let name = jobs[0]["metadata"]["name"].as_str().unwrap();
    client.raftsman(&["job", "watch", name]).fails(1);
    client.raftsman(&["job", "retry", name]).ok();
    assert!(is_marked(&client.get("job", &format!("{name}-r1"))));
}

#[test]
fn three_cron_jobs_pass_a_value() {
    let client = Cluster::shared("run-chain");
    for (step, text) in [
        ("extract --requeue --no-avoid-failed-nodes", "echo 21 > /dev/termination-log"),
        ("transform --after extract", "echo $((OUTPUT_EXTRACT * 2)) > /dev/termination-log"),
        ("load --after cronjob.batch/transform", "echo loaded $OUTPUT_TRANSFORM"),
    ] {
        let created = run(&client, &format!("cron create {step} --schedule @yearly --time-zone Asia/Tokyo"), text);
        assert!(created.stderr.ends_with("-01-01T00:00:00+09:00 (Asia/Tokyo)\n"), "{created}");
    }
    for step in ["extract", "transform", "load"] {
        client.raftsman(&["cron", "run", step, "--name", &format!("{step}-now")]).ok();
    }
    assert_eq!(client.raftsman(&["job", "logs", "-f", "load-now"]).ok(), "loaded 42\n");
    let spec = &client.get("job", "extract-now")["spec"];
    assert_eq!((spec["requeueLimit"].as_i64(), spec["avoidFailedNodes"].as_bool()), (Some(10), Some(false)));
}

/// A `job run` in the background, with its stderr in a file.
struct Attached {
    daemon: Daemon,
    _directory: tempfile::TempDir,
}

impl Attached {
    fn start(command: Command) -> Attached {
        let directory = tempfile::tempdir().unwrap();
        Attached { daemon: Daemon::launch(directory.path(), "run", command), _directory: directory }
    }

    #[track_caller]
    fn wait_for(&self, words: &str) {
        eventually(seconds(60), || {
            Some(self.daemon.log()).filter(|log| log.contains(words)).ok_or_else(|| self.daemon.log())
        });
    }

    /// The exit code and stderr.
    fn finish(&mut self) -> (Option<i32>, String) {
        let status = eventually(seconds(60), || self.daemon.ended().ok_or_else(|| self.daemon.log()));
        (status.code(), self.daemon.log())
    }
}

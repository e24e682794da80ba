//! `raftsman job watch --stdin`.

use std::io::Write;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tests::cluster::{Client, Cluster, Daemon};
use tests::patience::{eventually, seconds, until_ok, wait_for_text};
use tests::process::{Ran, assert_has, binary, free_port, text};

use crate::job_run::raftsman;

struct Stream {
    child: Child,
    output: NamedTempFile,
}

impl Stream {
    fn start(client: &Client) -> Stream {
        Stream::of(&mut raftsman(client, "job watch --stdin"))
    }

    fn of(command: &mut Command) -> Stream {
        let output = NamedTempFile::new().unwrap();
        Stream { child: command.stdin(Stdio::piped()).stdout(output.reopen().unwrap()).spawn().unwrap(), output }
    }

    fn send(&self, request: &str) {
        writeln!(self.child.stdin.as_ref().unwrap(), "{request}").unwrap();
    }

    fn lines(&self) -> Vec<Value> {
        let text = std::fs::read_to_string(&self.output).unwrap();
        let whole = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        whole.map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    fn wait_for(&self, holds: impl Fn(&Value) -> bool) -> Value {
        eventually(seconds(60), || self.lines().into_iter().find(&holds).ok_or_else(|| json!(self.lines()).to_string()))
    }

    fn end(&self, request: &str) -> Value {
        self.wait_for(|line| line["request"] == request && !line["end"].is_null())
    }

    /// The index, reason and exit code of each failure that was printed.
    fn failures(&self) -> Value {
        let mut all: Vec<Value> =
            self.lines().iter().flat_map(|line| line["failures"].as_array().unwrap().clone()).collect();
        all.sort_by_key(|it| it["index"].as_i64());
        all.iter().map(|it| json!([it["index"], it["reason"], it["exitCode"]])).collect()
    }

    fn signal(&self, signal: &str) {
        Ran::run(Command::new("kill").args([signal, &self.child.id().to_string()])).ok();
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

/// Returns the request that follows the Job.
fn create(client: &Client, name: &str, flags: &str, script: &str) -> String {
    let words = format!("job run -d -o json --image busybox --name {name} {flags} -- sh -c");
    let job: Value = serde_json::from_str(&Ran::run(raftsman(client, &words).arg(script)).ok()).unwrap();
    format!("{name} {}", job["metadata"]["uid"].as_str().unwrap())
}

#[test]
fn each_failed_index_has_its_own_cause_once_and_a_name_means_the_latest_retry() {
    let client = Cluster::shared("stream-causes");
    let mut stream = Stream::start(&client);
    let sweep = create(&client, "sweep", "--array 5 --label calls=5", "exit $((JOB_COMPLETION_INDEX % 3))");
    stream.send(&sweep);
    let end = stream.end(&sweep);
    assert_eq!([&end["end"], &end["completedIndexes"], &end["labels"]["calls"]], ["Failed", "0,3", "5"]);
    assert_eq!(stream.failures(), json!([[1, "Error", 1], [2, "Error", 2], [4, "Error", 1]]));
    assert!(stream.child.wait().unwrap().success());

    let late = Stream::start(&client);
    late.send(&sweep);
    late.end(&sweep);
    assert_eq!(late.failures(), stream.failures());

    client.kubectl(&["delete", "pods", "--all"]).ok();
    let without_pods = Stream::start(&client);
    without_pods.send(&sweep);
    assert_has(&without_pods.end(&sweep)["failures"].to_string(), &["Unknown", "failed with: exit"]);
    assert_eq!(without_pods.failures()[1], json!([2, "Error", 2]));

    client.raftsman(&["job", "retry", "sweep"]).ok();
    late.send("sweep");
    assert_eq!(late.end("sweep")["name"], "sweep-r1");
}

#[test]
fn no_end_is_missed_across_a_killed_server() {
    let directory = tempfile::tempdir().unwrap();
    let (data, api) = (directory.path().join("data"), format!("127.0.0.1:{}", free_port()));
    let flags = ["dev", "--data-dir", text(&data), "--listen-api", &api, "--listen-client", "127.0.0.1:0"];
    let mut server = Daemon::start(directory.path(), "dev", &flags);
    let client = Client::at(&data, "default");
    let stream = Stream::start(&client);
    let [finished, replaced, live] =
        [("finished", "gate"), ("replaced", "never"), ("live", "never")].map(|(name, after)| {
            let request = create(&client, name, &format!("--array 2 --after {after}"), "true");
            stream.send(&request);
            stream.wait_for(|line| line["name"] == name && line["waiting"].as_str().unwrap().contains(after));
            request
        });
    server.kill();
    stream.wait_for(|line| line["type"] == "disconnected");
    stream.signal("-STOP");
    let _server = Daemon::start(directory.path(), "dev", &flags);
    until_ok(|| client.raftsman(&["job", "list"]));
    let gate = create(&client, "gate", "--array 1", "true");
    client.raftsman(&["job", "watch", "finished"]).ok();
    for name in ["finished", "replaced", "gate"] {
        client.raftsman(&["job", "cancel", name]).ok();
        client.wait_until_gone("job", name, seconds(60));
    }
    create(&client, "replaced", "--array 1", "true");
    stream.send(&format!("{gate}\nabsent\ngate other-uid"));
    stream.signal("-CONT");

    stream.wait_for(|line| line["type"] == "connected");
    let ends = [&*finished, &*gate, &*replaced, "absent", "gate other-uid"].map(|it| stream.end(it)["end"].clone());
    assert_eq!(ends, ["Complete", "Complete", "Cancelled", "NotFound", "NotFound"]);
    assert_eq!(stream.end(&gate)["completedIndexes"], "0");
    client.raftsman(&["job", "cancel", "live"]).ok();
    assert_eq!(stream.end(&live)["end"], "Cancelled");
    assert_eq!(stream.lines().iter().filter(|line| !line["end"].is_null()).count(), 6);
}

#[test]
fn it_exits_on_invalid_input_and_without_its_parent() {
    let client = Cluster::shared("stream-exits");
    create(&client, "held", "--after never", "true");
    let with = |input: &[u8]| Ran::with_input(&mut raftsman(&client, "job watch --stdin"), input);
    assert_has(&with(b"a b c\n").fails(2), &["expected NAME or NAME UID"]);
    assert_has(&with(&[b'a'; 600]).fails(2), &["longer than 512 bytes"]);
    assert_has(&with(b"held\n").fails(1), &["before all Jobs had ended"]);

    let (mut parent, log) = (Command::new("sh"), NamedTempFile::new().unwrap());
    parent.args(["-c", r#""$0" job watch --stdin; true"#]).arg(binary("raftsman"));
    let mut stream = Stream::of(parent.env("RAFTSMAN_KUBECONFIG", client.kubeconfig()).stderr(log.reopen().unwrap()));
    stream.send("absent");
    stream.end("absent");
    stream.child.kill().unwrap();
    wait_for_text(&["the parent process has exited"], || std::fs::read_to_string(&log).unwrap());
}

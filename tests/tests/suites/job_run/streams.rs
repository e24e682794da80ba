//! Separate streams, and `job run` on a terminal.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

use tests::cluster::{Client, Cluster};
use tests::patience::{eventually, seconds};
use tests::process::{Ran, assert_has, binary};

use super::{raftsman, run, script};

#[test]
fn separate_streams_are_exact_from_the_node_and_after_deletion() {
    let client = Cluster::shared("run-streams");
    let text = "printf a; printf x >&2; cat /bin/sh; printf 'y\\nz' >&2; printf '\\r\\303'";
    let expected = [b"a", &std::fs::read("/bin/sh").unwrap()[..], b"\r\xc3"].concat();
    let check = |mut command: Command| {
        let output = command.stdin(Stdio::null()).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        let is_exact = output.status.success() && output.stdout == expected && stderr.ends_with("xy\nz");
        is_exact.then_some(()).ok_or_else(|| format!("{} bytes; {stderr}", output.stdout.len()))
    };
    check(script(&client, "job run --name s --rm --separate-streams", text)).unwrap();
    eventually(seconds(60), || client.list("pods", "").is_empty().then_some(()).ok_or("the Pod exists".to_owned()));
    eventually(seconds(60), || check(raftsman(&client, "job logs s --separate-streams")));
}

#[test]
fn output_that_an_interruption_has_repeated_is_an_error() {
    let (client, directory) = (Cluster::shared("run-repeated"), tempfile::tempdir().unwrap());
    let text = format!("mkdir {}/ran || exec echo row; echo row; exec sleep 600", directory.path().display());
    let mut command = script(&client, "job run --name copy --requeue --separate-streams", &text);
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
    let pod = client.list("pods", "").remove(0);
    let name = tests::fields::name(&pod);
    let eviction = serde_json::json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
    let path = format!("/api/v1/namespaces/{}/pods/{name}/eviction", client.namespace);
    tests::connection::Request::write("POST", &path, &eviction).call(client.kubeconfig().as_ref()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert_has(&String::from_utf8_lossy(&output.stderr), &["succeeded, but", "interrupted attempt"]);
    assert_eq!(output.status.code(), Some(121));
}

#[test]
fn ignored_input_and_merged_binary_output_cause_warnings() {
    let client = Cluster::shared("run-merged");
    let ran = Ran::with_input(&mut script(&client, "job run", "printf '\\0' >&2"), b"data");
    assert_has(&ran.stderr, &["add -i", "--separate-streams"]);
    assert_eq!(ran.ok(), "\0");
    assert_has(&run(&client, "job run -it", "true").fails(2), &["needs a terminal"]);
    assert_eq!(client.list("jobs", "").len(), 1);
}

/// `job run ARGUMENTS` under script(1).
fn start_on_terminal(client: &Client, arguments: &str) -> Child {
    let (program, namespace) = (binary("raftsman"), &client.namespace);
    let line =
        format!("stty cols 150 rows 33; exec {} job run -n {namespace} --image busybox {arguments}", program.display());
    let mut command = Command::new("script");
    command.args(["--quiet", "--return", "--command", &line, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    command.env("RAFTSMAN_KUBECONFIG", client.kubeconfig()).env("TERM", "xterm").spawn().unwrap()
}

/// The exit code and the screen.
pub(super) fn on_terminal(client: &Client, arguments: &str, typed: &str) -> (Option<i32>, String) {
    let mut child = start_on_terminal(client, arguments);
    let mut keyboard = child.stdin.take().unwrap();
    keyboard.write_all(typed.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
}

#[test]
fn an_interactive_command_gets_keys_and_the_window_size() {
    let client = Cluster::shared("run-terminal");
    let text =
        r#"echo early; read word; until [ "$(stty size)" = "33 150" ]; do sleep 0.1; done; echo got-$word; exit 7"#;
    let (code, screen) = on_terminal(&client, &format!("--rm --task-timeout 1m -it -- sh -c '{text}'"), "keys\n");
    assert_eq!((code, screen.matches("early").count(), screen.contains("got-keys")), (Some(7), 1, true), "{screen}");
    let (code, screen) = on_terminal(&client, "--rm -it -- echo short", "");
    assert_eq!((code, screen.matches("short").count()), (Some(0), 1), "{screen}");
    assert_eq!(client.list("jobs", "").len(), 0);
}

#[test]
fn an_attached_array_has_a_progress_bar() {
    let (code, screen) =
        on_terminal(&Cluster::shared("run-bar"), "--array 3 -- printf 'task-$(JOB_COMPLETION_INDEX)'", "");
    assert_has(&screen, &["0/3", "3/3", "task-2\r\n"]);
    assert!(code == Some(0) && !screen.contains(" 0/1 "), "{screen}");
}

#[test]
fn closing_the_terminal_cancels_an_interactive_job() {
    let client = Cluster::shared("run-hangup");
    let mut terminal = start_on_terminal(&client, "-it -- sh -c 'echo ready; exec sleep 600'");
    let is_ready =
        BufReader::new(terminal.stdout.as_mut().unwrap()).lines().any(|line| line.unwrap().starts_with("ready"));
    terminal.kill().unwrap();
    terminal.wait().unwrap();
    assert!(is_ready);
    eventually(seconds(60), || client.list("jobs", "").is_empty().then_some(()).ok_or("the Job exists".to_owned()));
}

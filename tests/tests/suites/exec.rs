//! kubectl's exec, attach, cp and port-forward, into containers that run.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::json;
use tests::cluster::{Client, Cluster};
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::peers::python;
use tests::process::{Ran, free_port};

/// A Pod that runs `script`, once its container does.
fn run(client: &Client, script: &str) {
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "p"},
        "spec": {"terminationGracePeriodSeconds": 0, "restartPolicy": "Never", "containers": [{
            "name": "main",
            "image": "any",
            "command": ["/bin/sh", "-c", script],
            "workingDir": "/tmp",
            "env": [{"name": "COLOUR", "value": "blue"}],
        }]},
    });
    client.kubectl_with(&["create", "-f", "-"], &pod.to_string()).ok();
    client.kubectl(&["wait", "--for=jsonpath={.status.phase}=Running", "pod/p", "--timeout=60s"]).ok();
}

/// Runs a shell in which `$K` is kubectl in the client's namespace.
fn shell(client: &Client, script: &str) -> Ran {
    let kubectl = client.kubectl_command(&["--namespace", &client.namespace]);
    let mut command = Command::new("sh");
    let words: Vec<_> = std::iter::once(kubectl.get_program()).chain(kubectl.get_args()).collect();
    command.args(["-c", script]).env("K", words.join(std::ffi::OsStr::new(" ")));
    command.envs(kubectl.get_envs().filter_map(|(name, value)| Some((name, value?))));
    Ran::run(&mut command)
}

/// The same in a terminal, in which `input` (a shell's command) types.
fn in_terminal(client: &Client, input: &str, script: &str) -> Ran {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), script).unwrap();
    shell(client, &format!("({input}) | script -qec 'sh {}' /dev/null", file.path().display()))
}

#[test]
fn a_command_runs_as_its_container_does_and_gives_its_code() {
    let client = Cluster::shared("exec");
    run(&client, "sleep 600");
    let ran = client.kubectl(&["exec", "p", "--", "sh", "-c", "echo $COLOUR; pwd; echo oh >&2; exit 7"]);
    assert_eq!(ran.stdout, "blue\n/tmp\n");
    assert!(ran.stderr.starts_with("oh\n"), "{ran}");
    assert!(ran.fails(7).contains("command terminated with exit code 7"));
    let missing = client.kubectl(&["exec", "p", "--", "no-such-program"]).fails(127);
    assert!(missing.contains(r#"exec: "no-such-program": executable file not found in $PATH"#), "{missing}");
    let refused = client.kubectl(&["exec", "p", "--", "/etc/passwd"]).fails(126);
    assert!(refused.contains(r#"exec: "/etc/passwd": permission denied"#), "{refused}");
    let killed = client.kubectl(&["exec", "p", "--", "sh", "-c", "kill -9 $$"]).fails(137);
    assert!(killed.contains("exit code 137"), "{killed}");
    // It may do no more than its container.
    let filter = ["exec", "p", "--", "grep", "Seccomp:", "/proc/1/status", "/proc/self/status"];
    assert_eq!(client.kubectl(&filter).ok(), "/proc/1/status:Seccomp:\t2\n/proc/self/status:Seccomp:\t2\n");
    // A user namespace of its own would give it rights, and more of the kernel to attack.
    let flags = libc::CLONE_NEWUSER | libc::SIGCHLD;
    let clone = format!("import ctypes; print(ctypes.CDLL(None).syscall({}, {flags}, 0, 0, 0, 0))", libc::SYS_clone);
    assert_eq!(client.kubectl(&["exec", "p", "--", "python3", "-c", &clone]).ok(), "-1\n");
    // What older versions of kubectl speak.
    let ran =
        shell(&client, "echo hello | KUBECTL_REMOTE_COMMAND_WEBSOCKETS=false $K exec -i p -- sh -c 'cat; exit 5'");
    assert_eq!(ran.stdout, "hello\n");
    ran.fails(5);
}

#[test]
fn much_data_goes_in_and_comes_out_unchanged() {
    let client = Cluster::shared("exec-data");
    run(&client, "sleep 600");
    let file = tempfile::NamedTempFile::new().unwrap();
    let script = format!(
        "head -c 100M /dev/urandom > {file}; sha256sum < {file}; $K exec -i p -- cat < {file} | sha256sum",
        file = file.path().display()
    );
    let ran = shell(&client, &script).ok();
    let sums: Vec<&str> = ran.lines().collect();
    assert_eq!((sums.len(), sums[0]), (2, sums[1]));
    // One that reads nothing holds up nobody, and neither does one whose output nobody reads.
    let mut idle = client.kubectl_command(&["--namespace", &client.namespace, "exec", "-i", "p", "--", "sleep", "600"]);
    let mut idle = idle.stdin(std::fs::File::open("/dev/zero").unwrap()).stdout(Stdio::null()).spawn().unwrap();
    let mut full = client.kubectl_command(&["--namespace", &client.namespace, "exec", "p", "--", "yes"]);
    let mut full = full.stdout(Stdio::piped()).spawn().unwrap();
    std::thread::sleep(Duration::from_secs(1));
    assert_eq!(client.kubectl(&["exec", "p", "--", "echo", "here"]).ok(), "here\n");
    for child in [&mut idle, &mut full] {
        child.kill().unwrap();
        child.wait().unwrap();
    }
}

#[test]
fn a_terminal_has_the_size_of_its_window() {
    let client = Cluster::shared("exec-terminal");
    run(&client, "sleep 600");
    let script = r#"
        stty rows 40 cols 100
        (sleep 3; stty rows 50 cols 120 </dev/tty) &
        $K exec -it p -- sh -c 'test -t 0 && test -t 2 && tty
            until stty size | grep "50 120"; do sleep 0.1; done; exit 3'
    "#;
    let ran = in_terminal(&client, "sleep 10", script);
    let text = ran.stdout.replace('\r', "");
    assert!(text.contains("/dev/pts/") && text.contains("50 120\n"), "{ran}");
    assert_eq!(ran.code, Some(3), "{ran}");
}

#[test]
fn a_tree_is_copied_in_and_out() {
    let client = Cluster::shared("cp");
    run(&client, "sleep 600");
    let folder = tempfile::tempdir().unwrap();
    let tree = folder.path().join("tree");
    std::fs::create_dir_all(tree.join("a/b")).unwrap();
    std::fs::write(tree.join("a/b/words"), "some words\n").unwrap();
    std::fs::write(tree.join("bytes"), (0..=255).cycle().take(300_000).collect::<Vec<u8>>()).unwrap();
    // The Pod runs on this machine's own root.
    let copied = folder.path().join("copied");
    let (there, back) = (format!("{}/p:{}", client.namespace, copied.display()), folder.path().join("back"));
    client.kubectl_anywhere(&["cp", &tree.display().to_string(), &there]).ok();
    client.kubectl_anywhere(&["cp", &there, &back.display().to_string()]).ok();
    Ran::run(Command::new("diff").arg("-r").args([&tree, &back])).ok();
}

#[test]
fn attach_goes_along_to_the_end() {
    let client = Cluster::shared("attach");
    // On this machine's own root.
    let folder = tempfile::tempdir().unwrap();
    let end = folder.path().join("end").display().to_string();
    run(&client, &format!("while [ ! -e {end} ]; do i=$((i+1)); echo line $i; sleep 0.2; done; echo last >&2"));
    let mut attach = client.kubectl_command(&["--namespace", &client.namespace, "attach", "p"]);
    let mut attach = attach.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(attach.stdout.take().unwrap()).lines();
    assert!(lines.next().unwrap().unwrap().starts_with("line "));
    std::fs::write(&end, "").unwrap();
    assert!(lines.all(|line| line.unwrap().starts_with("line ")));
    let mut errors = String::new();
    attach.stderr.take().unwrap().read_to_string(&mut errors).unwrap();
    assert!(attach.wait().unwrap().success(), "{errors}");
    assert!(errors.contains("last\n"), "{errors}");
}

#[test]
fn a_pod_can_be_talked_to() {
    let client = Cluster::shared("attach-input");
    let run = "--rm --restart=Never --image=any --command --";
    let ran = shell(&client, &format!("echo hello | $K run c -i {run} sed s/^/heard:/"));
    assert!(ran.stdout.contains("heard:hello\n"), "{ran}");
    assert!(!ran.stderr.contains("unable to decode"), "kubectl watches the Pod: {ran}");
    let script = format!("$K run t -it {run} sh -c 'test -t 0 && tty; read word; echo heard:$word; exit 4'");
    // The container runs when kubectl begins to hand on what is typed.
    let ran = in_terminal(&client, "sleep 5; echo hello; sleep 5", &script);
    assert_eq!(ran.code, Some(4), "{ran}");
    assert!(ran.stdout.contains("/dev/pts/"), "{ran}");
    assert!(ran.stdout.contains("heard:hello"), "{ran}");
}

/// kubectl port-forward, and the port of this machine on which it listens.
fn forward(client: &Client, port: u16, websockets: bool) -> (Child, u16) {
    let ports = format!(":{port}");
    let mut command = client.kubectl_command(&["--namespace", &client.namespace, "port-forward", "p", &ports]);
    command.env("KUBECTL_PORT_FORWARD_WEBSOCKETS", websockets.to_string());
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    // "Forwarding from 127.0.0.1:40123 -> 8080"
    BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    let port = line.split([':', ' ']).nth(3).and_then(|port| port.parse().ok());
    (child, port.unwrap_or_else(|| panic!("{line:?}")))
}

fn ask(port: u16, question: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(seconds(30))).unwrap();
    stream.write_all(question.as_bytes()).unwrap();
    stream.shutdown(std::net::Shutdown::Write).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
fn ports_of_the_pod_are_reached_and_no_others() {
    let client = Cluster::shared("forward");
    let port = free_port();
    // Another service of this machine has the same port, on another address.
    let _stranger = TcpListener::bind(("127.0.0.1", port)).unwrap();
    // Answers each line that it reads.
    let server = format!(
        "exec perl -MIO::Socket::INET -e '$s = IO::Socket::INET->new(Listen => 5, LocalAddr => \"127.0.0.2:{port}\") or die; \
         while ($c = $s->accept) {{ $c->autoflush(1); print $c \"heard $_\" while <$c>; close $c }}'"
    );
    run(&client, &server);
    eventually(seconds(20), || TcpStream::connect(("127.0.0.2", port)).map_err(|error| error.to_string()));
    for websockets in [true, false] {
        let (mut child, local) = forward(&client, port, websockets);
        let long = "x".repeat(1_000_000) + "\n";
        for question in ["one\n", "two\n", &long] {
            assert!(ask(local, question) == format!("heard {question}"), "{websockets}");
        }
        child.kill().unwrap();
        child.wait().unwrap();
    }
    let mut python = Command::new(python());
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/suites/exec/session.py");
    python.arg(script).args([&client.kubeconfig(), &client.namespace, "p", &port.to_string()]);
    assert_eq!(Ran::run(&mut python).ok(), "heard hello 3\nheard one\n");
    // The API server listens on this machine, too. It is no process of the Pod.
    let api: u16 = client.api().rsplit_once(':').unwrap().1.parse().unwrap();
    let (mut child, local) = forward(&client, api, true);
    assert_eq!(ask(local, "GET / HTTP/1.1\r\n\r\n"), "");
    let mut errors = String::new();
    child.stderr.take().unwrap().read_to_string(&mut errors).unwrap();
    assert!(errors.contains(&format!("error forwarding port {api} to pod p")), "{errors}");
    assert!(!child.wait().unwrap().success());
}

#[test]
fn who_may_not_is_refused_and_what_is_not_there_is_named() {
    let client = Cluster::shared("exec-refused");
    run(&client, "sleep 600");
    let token = client.kubectl(&["create", "token", "default"]).ok();
    for session in [&["exec", "p", "--", "true"][..], &["attach", "p"], &["port-forward", "p", ":80"]] {
        let args = [&["--namespace", &client.namespace][..], session].concat();
        let refused = client.kubectl_as(token.trim(), &args).fails(1);
        assert!(refused.contains("forbidden"), "{refused}");
    }
    let path = format!("/api/v1/namespaces/{}/pods/p/exec?command=true&stdout=true", client.namespace);
    let refused = client.kubectl_anywhere(&["get", "--raw", &path]).fails(1);
    assert!(refused.contains("Upgrade request required"), "{refused}");
    let refused = client.kubectl(&["exec", "p", "-c", "other", "--", "true"]).fails(1);
    assert!(refused.contains("container other is not valid for pod p"), "{refused}");
    let refused = client.kubectl(&["exec", "nobody", "--", "true"]).fails(1);
    assert!(refused.contains(r#"pods "nobody" not found"#), "{refused}");
}

/// Processes of this machine whose command line holds the word.
fn processes(word: &str) -> Vec<String> {
    let lines = std::fs::read_dir("/proc").unwrap().flatten();
    let lines = lines.filter_map(|entry| std::fs::read_to_string(entry.path().join("cmdline")).ok());
    // Not those of kubectl, which have it, too.
    lines.map(|line| line.replace('\0', " ")).filter(|line| line.starts_with(word)).collect()
}

#[test]
fn nothing_is_left_of_a_client_that_is_killed() {
    let client = Cluster::shared("exec-killed");
    run(&client, "sleep 600");
    let word = format!("sleep 4{}", std::process::id());
    let args = ["--namespace", &client.namespace, "exec", "p", "--", "sh", "-c", &format!("{word}; true")];
    let mut exec = client.kubectl_command(&args).spawn().unwrap();
    let running = || processes(&word);
    eventually(seconds(20), || if running().is_empty() { Err("it does not run yet".to_owned()) } else { Ok(()) });
    exec.kill().unwrap();
    exec.wait().unwrap();
    eventually(seconds(20), || if running().is_empty() { Ok(()) } else { Err(format!("{:?}", running())) });
}

#[test]
fn a_session_fails_when_its_server_shuts_down() {
    let setup = Setup { count: 1, nodes: vec!["n1".to_owned()], ..Setup::of(Program::Server) };
    let mut members = Members::start_with(setup);
    let _agent = members.agent("n1");
    let client = members.admin(0, "default");
    run(&client, "sleep 600");
    let sessions = ["true", "false"].map(|websockets| {
        let mut exec = client.kubectl_command(&["exec", "p", "--", "sh", "-c", "echo begun; sleep 600"]);
        exec.env("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", websockets);
        let mut exec = exec.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(exec.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line, "begun\n");
        exec
    });
    members.stop(0);
    let ended = sessions.map(|exec| exec.wait_with_output().unwrap());
    members.restart(0);
    eventually(seconds(30), || {
        let ran = client.kubectl(&["delete", "pod", "p"]);
        if ran.code == Some(0) { Ok(()) } else { Err(ran.to_string()) }
    });
    assert!(ended.iter().all(|output| !output.status.success()), "{ended:?}");
}

#[test]
fn a_session_ends_with_its_agent_and_says_so() {
    let setup = Setup { count: 1, nodes: vec!["n1".to_owned()], ..Setup::of(Program::Server) };
    let members = Members::start_with(setup);
    let mut agent = members.agent("n1");
    let client = members.admin(0, "default");
    run(&client, "sleep 600");
    let word = format!("sleep 5{}", std::process::id());
    let args = ["exec", "p", "--", "sh", "-c", &format!("echo begun; {word}; true")];
    let mut exec = client.kubectl_command(&args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(exec.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    assert_eq!(line, "begun\n");
    agent.kill();
    let mut errors = String::new();
    exec.stderr.take().unwrap().read_to_string(&mut errors).unwrap();
    assert!(!exec.wait().unwrap().success());
    assert!(errors.contains("the connection to the agent was lost"), "{errors}");
    eventually(
        seconds(20),
        || if processes(&word).is_empty() { Ok(()) } else { Err("the command goes on".to_owned()) },
    );
    // The container does not: a new agent finds it.
    let _agent = members.agent("n1");
    eventually(seconds(30), || {
        let ran = client.kubectl(&["exec", "p", "--", "echo", "again"]);
        if ran.stdout == "again\n" { Ok(()) } else { Err(ran.to_string()) }
    });
    client.kubectl(&["delete", "pod", "p"]).ok();
}

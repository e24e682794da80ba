//! The flags of `job run` on a rootless node, and what it says when a program needs other IDs.

use std::fs;
use std::os::unix::fs::chown;
use std::path::Path;
use std::process::Command;

use tests::cluster::{Client, Cluster, Daemon};
use tests::image::busybox_root;
use tests::patience::{eventually, seconds};
use tests::process::{Ran, assert_has, binary, text};

use super::streams::on_terminal;
use super::{run, script};

const HINT: &str = "the node is rootless";

/// Flags, script, exit code, and a part of the output.
const FLAGS: [(&str, &str, i32, &str); 14] = [
    ("--upload data.tar", "/usr/bin/tar xf data.tar && cat a", 0, "content"),
    ("--user 5:6", "true", 125, "not as 5:6; use --user 0:0"),
    ("--user 0:0 -w /new -e A=b --rm", "echo $(id -u) $PWD $A", 0, "0 /new b"),
    ("-d --user 5 --name user", "true", 0, "use --user 0:0"),
    ("-d --memory 32Mi", "true", 0, "limits are not enforced"),
    ("--memory 200Mi --cpu 300m", "echo $OMP_NUM_THREADS $(grep -o size=204800k /proc/mounts)", 0, "1 size=204800k"),
    ("--secret db --secret db:/db", "echo $KEY $(cat /db/KEY)", 0, "value value"),
    ("-v DIR:/v", "echo mine > /v/own && cat /v/own", 0, "mine"),
    ("-v DIR:/v:ro", "touch /v/own", 1, "Read-only file system"),
    ("--name first --collect out/", "mkdir out/d; echo kept > out/d/f; chmod 0 out/d/f out/d", 0, "job download"),
    ("--after first", "cat /inputs/first/out/d/f", 0, "kept"),
    ("--checkpoint c --checkpoint-exit-code 3", "cat c/f || { echo saved > c/f; chmod 0 c/f; exit 3; }", 0, "saved"),
    (
        "--array 2 --gang --separate-streams",
        "echo task $PET_NODE_RANK ${MASTER_ADDR:+met} > /dev/stderr",
        0,
        "task 1 met",
    ),
    ("--task-timeout 1s", "sleep 600", 124, "timed out"),
];

/// A cluster of the user nobody, without capabilities. Its image has BusyBox and GNU tar.
fn start(home: &Path) -> (Daemon, Client) {
    busybox_root(&home.join("image"));
    let setup = r#"cp --parents -L /usr/bin/tar $(ldd /usr/bin/tar | grep -o '/[^ ]*') image
        echo content > a; tar cf data.tar --owner 1000 --group 1000 --numeric-owner a
        chown -hR 65534:65534 image; ln "$0" . || cp "$0" ."#;
    Ran::run(Command::new("sh").args(["-ec", setup]).arg(binary("raftsman")).current_dir(home)).ok();
    chown(home, Some(65_534), Some(65_534)).unwrap();
    let (mut command, data) = (Command::new("setpriv"), home.join("data"));
    command.args(["--reuid=65534", "--regid=65534", "--clear-groups"]).arg(home.join("raftsman"));
    command.args(["dev", "--listen-api=127.0.0.1:0", "--listen-client=127.0.0.1:0", "--data-dir", text(&data)]);
    command.arg(format!("--image-root=busybox={}/image", text(home)));
    let mut daemon = Daemon::launch(home, "rootless", command);
    daemon.wait_ready();
    (daemon, Client::at(&data, "default"))
}

#[test]
fn each_flag_works_or_says_why_not() {
    let home = tempfile::tempdir().unwrap();
    let (_daemon, client) = start(home.path());
    client.kubectl(&["create", "secret", "generic", "db", "--from-literal=KEY=value"]).ok();
    for (flags, line, code, part) in FLAGS {
        let words = format!("job run {}", flags.replace("DIR", text(home.path())));
        let ran = Ran::run(script(&client, &words, line).current_dir(&home));
        let output = format!("{}{}", ran.stdout, ran.stderr);
        assert!(ran.code == Some(code) && output.contains(part) && !output.contains(HINT), "{ran}");
    }
    let (code, screen) = on_terminal(&client, "-it -- sh -c 'read word; echo got-$word on $(tty)'", "keys\n");
    assert!(code == Some(0) && screen.contains("got-keys on /dev/pts/0"), "{screen}");
    eventually(seconds(60), || {
        let why = client.raftsman(&["job", "why", "user"]).stdout;
        why.contains("Submit the Job again with --user 0:0").then_some(()).ok_or(why)
    });
    client.raftsman(&["job", "cancel", "--all"]).ok();
    eventually(seconds(60), || {
        let left = ["pods", "volumes"].map(|it| fs::read_dir(home.path().join("data/agent").join(it)).unwrap().count());
        (left == [0, 0]).then_some(()).ok_or(format!("directories of Pods remain: {left:?}"))
    });
}

#[test]
fn each_task_that_needs_other_ids_gets_its_remedy() {
    let home = tempfile::tempdir().unwrap();
    let (_daemon, client) = start(home.path());
    let tasks = "case $JOB_COMPLETION_INDEX in 1) /usr/bin/tar xf data.tar;; 2) su web;; 3) chown 5 .;; esac; exit 1";
    let mut command = script(&client, "job run --name ids --array 4 --upload data.tar -e TAR_OPTIONS=", tasks);
    let said = Ran::run(command.current_dir(&home)).fails(1);
    client.raftsman(&["job", "cancel", "ids"]).ok();
    for output in [said, client.raftsman(&["job", "why", "ids"]).stdout] {
        assert_has(&output, &["--no-same-owner", "without su", "leave out the change of owner"]);
        assert_eq!(output.matches(HINT).count(), 3, "{output}");
    }
}

#[test]
fn a_root_node_has_no_hint_and_no_default() {
    let line = "echo chown: a: Invalid argument; [ -z \"$TAR_OPTIONS\" ] && exit 3";
    let said = run(&Cluster::shared("run-not-rootless"), "job run --memory 64Mi --name root", line).fails(3);
    assert!(!said.contains("is rootless"), "{said}");
}

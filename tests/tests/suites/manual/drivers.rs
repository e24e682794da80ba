//! The guide's driver, through a preemption, and the CLI inside a Pod.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;
use tests::cluster::{Client, Cluster, run_cases};
use tests::jobs::{create_class, names, wait_complete, wait_until};
use tests::patience::wait_for_text;
use tests::peers::python;
use tests::process::{Ran, assert_has, binary, text, top};
use tests::queues::create_queue;

use super::page::Page;

const GUIDE: &str = "docs/guides/drivers.md";
const EXECUTOR: &str = "raftsman.Executor(";
/// Each call records its start, and returns once the file `release` exists.
const MODEL: &str = r#"
import os, time

def loss(rate):
    with open("/mnt/calls", "a") as file:
        print(rate, file=file)
    while not os.path.exists("/mnt/release"):
        time.sleep(0.05)
    return 1 / rate
"#;

#[test]
fn a_job_submits_jobs_with_its_service_account() {
    run_cases(&Cluster::start(&[]), &[("preempted", preempted_driver), ("shell", shell_driver), ("errors", errors)]);
}

fn block(language: &str) -> String {
    Page::read(GUIDE).blocks.into_iter().find(|block| block.language == language).unwrap().text
}

/// Runs the guide's commands in the client's namespace.
fn create_account(client: &Client) {
    for line in block("sh").replace("default:", &format!("{}:", client.namespace)).lines() {
        client.kubectl(&line.split(' ').skip(1).collect::<Vec<_>>()).ok();
    }
}

/// The host's files stand in for an image with the client's wheel.
struct Project {
    directory: TempDir,
}

impl Project {
    fn new() -> Project {
        let project = Project { directory: tempfile::tempdir().unwrap() };
        fs::create_dir(project.path("empty")).unwrap();
        project
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Runs `job run` for a Pod that has the client, and sees none of the host's kubeconfigs.
    fn run(&self, client: &Client, flags: &str, command: &[&str]) -> Ran {
        let executable = binary("raftsman");
        let python = python();
        let venv = python.ancestors().nth(2).unwrap();
        let mut run = Command::new(&executable);
        run.args(["job", "run", "--image=host", "--env=HOME=/tmp", "--namespace", &client.namespace]);
        run.arg(format!("--volume={}:/var/lib/raftsman:ro", text(&self.path("empty"))));
        run.arg(format!("--volume={}:/mnt:ro", text(executable.parent().unwrap())));
        run.arg(format!("--volume={}:/media:ro", text(&top().join("python"))));
        run.arg(format!("--volume={}:{0}:ro", text(venv)));
        run.arg(format!("--env=PATH=/mnt:{}/bin:/usr/bin:/bin", text(venv))).arg("--env=PYTHONPATH=/media");
        run.args(flags.split_whitespace()).arg("--").args(command);
        Ran::run(run.current_dir(self.directory.path()).env("KUBECONFIG", client.kubeconfig()))
    }
}

fn preempted_driver(client: &Client) {
    let project = Project::new();
    let interpreter = python().canonicalize().unwrap();
    let options = format!(
        "{EXECUTOR}image='host', volume='{}:/mnt', env=['PATH={}:/usr/bin:/bin'], ",
        text(project.directory.path()),
        text(interpreter.parent().unwrap()),
    );
    fs::write(project.path("driver.py"), block("python").replace(EXECUTOR, &options)).unwrap();
    fs::write(project.path("model.py"), MODEL).unwrap();
    let calls = || fs::read_to_string(project.path("calls")).unwrap_or_default();
    create_account(client);
    create_class(client, "urgent", 100);
    create_queue(client, &["--jobs", "1", "--preempt"]);
    let queue = &client.namespace;

    let flags =
        format!("-d --name driver --service-account driver --queue {queue} --upload driver.py --upload model.py");
    project.run(client, &flags, &["python3", "driver.py", "rates-1"]).ok();
    wait_for_text(&["0.1", "0.5"], calls);
    let sweep = client.get("job", "rates-1")["metadata"]["uid"].take();

    project.run(client, &format!("--name urgent --queue {queue} --priority-class urgent"), &["true"]).ok();
    wait_until(client, "driver", |status| status["queue"]["evictions"] == 1 && status["ready"] == 1);
    fs::write(project.path("release"), "").unwrap();
    wait_complete(client, "driver");

    assert_has(&client.raftsman(&["job", "logs", "driver"]).ok(), &["[10.0, 2.0]"]);
    assert_eq!(names(client, "jobs"), ["driver", "rates-1", "urgent"]);
    assert_eq!(client.get("job", "rates-1")["metadata"]["uid"], sweep);
    assert_eq!(calls().lines().count(), 2, "each call runs once: {}", calls());
}

fn shell_driver(client: &Client) {
    const SCRIPT: &str = "set -e; cd $(mktemp -d); echo uploaded > input
        raftsman job run --name inner --image host --upload input --collect out/ -- sh -c 'cp input out/copy; echo logged' >run
        raftsman job watch inner; raftsman job download inner
        echo found: $(cat run) $(raftsman job logs inner) $(find . -name copy | xargs cat)";
    create_account(client);
    let printed = Project::new().run(client, "--service-account driver", &["sh", "-c", SCRIPT]).ok();
    assert_has(&printed, &["found: logged logged uploaded\n"]);
    let creator = client.get("job", "inner")["status"]["createdBy"].take();
    assert_eq!(creator, format!("system:serviceaccount:{}:driver", client.namespace));
}

fn errors(client: &Client) {
    let project = Project::new();
    let printed = |flags: &str, script: &str, code: i32| {
        let ran = project.run(client, flags, &["sh", "-c", script]);
        assert_eq!(ran.code, Some(code), "{ran}");
        ran.stdout
    };
    assert_has(&printed("", "raftsman job list", 3), &["has no ServiceAccount token", "--service-account NAME"]);

    let early = project.run(client, "--detach --service-account unbound", &["true"]);
    assert_has(&early.stderr, &["ServiceAccount \"unbound\" does not exist"]);
    client.kubectl(&["create", "serviceaccount", "unbound"]).ok();
    for (script, code) in [
        ("raftsman job list", 4),
        ("raftsman job run --image host -- true", 4),
        ("raftsman job run --image host --upload /etc/passwd:data -- true", 4),
        ("python3 -c 'import raftsman; raftsman.Executor().attach(\"absent\")'", 1),
    ] {
        let denial = printed("--service-account unbound", script, code);
        assert_has(&denial, &["unbound\" cannot", "kubectl create rolebinding"]);
        assert!(!denial.contains("JobNotFound"), "{denial}");
    }

    let locked_home = "HOME=$(mktemp -d); chmod 0 $HOME; raftsman job list";
    assert_has(&printed("--service-account unbound --user 1000:1000", locked_home, 4), &["unbound\" cannot"]);

    assert_has(&project.run(client, "--service-account=", &["true"]).fails(2), &["the name of a ServiceAccount"]);
}

//! Continues the work that `scripts/recording/projects.py` left in a release's data directory.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::{Client, job};
use tests::patience::seconds;
use tests::peers::python;
use tests::process::{Ran, assert_has, binary, top};
use tests::turn::LIGHT;
use tests::uv::Uv;
use tests::webhooks::receiver::Receiver;
use tests::webhooks::{wait_for_status, webhook};

use super::data::{assert_kept, dev};
use super::{RELEASES, expected, text, unpack};

const ATTACH: &str = "
import raftsman
with raftsman.Executor(namespace='project', progress=False) as pool:
    for future in pool.attach('calls'):
        error = future.exception(timeout=120)
        print(type(error).__name__ if error else future.result())
";

/// It has two classes of the script that submitted the Jobs, and lacks `Tag`. A dataclass equals only its own instances.
const ATTACH_WITH_CLASSES: &str = "
import dataclasses, raftsman

@dataclasses.dataclass
class Point:
    x: int
    y: int

class OnDiagonal(Exception):
    pass

with raftsman.Executor(namespace='project', progress=False) as pool:
    futures = pool.attach('points')
    error = futures[2].exception(timeout=120)
    assert type(error) is OnDiagonal and error.args == (Point(5, 5),), repr(error)
    results = [futures[index].result(timeout=120) for index in (0, 1, 3)]
    assert results == [Point(2, 1), Point(4, 3), Point(7, 6)], results
    arguments = futures.arguments()
    assert arguments == [(Point(1, 2),), (Point(3, 4),), (Point(5, 5),), (Point(6, 7),)], arguments
    tag = pool.attach('tags')[0].result(timeout=120)
    print(type(tag).__name__, vars(tag))
";

#[test]
fn the_projects_of_a_release_go_on() {
    let _turn = LIGHT.take();
    // Release 0.4.0 is the first that has them.
    for release in &RELEASES[4..] {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        unpack(release, "dev.tar.gz", &data);
        // Files and logs must come from the server.
        fs::remove_dir_all(data.join("agent")).unwrap();
        let (_daemon, _) = dev(dir.path(), &data);
        let client = Client::at(&data, "project");
        the_webhook_signs_with_its_secret(&client, &expected(release, "dev.json")["webhook"]);
        the_sweep_keeps_its_parameters(&client);
        the_checkpoint_resumes(&client);
        the_retired_job_is_usable(&client, release);
        the_python_cron_job_runs(&client);
        the_executor_loads_its_outcomes(&client);
    }
}

/// Runs a command that creates a Job, and returns the logs of that Job once it is complete.
pub(super) fn complete(client: &Client, args: &[&str]) -> String {
    let created = client.raftsman(&[args, &["-o=name"]].concat()).ok();
    let (_, name) = created.trim().split_once('/').unwrap();
    client.wait_for_job(name, "Complete", seconds(120));
    client.kubectl(&["logs", &format!("job/{name}")]).ok()
}

pub(super) fn download<const N: usize>(client: &Client, job: &str, files: [&str; N]) -> [String; N] {
    download_with(client, &[job], files)
}

/// `args` are the Job's name and flags.
pub(super) fn download_with<const N: usize>(client: &Client, args: &[&str], files: [&str; N]) -> [String; N] {
    let dir = tempfile::tempdir().unwrap();
    client.raftsman(&[&["job", "download"][..], args, &[text(dir.path())]].concat()).ok();
    files.map(|file| fs::read_to_string(dir.path().join(file)).unwrap())
}

fn the_webhook_signs_with_its_secret(client: &Client, released: &Value) {
    assert_kept(&released["listed"], &wait_for_status(client, "pager", |_| true), "webhook");
    let receiver = Receiver::accepting();
    // A header is never passed on to another port.
    webhook(client, &["update", "pager", "--url", &receiver.url, "--remove-header=X-Team"], "").ok();
    let mut failing: Value = serde_json::from_str(&job("paged", "exit 1", r#""backoffLimit": 0"#)).unwrap();
    failing["metadata"]["labels"] = json!({"page": "true"});
    client.create(&failing);
    assert!(receiver.wait_for("failed", "job", "paged").is_signed_with(released["secret"].as_str().unwrap()));
}

fn the_sweep_keeps_its_parameters(client: &Client) {
    complete(client, &["job", "retry", "sweep", "--env=ATTEMPT=second"]);
    let [kept, retried, tasks] = download(client, "sweep", ["0/out", "1/out", "tasks.csv"]);
    assert_eq!([kept, retried], ["red first\n", "blue second\n"]);
    assert_has(&tasks, &["index,state,COLOR", "0,succeeded,red", "1,succeeded,blue"]);
}

fn the_checkpoint_resumes(client: &Client) {
    assert_eq!(complete(client, &["job", "retry", "train"]), "saved\n");
}

fn the_retired_job_is_usable(client: &Client, release: &str) {
    assert_eq!(client.find("job", "retired"), None);
    assert_has(&client.raftsman(&["job", "logs", "retired"]).ok(), &["farewell"]);
    assert_eq!(download(client, "retired", ["out"]), ["farewell\n"]);
    let table = client.raftsman(&["job", "tasks", "retired"]).ok();
    let row = Vec::from_iter(table.lines().nth(1).unwrap().split_whitespace());
    assert!(row[..3] == ["0", "succeeded", "1"] && row[4].ends_with('s'), "{table}");
    // The archives of release 0.4.0 have no usage.
    if release == RELEASES[4] {
        assert_eq!(row[5..8], ["-"; 3], "{table}");
    } else {
        assert!(row[5].ends_with('%') && row[6].ends_with('i') && row[7] == "-", "{table}");
    }
    // It would wait for a Job that was deleted instead of retired.
    client.create_from(&job("heir", "true", r#""dependsOn": [{"name": "retired"}]"#));
    client.wait_for_job("heir", "Complete", seconds(120));
}

/// A CronJob of release 0.4.0 has its own setup script. The variables stand in for its image.
fn the_python_cron_job_runs(client: &Client) {
    let uv = Uv::install();
    let line = format!("cron run report --env=UV_PYTHON={} {}", uv.version, uv.env_flags());
    assert_eq!(complete(client, &line.split(' ').collect::<Vec<_>>()), "alpha 1.0\n");
}

/// Runs `code` with this tree's package, which may attach to `jobs`.
fn run_python(client: &Client, jobs: &[&str], code: &str) -> String {
    let run = |code: &str| {
        let mut command = Command::new(python());
        command.args(["-c", code]).env("PYTHONPATH", top().join("python"));
        Ran::run(command.env("RAFTSMAN_EXECUTABLE", binary("raftsman")).env("KUBECONFIG", client.kubeconfig())).ok()
    };
    // `attach` requires the Python version that recorded the Job, but these outcomes load in any.
    let version = run("import sys; print(*sys.version_info[:2], sep='.', end='')");
    for job in jobs {
        client.patch("job", job, &json!({"metadata": {"labels": {"python.raftsman.io/version": version}}}));
    }
    run(code)
}

fn the_executor_loads_its_outcomes(client: &Client) {
    assert_eq!(run_python(client, &["calls"], ATTACH), "12\n6\nZeroDivisionError\n4\n");
}

#[test]
fn python_results_are_instances_of_the_classes_of_the_script() {
    let _turn = LIGHT.take();
    // Release 0.5.0 is the first that has them.
    for release in &RELEASES[5..] {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        unpack(release, "dev.tar.gz", &data);
        let (_daemon, _) = dev(dir.path(), &data);
        let printed = run_python(&Client::at(&data, "project"), &["points", "tags"], ATTACH_WITH_CLASSES);
        assert_eq!(printed, "Tag {'text': 'red'}\n");
    }
}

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
        the_retired_job_is_usable(&client);
        the_python_cron_job_runs(&client);
        the_executor_loads_its_outcomes(&client);
    }
}

/// Runs a command that creates a Job, and returns the logs of that Job once it is complete.
fn complete(client: &Client, args: &[&str]) -> String {
    let created = client.raftsman(&[args, &["-o=name"]].concat()).ok();
    let (_, name) = created.trim().split_once('/').unwrap();
    client.wait_for_job(name, "Complete", seconds(120));
    client.kubectl(&["logs", &format!("job/{name}")]).ok()
}

fn download<const N: usize>(client: &Client, job: &str, files: [&str; N]) -> [String; N] {
    let dir = tempfile::tempdir().unwrap();
    client.raftsman(&["job", "download", job, text(dir.path())]).ok();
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

fn the_retired_job_is_usable(client: &Client) {
    assert_eq!(client.find("job", "retired"), None);
    assert_has(&client.raftsman(&["job", "logs", "retired"]).ok(), &["farewell"]);
    assert_eq!(download(client, "retired", ["out"]), ["farewell\n"]);
    // Its archive has no usage.
    let table = client.raftsman(&["job", "tasks", "retired"]).ok();
    let row = Vec::from_iter(table.lines().nth(1).unwrap().split_whitespace());
    assert!(row[..3] == ["0", "succeeded", "1"] && row[4].ends_with('s') && row[5..8] == ["-"; 3], "{table}");
    // It would wait for a Job that was deleted instead of retired.
    client.create_from(&job("heir", "true", r#""dependsOn": [{"name": "retired"}]"#));
    client.wait_for_job("heir", "Complete", seconds(120));
}

/// The setup script is the release's. The variables stand in for its image.
fn the_python_cron_job_runs(client: &Client) {
    let uv = Uv::install();
    let line = format!("cron run report --env=UV_PYTHON={} {}", uv.version, uv.env_flags());
    assert_eq!(complete(client, &line.split(' ').collect::<Vec<_>>()), "alpha 1.0\n");
}

fn the_executor_loads_its_outcomes(client: &Client) {
    let run = |code: &str| {
        let mut command = Command::new(python());
        command.args(["-c", code]).env("PYTHONPATH", top().join("python"));
        Ran::run(command.env("RAFTSMAN_EXECUTABLE", binary("raftsman")).env("KUBECONFIG", client.kubeconfig())).ok()
    };
    // `attach` requires the Python version that recorded the Job, but these outcomes load in any.
    let version = run("import sys; print(*sys.version_info[:2], sep='.', end='')");
    client.patch("job", "calls", &json!({"metadata": {"labels": {"python.raftsman.io/version": version}}}));
    assert_eq!(run(ATTACH), "12\n6\nZeroDivisionError\n4\n");
}

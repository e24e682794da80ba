//! `raftsman job tasks`, and the time left in `job why`.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::patience::{eventually, seconds};
use tests::process::{Ran, assert_has};

use super::{Job, why};

fn tasks(client: &Client, args: &[&str]) -> Ran {
    client.raftsman(&[&["job", "tasks"], args].concat())
}

/// One field of each row, such as `/outputs/loss`.
fn column(client: &Client, args: &[&str], pointer: &str) -> Value {
    let rows: Vec<Value> = serde_json::from_str(&tasks(client, &[args, &["-o=json"]].concat()).ok()).unwrap();
    rows.iter().map(|row| row.pointer(pointer).cloned().unwrap_or_default()).collect()
}

#[test]
fn the_table_spans_retries_and_is_the_same_after_the_jobs_are_gone() {
    let client = Cluster::shared("tasks-table");
    let script = r#"case $LOSS$FIXED in 9) exit 3 ;; text*) echo done ;; *) echo "{\"loss\": $LOSS}" ;; esac >/dev/termination-log"#;
    let namespace = &client.namespace;
    let flags =
        format!("job run -d -n {namespace} --name=train --image=busybox --memory=64Mi --each=LOSS=10,9,NaN,text");
    client.raftsman(&Vec::from_iter(flags.split(' ').chain(["--", "sh", "-c", script]))).ok();
    client.wait_for_job("train", "Failed", seconds(180));
    assert_eq!(column(&client, &["train", "--state=failed"], "/cause"), json!(["exit 3"]));
    client.raftsman(&["job", "retry", "train", "--env=FIXED=.5", "--memory=128Mi"]).ok();
    client.wait_for_job("train-r1", "Complete", seconds(180));

    assert_eq!(column(&client, &["train", "--sort-by=loss"], "/index"), json!([1, 0, 2, 3]));
    assert_eq!(column(&client, &["train", "--sort-by=LOSS", "--reverse", "--limit=3"], "/index"), json!([0, 1, 3]));
    assert_eq!(column(&client, &["train"], "/attempts"), json!([1, 2, 1, 1]));
    let attempts = ["train", "--index=1", "--attempts"];
    assert_eq!(column(&client, &attempts, "/state"), json!(["failed", "succeeded"]));
    assert_eq!(column(&client, &attempts, "/memoryRequestBytes"), json!([64 << 20, 128 << 20]));
    let cpu_times = column(&client, &["train"], "/cpuMilliseconds");
    assert!(cpu_times.as_array().unwrap().iter().all(Value::is_i64), "{cpu_times}");
    let warnings = tasks(&client, &["train"]).stderr;
    assert_has(&warnings, &["such as index 3, is not a flat JSON object"]);
    assert_eq!(warnings.lines().count(), 1, "{warnings}");
    assert_has(&tasks(&client, &["train", "--sort-by=los"]).fails(2), &["no column \"los\"", "LOSS, loss, output"]);

    let options: [&[&str]; 3] = [&["train"], &["train", "-o=csv"], &["train", "--attempts", "-o=json"]];
    let read = || options.map(|args| tasks(&client, args).ok());
    let before = read();
    client.delete("job", "train-r1");
    client.delete("job", "train");
    for job in ["train", "train-r1"] {
        client.wait_for_pods(job, seconds(120), <[Value]>::is_empty);
    }
    eventually(seconds(60), || match read() {
        after if after == before => Ok(()),
        after => Err(format!("{after:#?} is not {before:#?}")),
    });

    client.kubectl(&["create", "serviceaccount", "reader"]).ok();
    client.kubectl(&["create", "role", "reader", "--verb=get", "--resource=jobs"]).ok();
    let account = format!("--serviceaccount={}:reader", client.namespace);
    client.kubectl(&["create", "rolebinding", "reader", "--role=reader", &account]).ok();
    let mut kubeconfig: Value =
        serde_json::from_str(&client.kubectl(&["config", "view", "--flatten", "-o=json"]).ok()).unwrap();
    kubeconfig["users"][0]["user"] = json!({"token": client.kubectl(&["create", "token", "reader"]).ok().trim()});
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, kubeconfig.to_string()).unwrap();
    let as_reader = ["train", "--kubeconfig", file.path().to_str().unwrap()];
    let warnings = eventually(seconds(60), || match tasks(&client, &as_reader) {
        ran if ran.code == Some(0) => Ok(ran.stderr),
        ran => Err(ran.stderr),
    });
    assert_has(&warnings, &["permission to get pods/log", "cannot read the parameters of tasks"]);
    assert_eq!(column(&client, &as_reader, "/node"), json!([null, null, null, null]));
    assert_eq!(column(&client, &as_reader, "/parameters"), json!([{}, {}, {}, {}]));
}

#[test]
fn a_running_task_has_live_figures_and_the_job_an_estimate() {
    let client = Cluster::shared("tasks-live");
    let spec = json!({"completionMode": "Indexed", "completions": 6, "parallelism": 6});
    client.create(&Job::new("slow", "[ $JOB_COMPLETION_INDEX != 5 ] || exec sleep 600").spec(spec).0);
    eventually(seconds(180), || match why(&client, "slow")["pace"].take() {
        pace if pace["secondsLeft"].is_i64() || pace["stragglerCount"] == 1 => Ok(()),
        pace => Err(pace.to_string()),
    });
    eventually(seconds(60), || match column(&client, &["slow", "--state=running"], "").take() {
        rows if rows[0]["index"] == 5 && rows[0]["silentSeconds"].as_i64() > Some(0) => Ok(()),
        rows => Err(rows.to_string()),
    });
    let unsorted = tasks(&client, &["slow", "--state=succeeded", "--sort-by=loss"]);
    assert_has(&unsorted.stderr, &["sorted by index, because no task has an output yet"]);
    assert_eq!(unsorted.ok().lines().count(), 6);
    client.delete("job", "slow");
}

#[test]
fn a_requeued_pod_without_an_archived_log_is_reported() {
    let client = Cluster::shared("tasks-lost");
    let spec = json!({"completionMode": "Indexed", "completions": 2, "managedBy": "example.com/test"});
    client.create(&Job::new("lost", "true").spec(spec).0);
    let incident = json!({"reason": "NodeFailure", "pods": 1, "lastPod": "lost-0-abcde", "lastIndex": 0});
    let status = json!({"status": {"incidents": [incident]}}).to_string();
    client.kubectl(&["patch", "job", "lost", "--subresource=status", "--type=merge", "-p", &status]).ok();
    assert_has(&tasks(&client, &["lost"]).stderr, &["Pod lost-0-abcde is not among the attempts of index 0"]);
    assert_eq!(tasks(&client, &["lost", "--index=1"]).stderr, "");
}

#[test]
fn the_pages_of_100000_tasks_have_each_index_once() {
    let client = Cluster::shared("tasks-pages");
    let spec = json!({"completionMode": "Indexed", "completions": 100_000, "suspend": true});
    client.create(&Job::new("large", "true").spec(spec).0);
    let table = tasks(&client, &["large"]).ok();
    let indexes = table.lines().skip(1).map(|line| line.split(' ').next().unwrap().parse::<u32>().unwrap());
    assert!(indexes.eq(0..100_000), "{} lines", table.lines().count());
    assert_eq!(column(&client, &["large", "--index=7,99999-200000"], "/index"), json!([7, 99_999]));
}

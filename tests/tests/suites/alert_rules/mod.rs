//! The series of Jobs and CronJobs, and the alerting rules in deploy/, checked with Prometheus' own promtool.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod findings;

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster, Daemon};
use tests::exposition::{Exposition, metrics_of, scrape};
use tests::patience::{eventually, seconds};
use tests::peers::peer;
use tests::process::{Ran, deployed, free_port, top};
use tests::simulated::{job, template};

const RULES: [&str; 2] = ["alerts.yml", "mixin-rules.yml"];

fn promtool(args: &[&str]) -> Command {
    let mut command = Command::new(peer("promtool"));
    command.args(args).current_dir(top().join("deploy"));
    command
}

#[test]
fn the_rules_fire_once_and_use_only_existing_metrics() {
    Ran::run(promtool(&["check", "rules"]).args(RULES)).ok();
    Ran::run(&mut promtool(&["check", "config", "prometheus.yml"])).ok();
    let cases = top().join("tests/tests/suites/alert_rules/cases.yml");
    Ran::run(promtool(&["test", "rules"]).arg(&cases)).ok();

    let cases = std::fs::read_to_string(cases).unwrap();
    let reference = std::fs::read_to_string(top().join("docs/reference/metrics.md")).unwrap();
    let rules = RULES.map(deployed).concat();
    let lines = || rules.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    for alert in lines().filter_map(|line| line.strip_prefix("- alert: ")) {
        assert!(cases.contains(&format!("alertname=\"{alert}\"")), "{alert} has no test");
    }
    let is_metric = |word: &String| ["kube_", "raftsman_", "etcd_"].iter().any(|prefix| word.starts_with(prefix));
    let used: BTreeSet<String> = lines().flat_map(metrics_of).filter(is_metric).collect();
    let unknown: Vec<_> = used.iter().filter(|name| !reference.contains(&format!("| `{name}` |"))).collect();
    assert!(used.len() > 10 && unknown.is_empty(), "not in docs/reference/metrics.md: {unknown:?} of {used:?}");
}

/// A CronJob that keeps none of its Jobs, and has no scheduled run during the test.
fn sweep(simulate: &str) -> Value {
    let job = json!({"backoffLimit": 0, "ttlSecondsAfterFinished": 1, "template": template(simulate)});
    let spec = json!({"schedule": "@every 240h", "timeZone": "Asia/Tokyo", "jobTemplate": {"spec": job}});
    json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "sweep"}, "spec": spec})
}

fn run_sweep(client: &Client, simulate: &str) {
    client.kubectl_with(&["apply", "-f", "-"], &sweep(simulate).to_string()).ok();
    client.raftsman(&["cron", "run", "sweep"]).ok();
}

/// The samples about single objects, as lines.
fn samples(seen: &Exposition) -> BTreeSet<String> {
    let all = seen.families.iter().filter(|(name, _)| is_of_objects(name)).flat_map(|(_, family)| &family.samples);
    all.map(|(series, value)| format!("{series} {value}").replace("namespace=\"default\",", "")).collect()
}

fn is_of_objects(name: &str) -> bool {
    name.starts_with("kube_") || name.starts_with("raftsman_cronjob_")
}

/// Waits until both processes export the same, including these samples, and nothing about a run of `sweep`.
#[track_caller]
fn expect(addresses: &[String; 2], expected: &[&str]) -> Exposition {
    eventually(seconds(120), || {
        let (first, second) = (scrape(&addresses[0])?, scrape(&addresses[1])?);
        let lines = samples(&first);
        let missing: Vec<_> = expected.iter().filter(|line| !lines.contains(**line)).collect();
        let has_run = lines.iter().any(|line| line.contains("job_name=\"sweep"));
        let is_right = missing.is_empty() && !has_run && lines == samples(&second);
        if is_right { Ok(first) } else { Err(format!("{missing:?} are missing from {lines:#?}")) }
    })
}

#[test]
fn leader_and_standby_export_the_same_series_of_jobs_and_cron_jobs() {
    let addresses = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
    let cluster = Cluster::start(&["--runtime", "simulated", "--listen-metrics", &addresses[0]]);
    let (client, directory) = (cluster.client(), tempfile::tempdir().unwrap());
    let args = ["controllers", "--kubeconfig", &client.kubeconfig(), "--listen-metrics", &addresses[1]];
    let _standby = Daemon::start(directory.path(), "standby", &args);
    let items = [
        job("failed", "exit=1", json!({"backoffLimit": 0})),
        job("done", "exit=0", json!({"completions": 2})),
        job("running", "run=1h", json!({"activeDeadlineSeconds": 7200})),
    ];
    client.create(&json!({"apiVersion": "v1", "kind": "List", "items": items}));
    run_sweep(&client, "exit=7");
    let seen = expect(
        &addresses,
        &[
            r#"kube_job_failed{job_name="failed",condition="true"} 1"#,
            r#"kube_job_failed{job_name="failed",condition="false"} 0"#,
            r#"kube_job_status_failed{job_name="failed",reason="BackoffLimitExceeded"} 1"#,
            r#"kube_job_owner{job_name="failed",owner_kind="",owner_name="",owner_is_controller=""} 1"#,
            r#"kube_job_complete{job_name="done",condition="true"} 1"#,
            r#"kube_job_status_succeeded{job_name="done"} 2"#,
            r#"kube_job_status_failed{job_name="done"} 0"#,
            r#"kube_job_status_active{job_name="running"} 1"#,
            r#"kube_job_spec_active_deadline_seconds{job_name="running"} 7200"#,
            r#"kube_cronjob_info{cronjob="sweep",schedule="@every 240h",concurrency_policy="Allow",timezone="Asia/Tokyo"} 1"#,
            r#"raftsman_cronjob_last_run_failed{cronjob="sweep"} 1"#,
        ],
    );
    assert_eq!(seen.faults, Vec::<String>::new());
    assert_eq!(seen.value("kube_job_failed", "\"done\""), None);
    let time = |name: &str| seen.value(name, "sweep").unwrap();
    assert_eq!(time("kube_cronjob_next_schedule_time") - time("kube_cronjob_created"), 240.0 * 3600.0);
    assert!(time("raftsman_cronjob_last_failure_timestamp_seconds") >= time("kube_cronjob_created"));

    // Exit code 3 is for advice on names, which some of etcd's do not follow. A malformed scrape gives 1.
    let text = client.get_raw("/metrics").unwrap();
    let checked = Ran::with_input(&mut promtool(&["check", "metrics"]), text.as_bytes());
    assert!(text.contains("kube_job_failed{") && matches!(checked.code, Some(0 | 3)), "{checked}");
    assert!(!checked.stderr.lines().chain(checked.stdout.lines()).any(is_of_objects), "{checked}");

    run_sweep(&client, "exit=0");
    expect(&addresses, &[r#"raftsman_cronjob_last_run_failed{cronjob="sweep"} 0"#]);
}

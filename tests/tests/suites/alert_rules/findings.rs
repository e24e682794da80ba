//! The health findings on their way from a fault to an alert.

use api::findings::{Kind, Severity};
use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::exposition::scrape;
use tests::patience::{eventually, seconds};
use tests::process::{Ran, assert_has, deployed, free_port, text, top};
use tests::small_disk::SmallDisk;

use super::promtool;

/// The warnings that raise no alert through `raftsman_health_findings`.
const SILENT: [Kind; 11] = [
    // These have rules on other metrics.
    Kind::ClusterNearlyFull,
    Kind::FilesNearlyFull,
    Kind::NodeNotReady,
    // These can be intended, or caused by a user's Job.
    Kind::BackupNotConfigured,
    Kind::MixedNetworkModes,
    Kind::NodeCondition,
    Kind::NodeFailingPods,
    Kind::RecoveryKeyUnconfirmed,
    Kind::RegistryRateLimited,
    Kind::RotationUnfinished,
    Kind::SettingsDiffer,
];

/// A promtool test in which this is the only finding.
fn case(kind: Kind) -> Value {
    let labels = format!(r#"kind="{}", severity="{}", subject="node/x""#, kind.name(), kind.severity().name());
    let fault = match kind {
        _ if kind.is_monitored() => {
            json!({"series": format!("raftsman_health_findings{{{labels}}}"), "values": "1x40"})
        }
        // No server can report these about itself. Prometheus sees what the CLI sees: a server that does not respond.
        Kind::APIUnavailable | Kind::AddressLost => {
            json!({"series": r#"up{job="raftsman", instance="b"}"#, "values": "0x40"})
        }
        _ => json!({"series": "unrelated", "values": "0"}),
    };
    let expected = match kind.severity() {
        Severity::Error => json!([{"labels": r#"{severity="critical"}"#, "value": 1}]),
        Severity::Warning if SILENT.contains(&kind) || !kind.is_monitored() => json!([]),
        Severity::Warning => json!([{"labels": r#"{severity="warning"}"#, "value": 1}]),
    };
    // promtool reports a failure by its expression.
    let firing = format!(r#"count by (severity) (ALERTS{{alertstate="firing"}}) # {}"#, kind.name());
    json!({
        "interval": "1m",
        "input_series": [{"series": r#"up{job="raftsman", instance="a"}"#, "values": "1x40"}, fault],
        "promql_expr_test": [{"expr": firing, "eval_time": "35m", "exp_samples": expected}],
    })
}

#[test]
fn every_kind_is_documented_and_raises_one_alert_unless_it_is_advice() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("cases.json");
    let cases = Vec::from_iter(Kind::ALL.iter().copied().map(case));
    let file = json!({"rule_files": ["alerts.yml"], "evaluation_interval": "5m", "tests": cases});
    std::fs::write(directory.path().join("alerts.yml"), deployed("alerts.yml")).unwrap();
    std::fs::write(&path, file.to_string()).unwrap();
    Ran::run(&mut promtool(&["test", "rules", text(&path)])).ok();

    let reference = std::fs::read_to_string(top().join("docs/reference/diagnostics.md")).unwrap();
    for kind in Kind::ALL {
        let name = format!("`{}`", kind.name());
        let level = format!("| {:?} |", kind.severity());
        assert!(reference.lines().any(|row| row.contains(&name) && row.contains(&level)), "{name} has no row");
    }
}

#[test]
fn a_full_disk_is_in_the_status_and_in_the_metric() {
    let address = format!("127.0.0.1:{}", free_port());
    let flags =
        ["--runtime", "simulated", "--files-min-free=1Ei", "--log-archive-min-free=0", "--listen-metrics", &address];
    let cluster = Cluster::start(&flags);
    eventually(seconds(90), || {
        let labels = r#"kind="ServerDiskFull",severity="error",subject="server/"#;
        scrape(&address)?.value("raftsman_health_findings", labels).ok_or_else(|| "no such series".to_owned())
    });

    let status = cluster.client().raftsman(&["status", "-o", "json"]);
    assert_eq!(status.code, Some(1), "{status}");
    let report: Value = serde_json::from_str(&status.stdout).unwrap();
    let error = &report["errors"][0];
    assert_eq!(error["reason"], "ServerDiskFull");
    assert_has(&error.to_string(), &["\"server/dev", "/files on server dev", "--files-min-free"]);
}

#[test]
fn a_directory_of_files_that_takes_no_writes_is_an_error_until_its_repair() {
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(&directory.path().join("disk"), "size=1g");
    let files = disk.path().join("files");
    let cluster = Cluster::start(&["--runtime", "simulated", "--files", text(&files), "--files-min-free=0"]);
    let client = cluster.client();
    for is_read_only in [true, false] {
        disk.set_read_only(is_read_only);
        eventually(seconds(60), || {
            let status = client.raftsman(&["status", "-o", "json"]).stdout;
            if status.contains("ServerDiskReadOnly") == is_read_only { Ok(()) } else { Err(status) }
        });
    }
}

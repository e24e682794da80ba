//! `raftsman status` on healthy and on broken clusters.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::process::Command;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmRequest, AlarmType};
use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds, until_ok, wait_for_text};
use tests::process::{Ran, assert_has, binary, text};
use tests::store_client::block_on;
use tests::team::{self, Team};

fn run(args: &[&str]) -> Ran {
    Ran::run(Command::new(binary("raftsman")).arg("status").args(args).env_remove("KUBECONFIG"))
}

/// Waits for a report with this exit code for which `holds` is true.
#[track_caller]
fn report(args: &[&str], code: i32, holds: impl Fn(&Value) -> bool) -> Value {
    eventually(seconds(90), || {
        let ran = run(&[args, &["-o", "json"]].concat());
        let report: Value = serde_json::from_str(&ran.stdout).map_err(|_| ran.to_string())?;
        if ran.code == Some(code) && holds(&report) { Ok(report) } else { Err(ran.to_string()) }
    })
}

/// One field of each item of a section.
fn column(report: &Value, section: &str, field: &str) -> Value {
    report[section].as_array().into_iter().flatten().map(|item| item[field].clone()).collect()
}

fn has(report: &Value, section: &str, reason: &str) -> bool {
    column(report, section, "reason").as_array().unwrap().contains(&json!(reason))
}

#[test]
fn a_dev_cluster_has_no_warnings() {
    let kubeconfig = Cluster::shared("status").kubeconfig();
    let report = report(&["--kubeconfig", &kubeconfig], 0, |report| column(report, "nodes", "ready") == json!([true]));
    assert_eq!(column(&report, "members", "role"), json!(["leader"]));
    assert!(!has(&report, "warnings", "Backup") && !has(&report, "warnings", "RecoveryKeyUnconfirmed"), "{report}");
    assert_eq!(report["unavailable"], json!({}));
}

#[test]
fn it_shows_alarms_and_lost_members_also_without_a_quorum() {
    let mut group = Members::start_with(Setup { nodes: vec!["n1".into()], ..Setup::of(Program::Server) });
    let _agent = group.agent("n1");
    let admin = group.admin(0, "default");
    let (kubeconfig, pki, store) = (admin.kubeconfig(), group.pki().join("a"), group.client_url(0));
    let api = ["--kubeconfig", &kubeconfig];
    let direct = ["--pki-dir", pki.to_str().unwrap(), "--store-endpoints", &store];
    let healthy = report(&api, 0, |report| column(report, "nodes", "ready") == json!([true]));
    assert_eq!(column(&healthy, "members", "health"), json!(["healthy", "healthy", "healthy"]));
    assert_eq!((&healthy["encryption"]["enabled"], &healthy["recoveryKey"]), (&json!(false), &Value::Null));
    assert!(
        has(&healthy, "warnings", "Backup") && column(&healthy, "certificates", "kind").to_string().contains("Server")
    );
    assert!(run(&[&api[..], &["--strict"]].concat()).fails(1).contains("--strict"));
    run(&["--kubeconfig", group.pki().join("node-n1.kubeconfig").to_str().unwrap()]).fails(4);

    let member_id = u64::from_str_radix(healthy["members"][1]["id"].as_str().unwrap(), 16).unwrap();
    let alarm = AlarmRequest { action: AlarmAction::Activate.into(), member_id, alarm: AlarmType::Corrupt.into() };
    eventually(seconds(60), || match std::fs::read_to_string(group.data_dir(1).join("members.json")) {
        Ok(known) if (0..3).all(|index| known.contains(&group.client_url(index))) => Ok(()),
        other => Err(format!("{other:?}")),
    });
    group.kill(1);
    report(&api, 1, |report| report["quorum"] == true && report["members"][1]["health"] == "unreachable");
    block_on(async { group.store(0).maintenance().alarm(alarm).await }).unwrap();
    report(&api, 1, |report| report["alarms"] == json!([{"member": "b", "alarm": "CORRUPT"}]));

    // The list in a stopped server's data directory leads to the other members.
    let (data, own_pki) = (group.data_dir(1), group.pki().join("b"));
    let local = ["--data-dir", data.to_str().unwrap(), "--pki-dir", own_pki.to_str().unwrap()];
    report(&local, 1, |report| report["quorum"] == true && report["source"] == "store");

    group.kill(2);
    for args in [&api[..], &direct[..]] {
        let report = report(args, 1, |report| has(report, "errors", "NoQuorum"));
        assert_eq!(column(&report, "members", "health"), json!(["unhealthy", "unreachable", "unreachable"]));
        assert_eq!(column(&report, "nodes", "name"), json!(["n1"]));
    }
    let series = [
        r#"raftsman_health_findings{kind="NoQuorum",severity="error",subject=""} 1"#,
        r#"raftsman_health_findings{kind="MemberDown",severity="error",subject="server/c"} 1"#,
    ];
    wait_for_text(&series, || admin.get_raw("/metrics").unwrap_or_default());

    group.kill(0);
    let stopped = run(&[&api[..], &direct[..]].concat());
    assert_eq!(stopped.code, Some(3), "{stopped}");
    for expected in
        ["Members:       unknown", "Certificates:  first expiry", "Error: cannot reach the store", "Not checked:"]
    {
        assert!(stopped.stdout.contains(expected), "{stopped}");
    }

    group.launch(1);
    let waiting =
        report(&local, 3, |report| report["members"][1]["error"].to_string().contains("waiting for a quorum"));
    assert_eq!(column(&waiting, "members", "name"), json!(["a", "b", "c"]));
}

#[test]
fn it_shows_backups_and_expired_certificates_of_a_stopped_server() {
    let server_flags = vec!["--certificate-lifetime".to_owned(), "20s".to_owned()];
    let mut team = Team::start_with(team::Setup { server_flags, ..team::Setup::default() });
    let data = team.data_dir("a");
    let args = ["--data-dir", data.to_str().unwrap()];
    let running = report(&args, 0, |report| report["backup"]["onlyLocal"] == true);
    assert!(column(&running, "warnings", "message").to_string().contains("snapshots are only local"), "{running}");

    team.stop("a");
    let stopped = report(&args, 3, |report| report["nodes"].is_null());
    assert_eq!(stopped["backup"]["location"], running["backup"]["location"]);
    let expired = report(&args, 3, |report| has(report, "errors", "CertificateExpired"));
    assert!(column(&expired, "errors", "message").to_string().contains("certificate renew"), "{expired}");
}

#[test]
fn it_names_the_server_that_differs_and_the_backup_of_a_removed_one_is_replaced() {
    let server_flags = vec!["--snapshot-schedule=@yearly".to_owned()];
    let mut team = Team::prepare(team::Setup { server_flags, ..team::Setup::default() });
    let (provider, secret) = (team.api_url("stopped-provider"), team.folder().join("secret"));
    std::fs::write(&secret, "hunter2").unwrap();
    team.init("a", &["--oidc-issuer-url", &provider, "--oidc-client-id=x", "--oidc-client-secret-file", text(&secret)]);
    report(&["--data-dir", text(&team.data_dir("a"))], 0, |report| report["backup"]["server"] == "a");
    team.join_server("b", &["--history-retention=7d", "--reserve-after=60s"]);
    let (admin, data) = (team.admin_at("b"), team.data_dir("b"));
    let args = ["--data-dir", text(&data)];
    let found =
        report(&args, 0, |it| has(it, "warnings", "ProviderUnreachable") && has(it, "warnings", "SettingsDiffer"))
            .to_string();
    let issuer = format!("--oidc-issuer-url differs between servers ({provider} on a; not set on b)");
    assert_has(&found, &[&issuer, "--history-retention differs", "may fail on server a"]);
    assert!(found.matches("SettingsDiffer").count() == 2 && !found.contains("hunter2"), "{found}");

    let parts = [json!({"alg": "RS256"}), json!({"iss": provider}), json!("signature")];
    let token = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    assert_has(&admin.kubectl_as(&token, &["get", "--raw", "/api"]).fails(1), &["--oidc-issuer-url"]);

    team.stop("b");
    team.start_as("b", &["server"]);
    report(&args, 0, |report| report.to_string().matches("SettingsDiffer").count() == 1);

    until_ok(|| admin.raftsman(&["member", "remove", "a"]));
    team.kill("a");
    let left = report(&args, 0, |report| report["backup"]["server"] == "b");
    assert!(!has(&left, "warnings", "SettingsDiffer") && !has(&left, "warnings", "ProviderUnreachable"), "{left}");
    assert!(std::fs::exists(left["backup"]["location"].as_str().unwrap()).unwrap());
}

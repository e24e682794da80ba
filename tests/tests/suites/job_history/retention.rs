//! Records in the store: limits, several servers, upgrades, restores and etcd.

use std::process::Command;

use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmRequest, AlarmType};
use serde_json::json;
use tests::cluster::{Client, Daemon};
use tests::exposition::Exposition;
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary};
use tests::store_client::block_on;

use super::{create_and_delete, fail, history, idle_job, idle_jobs, owner, results, wait_for_results};

fn metric(client: &Client, name: &str, label: &str) -> f64 {
    Exposition::parse(&client.get_raw("/metrics").unwrap()).value(name, label).unwrap()
}

/// Waits until the store has this many keys of the history.
#[track_caller]
fn wait_for_keys(members: &Members, expected: usize) {
    eventually(seconds(120), || {
        let keys = members.etcdctl([0], &["get", "/raftsman.io/history/", "--prefix", "--keys-only"]).ok();
        if keys.split_whitespace().count() == expected { Ok(()) } else { Err(keys) }
    });
}

#[test]
fn a_flood_displaces_only_its_own_records() {
    let flags = ["--history-max-size", "100Ki"].map(str::to_owned).to_vec();
    let mut members = Members::start_with(Setup { count: 2, flags, ..Setup::of(Program::Server) });
    let (first, second) = (members.admin(0, "default"), members.admin(1, "default"));
    wait_for_version(&first);
    let quiet = members.admin(0, "quiet");
    quiet.create_namespace();
    create_and_delete(&quiet, &idle_jobs("once", 3), 1);
    let (nightly, mut runs) = (owner(&first, "nightly"), idle_jobs("nightly", 30));
    runs.iter_mut().for_each(|run| run["metadata"]["ownerReferences"] = nightly.clone());
    create_and_delete(&first, &runs, 30);
    let mut flood = idle_jobs("flood", 300);
    for (number, job) in flood.iter_mut().enumerate() {
        job["spec"]["template"]["spec"]["containers"][0]["args"] = json!([number.to_string()]);
    }
    // Records of one Commit are equally old, so the oldest and the newest get Commits of their own.
    for jobs in [&flood[..1], &flood[1..299], &flood[299..]] {
        create_and_delete(&first, jobs, 50);
    }
    eventually(seconds(120), || match metric(&second, "raftsman_history_size_bytes", "") {
        size if size <= 102_400.0 && history(&second, &["--limit", "0"]).len() < 200 => Ok(()),
        size => Err(format!("{size} bytes")),
    });

    assert_eq!(members.stop(1), Some(0));
    members.restart(1);
    assert_eq!(history(&second, &["--cron", "nightly"]).len(), 30);
    assert_eq!(history(&members.admin(1, "quiet"), &[]).len(), 3);
    assert_eq!((history(&second, &["flood-0"]).len(), history(&second, &["flood-299"]).len()), (0, 1));
    // Each flood record has a template of its own, and the others have one for each namespace.
    let keys = |flood: usize| 2 * flood + 30 + 1;
    let left = history(&second, &["--limit", "0"]).len() - 30;
    wait_for_keys(&members, keys(left) + 3 + 1);
    first.start_delete("namespace", "quiet");
    wait_for_keys(&members, keys(left));
}

/// A new cluster of several members raises its version once all have started.
fn wait_for_version(client: &Client) {
    let job = idle_job("probe").to_string();
    let args = ["create", "--dry-run=server", "-f", "-", "-o", "jsonpath={.status.createdBy}"];
    eventually(seconds(120), || match client.kubectl_with(&args, &job).ok() {
        creator if creator.is_empty() => Err("the cluster version is still 1".to_owned()),
        _ => Ok(()),
    });
}

#[test]
fn a_job_from_before_the_upgrade_is_recorded_at_its_deletion_restored_and_expired() {
    let mut members = Members::prepare(Setup { count: 1, ..Setup::of(Program::Server) });
    let start = |members: &mut Members, flags: &[&str]| {
        members.kill(0);
        members.launch_as(0, "new", flags, &[]);
        members.wait_ready(0);
    };
    start(&mut members, &["--max-cluster-version", "1"]);
    let client = members.admin(0, "default");
    client.create(&idle_job("old"));
    fail(&client, "old", json!({}));
    start(&mut members, &["--quota-backend-bytes", "67108864"]);
    wait_for_version(&client);
    assert_eq!(results(&client, &[]), [""; 0]);
    client.delete("job", "old");
    assert_eq!(results(&client, &[]), ["old Failed"]);
    eventually(seconds(60), || match metric(&client, "raftsman_history_limit_bytes", "") as u64 {
        0x80_0000 => Ok(()),
        limit => Err(format!("{limit} is not an eighth of the quota")),
    });

    let snapshot = members.folder().join("snapshot").display().to_string();
    members.etcdctl([0], &["snapshot", "save", &snapshot]).ok();
    members.kill(0);
    std::fs::remove_dir_all(members.data_dir(0).join("store")).unwrap();
    let mut restore = Command::new(binary("raftsman"));
    restore.args(["snapshot", "restore", "--paused", "--name", "a", &snapshot, "--data-dir"]).arg(members.data_dir(0));
    Ran::run(&mut restore).ok();
    start(&mut members, &[]);
    assert_eq!(results(&client, &[]), ["old Failed"]);

    start(&mut members, &["--history-retention", "1s"]);
    wait_for_results(&client, &[], &[]);
    eventually(seconds(120), || {
        let pruned = metric(&client, "raftsman_history_pruned_total", "age");
        let size = metric(&client, "raftsman_history_size_bytes", "");
        if (pruned, size) == (1.0, 0.0) { Ok(()) } else { Err(format!("{pruned} pruned, {size} bytes left")) }
    });
}

#[test]
fn on_etcd_records_fit_its_limits_and_do_not_block_deletions_under_an_alarm() {
    let etcd = Members::start_with(Setup { count: 1, ..Setup::of(Program::Etcd) });
    let (pki, api) = (etcd.pki().join(etcd.name(0)).display().to_string(), format!("{}:6443", etcd.host(0)));
    let args = ["apiserver", "--pki-dir", &pki, "--listen-api", &api, "--store-endpoints", &etcd.client_url(0)];
    let _server = Daemon::start(etcd.folder(), "apiserver", &args);
    let client = etcd.admin(0, "default");
    wait_for_version(&client);
    create_and_delete(&client, &idle_jobs("together", 99), 99);
    create_and_delete(&client, &idle_jobs("apart", 100), 1);
    assert_eq!(history(&client, &["--limit", "0"]).len(), 199);
    wait_for_keys(&etcd, 200);

    client.create(&idle_job("last"));
    block_on(async {
        let store = etcd.store(0);
        let member_id = store.status().await.unwrap().header.unwrap().member_id;
        let alarm = AlarmRequest { action: AlarmAction::Activate.into(), member_id, alarm: AlarmType::Nospace.into() };
        store.maintenance().alarm(alarm).await.unwrap();
    });
    client.delete("job", "last");
    assert_eq!(metric(&client, "raftsman_history_dropped_total", "alarm"), 1.0);
    assert_eq!(history(&client, &["--limit", "0"]).len(), 199);
}

//! The limits of the Job history by size and age, across servers and a restore.

use std::process::Command;
use std::time::Instant;

use proto::batch_v1::Job;
use serde_json::{Value, json};
use tests::connection::Request;
use tests::job_history::{create_and_delete, history, idle_job, idle_jobs, metric, owner, results, wait_for_keys};
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary};
use tests::sim::scenario;
use tests::store_client::block_on;

use crate::rules::assert_elapsed;

#[test]
fn a_flood_displaces_only_its_own_records() {
    scenario(|| {
        let flags = ["--history-max-size", "100Ki"].map(str::to_owned).to_vec();
        let mut members = Members::start_with(Setup { count: 2, flags, ..Setup::of(Program::Server) });
        let (first, second) = (members.admin(0, "default"), members.admin(1, "default"));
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
        eventually(seconds(15), || match metric(&second, "raftsman_history_size_bytes", "") {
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
    });
}

#[test]
fn a_job_that_release_0_1_finished_is_recorded_at_its_deletion_restored_and_expired() {
    scenario(|| {
        let mut members = Members::prepare(Setup { count: 1, ..Setup::of(Program::Server) });
        let start = |members: &mut Members, flags: &[&str]| {
            members.kill(0);
            members.launch_as(0, "new", flags, &[]);
            members.wait_ready(0);
        };
        start(&mut members, &[]);
        let client = members.admin(0, "default");
        let dry_run = Request::write("POST", "/apis/batch/v1/namespaces/default/jobs?dryRun=All", &idle_job("old"));
        let mut old: Value = serde_json::from_str(&dry_run.call(client.kubeconfig().as_ref()).unwrap()).unwrap();
        // That release wrote no record, and no `createdBy`.
        let condition = |kind| json!({"type": kind, "status": "True", "reason": "BackoffLimitExceeded"});
        let conditions = ["FailureTarget", "Failed"].map(condition);
        old["status"] = json!({"conditions": conditions, "startTime": "2026-01-01T00:00:00Z"});
        block_on(async { members.store(0).put_object::<Job>(&old).await }).unwrap();
        start(&mut members, &["--quota-backend-bytes", "67108864"]);
        assert_eq!(results(&client, &[]), [""; 0]);
        client.delete("job", "old");
        let recorded = Instant::now();
        assert_eq!(results(&client, &[]), ["old Failed"]);
        eventually(seconds(15), || match metric(&client, "raftsman_history_limit_bytes", "") as u64 {
            0x80_0000 => Ok(()),
            limit => Err(format!("{limit} is not an eighth of the quota")),
        });

        let snapshot = members.folder().join("snapshot").display().to_string();
        let mut save = Command::new(binary("raftsman"));
        save.args(["snapshot", "save", "--store-endpoints", &members.client_url(0), &snapshot]);
        Ran::run(save.arg("--pki-dir").arg(members.pki().join("a"))).ok();
        members.kill(0);
        std::fs::remove_dir_all(members.data_dir(0).join("store")).unwrap();
        let mut restore = Command::new(binary("raftsman"));
        restore
            .args(["snapshot", "restore", "--paused", "--name", "a", &snapshot, "--data-dir"])
            .arg(members.data_dir(0));
        Ran::run(&mut restore).ok();
        start(&mut members, &[]);
        assert_eq!(results(&client, &[]), ["old Failed"]);

        start(&mut members, &["--history-retention", "20s"]);
        eventually(seconds(35), || {
            let pruned = metric(&client, "raftsman_history_pruned_total", "age");
            let size = metric(&client, "raftsman_history_size_bytes", "");
            if (pruned, size) == (1.0, 0.0) { Ok(()) } else { Err(format!("{pruned} pruned, {size} bytes left")) }
        });
        // The pruner scans every ten seconds.
        assert_elapsed(recorded, 19.0..32.0);
        assert_eq!(results(&client, &[]), [""; 0]);
    });
}

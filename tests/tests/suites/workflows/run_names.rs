//! Every command takes a name or `cronjob/NAME` to mean the same runs, whether they exist or are only in the history.

use std::time::Duration;

use tests::process::assert_has;

use super::user::User;

impl User {
    /// Leaves only the record of a finished Job.
    fn delete(&self, job: &str) {
        self.client.delete("job", job);
        self.client.wait_until_gone("job", job, Duration::from_secs(60));
    }

    /// The lines that `job logs` prints, sorted and without their prefixes.
    fn logs(&self, arguments: &str) -> String {
        let printed = self.sh(&format!("r job logs {arguments}")).ok();
        let mut lines = Vec::from_iter(printed.lines().map(|line| line.rsplit("] ").next().unwrap()));
        lines.sort_unstable();
        lines.join(" ")
    }
}

#[test]
fn a_cron_job_means_its_latest_scheduled_time_and_not_the_latest_backfill() {
    let user = User::new("run-names-cron");
    let script = "echo ${CRONJOB_SCHEDULED_TIME%T*}$MANUAL | tee day";
    user.sh(&format!("r cron create report --schedule '0 2 29 2 *' --image busybox --collect day -- sh -c '{script}'"))
        .ok();
    assert_has(&user.sh("r job download cronjob/report").fails(1), &["has no runs"]);
    for day in ["2024-02-29", "2020-02-29"] {
        user.sh(&format!("r cron backfill report --from {day}T00:00 --to {day}T23:00; r job watch --all")).ok();
    }
    let downloaded = user.sh("r job download cronjob/report out");
    assert_has(&downloaded.stderr, &["of CronJob report, scheduled for 2024-02-29"]);
    assert_eq!(user.sh("cat out/day").ok(), "2024-02-29\n");
    assert_eq!(user.sh("r cron logs report; r job logs cronjob/report").ok(), "2024-02-29\n2024-02-29\n");
    assert_has(&user.sh("r job why cronjob/report").ok(), &["Scheduled: 2024-02-29"]);
    assert_has(&user.sh("r job watch cronjob/report cj/report").stderr, &["scheduled for 2024-02-29"]);

    // The number in this name is not a scheduled time.
    user.sh("r cron run report --follow --name try-2 -e MANUAL=manual").ok();
    user.delete("try-2");
    assert_has(&user.sh("r job download cronjob/report manual >&2; cat manual/day").ok(), &["manual"]);
    assert_has(&user.sh("r job why cronjob/report").ok(), &["/try-2 (deleted"]);
}

#[test]
fn a_success_is_shown_beside_its_failed_rerun() {
    let user = User::new("run-names-rerun");
    user.sh(r#"r job run --name model --image busybox --collect m -- sh -c '[ -z "$BUG" ] && echo good > m'"#).ok();
    let uid = user.client.get("job", "model")["metadata"]["uid"].as_str().unwrap().to_owned();
    user.sh("r job retry model --rerun -e BUG=1; r job watch model").fails(1);
    let both = ["Job model succeeded, and its rerun model-r1 has failed", "raftsman job download model", &uid];
    let check = || {
        assert_has(&user.sh("r job why model").ok(), &["State:     Complete", "Retried:   model-r1 (Failed)"]);
        assert_has(&user.sh("r job why model").ok(), &both);
        assert_has(&user.sh("r job why model-r1").ok(), &both);
        assert_has(&user.sh("r job download model").fails(1), &both);
        let listed = user.sh("r job download model --list");
        assert_has(&listed.stderr, &both);
        assert_has(&listed.ok(), &["result", " model "]);
        assert_eq!(user.sh(&format!("r job download model --uid {uid} >&2; cat model/m; rm -r model")).ok(), "good\n");
    };
    check();
    user.delete("model");
    user.delete("model-r1");
    check();
    let waiting = user.sh("r job run -d --after model --image busybox -- true");
    assert_has(&waiting.stderr, &["Job model was deleted (Complete)"]);
}

#[test]
fn the_logs_of_a_sweep_span_its_retries() {
    let user = User::new("run-names-sweep");
    let script = "echo $N:try$TRY; [ $N -le $TRY ]";
    user.sh(&format!("r job run -d --name sweep --image busybox --each N=1,2,3 -e TRY=1 -- sh -c '{script}'")).ok();
    user.sh("r job watch sweep").fails(1);
    user.sh("r job retry sweep -e TRY=2; r job watch sweep").fails(1);
    user.sh("r job retry sweep -e TRY=3; r job watch sweep").ok();
    let check = || {
        for (arguments, expected) in [
            ("sweep", "1:try1 2:try2 3:try3"),
            ("sweep -f", "1:try1 2:try2 3:try3"),
            ("sweep --index 0", "1:try1"),
            ("sweep --index 1 -f", "2:try2"),
            ("sweep-r1 --exact", "2:try2 3:try2"),
        ] {
            assert_eq!(user.logs(arguments), expected, "{arguments}");
        }
    };
    check();
    user.delete("sweep");
    user.delete("sweep-r1");
    check();
    user.sh("r job retry sweep --rerun -e TRY=4; r job watch sweep").ok();
    assert_eq!(user.logs("sweep"), "1:try4 2:try4 3:try4");
}

//! `--max-memory` and `--stall-timeout`, with real containers and cgroups.

use serde_json::json;
use tests::jobs::ends;
use tests::process::assert_has;

use super::user::User;

/// A child process takes `$NEED` MiB.
const ALLOCATE: &str = "dd if=/dev/zero of=/dev/null bs=${NEED}M count=1 2>/dev/null; echo limit $(JOB_MEMORY_MIB)";

fn six_tasks_complete_after_three_kills(user: &User, flags: &str) {
    user.says("r job run -d --name next --after align --image busybox -- true");
    let run = format!("r job run --name align --each NEED=1,100,2,3,200,4 --memory 64Mi --max-memory 256Mi {flags}");
    let output = user.says(&format!("{run} --image busybox -- sh -c '{ALLOCATE}'"));
    assert_has(&output, &["index 1 (NEED=100) ran out of memory at 64Mi, and runs again with 128Mi", "limit 256"]);
    ends(&user.client, "next", "Complete");
    let status = &user.client.get("job", "align")["status"];
    assert_eq!((status["incidents"][0]["pods"].as_i64(), status["failed"].as_i64()), (Some(3), None), "{status}");
    assert_eq!(user.client.list("pods", "job-name=next").len(), 1);
}

#[test]
fn tasks_that_run_out_of_memory_get_more() {
    let user = User::new("recovery-memory");
    six_tasks_complete_after_three_kills(&user, "");
    assert_has(&user.says("r job why align"), &["2 of 6 tasks needed more memory: 1 got 128Mi, 1 got 256Mi"]);
}

#[test]
fn queued_tasks_that_run_out_of_memory_get_more() {
    let user = User::new("recovery-memory-queue");
    user.says("r queue create $NS --memory 512Mi");
    let too_much = user.sh("r job run --queue $NS --memory 64Mi --max-memory 1Gi --image busybox -- true");
    assert_has(&too_much.stderr, &["no task could get 1Gi", "512Mi"]);
    six_tasks_complete_after_three_kills(&user, "--queue $NS");
    user.client.kubectl(&["delete", "job", "align"]).ok();
    assert_has(&user.says("r job why align"), &["2 of 6 tasks needed more memory"]);
}

#[test]
fn at_the_maximum_a_retry_continues_from_the_size_that_was_reached() {
    let user = User::new("recovery-memory-retry");
    let run = format!(
        "r job run --name big -e NEED=100 --memory 32Mi --max-memory 64Mi --image busybox -- sh -c '{ALLOCATE}'"
    );
    assert_has(&user.sh(&run).fails(137), &["runs again with 64Mi", "raise --max-memory"]);
    assert_has(&user.says("r job why big || true"), &["--max-memory 128Mi"]);
    assert_has(&user.says("r job retry big --max-memory 128Mi; r job logs -f big"), &["limit 128"]);
    ends(&user.client, "big-r1", "Complete");
    assert_eq!(user.client.list("pods", "job-name=big-r1").len(), 2);
    user.sh("r job run --name own --memory 32Mi --max-memory 64Mi --image busybox -- sh -c 'exit 137'").fails(137);
    assert_eq!(user.client.list("pods", "job-name=own").len(), 1, "exit 137 is no OOM kill");
}

#[test]
fn a_maximum_that_can_never_be_reached_creates_nothing() {
    let user = User::new("recovery-memory-bounds");
    let limits = json!({"limits": [{"type": "Container", "max": {"memory": "1Gi"}}]});
    user.client.create(&json!({"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "l"}, "spec": limits}));
    let quota = json!({"hard": {"requests.memory": "512Mi"}});
    user.client.create(&json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q"}, "spec": quota}));
    for (command, expected) in [
        ("job run --memory 1Gi --max-memory 512Mi", "must be at least the memory limit of container main (1Gi)"),
        ("job run --max-memory 1Gi", "--memory <QUANTITY>"),
        ("job run -it --memory 64Mi --max-memory 128Mi", "cannot be used with"),
        ("job run --memory 64Mi --max-memory 2Gi", "maximum memory usage per Container is 1Gi"),
        ("cron create c --schedule @yearly --memory 64Mi --max-memory 1Gi", "requests.memory=512Mi"),
    ] {
        assert_has(&user.sh(&format!("r {command} --image busybox -- true")).stderr, &[expected]);
    }
    assert_eq!(user.client.list("jobs", "").len() + user.client.list("cronjobs", "").len(), 0);
}

#[test]
fn a_silent_task_stores_its_checkpoint_and_uses_a_retry_whatever_its_exit_code() {
    let user = User::new("recovery-stall");
    let flags = "--stall-timeout 2s --retries 1 --checkpoint state/ --checkpoint-exit-code 85 --image busybox";
    let script = "mkdir -p state; echo $PYTHONUNBUFFERED $(cat state/n 2>/dev/null); \
                  trap \"echo saved >>state/n; exit $CODE\" TERM; sleep 600 & wait";
    let ran = user.sh(&format!("r job run --name hung --each CODE=0,85 {flags} -- sh -c '{script}'"));
    assert_eq!(ran.stdout.matches("1 saved").count(), 2, "{ran}");
    assert_has(&ran.fails(124), &["printed nothing for 2s and was stopped; retrying", "failed indexes: 0,1"]);
    assert_eq!(user.client.get("job", "hung")["status"]["failed"], 4);
    assert_has(&user.says("r job why hung || true"), &["stalled: printed nothing for 2s", "--stall-timeout 4s"]);
    user.says("r job retry hung --stall-timeout 1h; r job cancel hung");
}

#[test]
fn the_advice_for_a_command_that_never_printed_mentions_buffering() {
    let user = User::new("recovery-stall-buffered");
    user.says("r cron create quiet --schedule @yearly --stall-timeout 1s --image busybox -- sleep 600");
    assert_has(&user.sh("r cron run quiet --name now --follow").fails(124), &["buffers its output"]);
    assert_has(&user.says("r job why now || true"), &["buffer its output"]);
}

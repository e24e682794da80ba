//! `raftsman job logs` reads the right Pods, containers and runs.

use serde_json::json;
use tests::cluster::Cluster;

use super::{Site, assert_has};

#[test]
fn following_continues_through_restarts_and_replacement_pods() {
    let site = Site::new(Cluster::shared("logs-restarts"));
    site.client.create(&site.manifest("flaky", "echo try $try; gate fail; [ $try = 2 ]", "", "OnFailure"));
    let script = "trap 'echo stopped; exit 1' TERM; echo pod $try; [ $try = 2 ] || gate never";
    let policy = r#""podReplacementPolicy": "Failed", "podFailurePolicy": {"rules": [
        {"action": "Ignore", "onExitCodes": {"operator": "In", "values": [1]}}]}"#;
    site.submit("replaced", script, policy);
    let (flaky, replaced) = (site.follow_job("flaky"), site.follow_job("replaced"));
    flaky.wait_for("try 1\n");
    site.open("fail");
    replaced.wait_for("pod 1\n");
    site.client.kubectl(&["delete", "pod", &site.pod("replaced", "")]).ok();
    assert_eq!(flaky.end().ok(), "try 1\ntry 2\n");
    assert_eq!(replaced.end().ok(), "pod 1\nstopped\npod 2\n");

    assert_eq!(site.job_logs(&["-f", "flaky"]).ok(), "try 1\ntry 2\n");
    assert_eq!(site.job_logs(&["--previous", "flaky"]).ok(), "try 1\n");
    let latest = site.job_logs(&["flaky"]);
    assert_has(&latest.stderr, "has restarted 1 time(s)");
    assert_eq!(latest.ok(), "try 2\n");
}

#[test]
fn init_containers_are_shown_when_they_fail_or_on_request() {
    let site = Site::new(Cluster::shared("logs-init"));
    for (name, script) in [("broken", "echo no input; exit 3"), ("sound", "echo fetched")] {
        let mut job = site.manifest(name, "echo work", r#""backoffLimit": 0"#, "Never");
        job["spec"]["template"]["spec"]["initContainers"] =
            json!([{"name": "fetch", "image": "any", "command": ["/bin/sh", "-c", script]}]);
        site.client.create(&job);
    }
    for ran in [site.job_logs(&["-f", "broken"]), site.job_logs(&["broken"])] {
        assert_has(&ran.stderr, "init container fetch in pod broken-");
        assert_has(&ran.stderr, "failed with exit code 3");
        assert_eq!(ran.ok(), "no input\n");
    }
    assert_has(&site.kubectl_logs(&["job/broken", "-c", "main"]).fails(1), "is waiting to start: PodInitializing");
    assert_eq!(site.job_logs(&["-f", "sound"]).ok(), "work\n");
    let pod = site.pod("sound", "");
    let all = site.job_logs(&["sound", "--all-containers"]).ok();
    assert_eq!(all, format!("[{pod}/fetch] fetched\n[{pod}/main] work\n"));
}

#[test]
fn a_name_means_the_latest_retry_and_never_an_earlier_job() {
    let site = Site::new(Cluster::shared("logs-names"));
    let submit = || site.submit("load", "echo try $try; [ $try = 3 ]", r#""backoffLimit": 0"#);
    submit();
    site.wait("load", "Failed");
    site.client.kubectl(&["delete", "job", "load", "--cascade=orphan"]).ok();
    submit();
    site.wait("load", "Failed");
    assert_eq!(site.job_logs(&["load"]).ok(), "try 2\n");
    site.client.raftsman(&["job", "retry", "load"]).ok();
    let retried = site.job_logs(&["-f", "load"]);
    assert_has(&retried.stderr, "load-r1, the latest retry");
    assert_eq!(retried.ok(), "try 3\n");
    assert_eq!(site.job_logs(&["load", "--exact"]).ok(), "try 2\n");
}

#[test]
fn one_index_can_be_selected() {
    let site = Site::new(Cluster::shared("logs-index"));
    let spec = r#""completionMode": "Indexed", "completions": 2, "parallelism": 2"#;
    site.submit("parts", "echo part $JOB_COMPLETION_INDEX", spec);
    assert_eq!(site.job_logs(&["-f", "parts", "--index=1"]).ok(), "part 1\n");
    assert_has(&site.job_logs(&["parts", "--index=2"]).fails(1), "has no such logs");
}

#[test]
fn following_a_cancelled_job_prints_its_last_lines_and_fails() {
    let site = Site::new(Cluster::shared("logs-cancel"));
    site.submit("doomed", "trap 'sleep 0.7; echo bye; exit' TERM; echo up; gate never", "");
    let follower = site.follow_job("doomed");
    follower.wait_for("up\n");
    site.client.raftsman(&["job", "cancel", "doomed"]).ok();
    let ran = follower.end();
    assert_eq!(ran.stdout, "up\nbye\n");
    assert_has(&ran.fails(1), "was deleted");
}

//! Each way in which a Job can fail, and who sees its log lines.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::patience::{eventually, seconds};

use super::{Case, Job, create, explained, row, why};

/// Only SIGKILL ends it, so it exits with 137, like a container that runs out of memory.
const STUBBORN: &str = "trap '' TERM; echo step 1; while :; do sleep 1; done";

fn cases() -> Vec<Case> {
    let init = json!([{"name": "setup", "image": "busybox", "command": ["sh", "-c", "echo no schema; exit 4"]}]);
    let rule = json!({"action": "FailJob", "onExitCodes": {"operator": "In", "values": [42]}});
    let probe = json!({"exec": {"command": ["false"]}, "periodSeconds": 1, "failureThreshold": 1});
    vec![
        (
            Job::new("probe", STUBBORN)
                .container(json!({"livenessProbe": probe}))
                .pod(json!({"terminationGracePeriodSeconds": 1})),
            ["Unhealthy", "its liveness probe failed", "job logs probe"],
        ),
        (Job::new("code", "echo table is missing; exit 7"), ["Error", "exit 7, table is missing", "job retry code"]),
        (Job::new("signal", "sh -c 'kill -SEGV $$$$'; exit $?"), ["Error", "exit 139 (SIGSEGV)", "job logs signal"]),
        (Job::new("killed", "exit 137"), ["Error", "exit 137 (SIGKILL)", "what sent the signal"]),
        (
            Job::new("oom", "dd if=/dev/zero of=/dev/null bs=96M count=1")
                .container(json!({"resources": {"limits": {"memory": "32Mi"}}})),
            ["OOMKilled", "out of memory (OOMKilled), limit 32Mi", "resources.limits.memory"],
        ),
        (
            Job::new("deadline", STUBBORN).spec(json!({"activeDeadlineSeconds": 4})),
            ["DeadlineExceeded", "deadline of 4s", "activeDeadlineSeconds"],
        ),
        (
            Job::new("pod-deadline", STUBBORN).pod(json!({"activeDeadlineSeconds": 4})),
            ["DeadlineExceeded", "the Pod's deadline", "activeDeadlineSeconds"],
        ),
        (
            Job::new("evicted", "head -c 3M /dev/zero > /mnt/large; sleep 600")
                .volume(json!({"emptyDir": {"sizeLimit": "1Mi"}})),
            ["Evicted", "evicted: Usage of EmptyDir volume", "storage limit"],
        ),
        (
            Job::new("init", "true").pod(json!({"initContainers": init})),
            ["Error", "init container setup: exit 4, no schema", "job logs init -c setup"],
        ),
        (
            Job::new("start", "").container(json!({"command": ["no-such-program"]})),
            ["StartError", "no-such-program", "Correct the container's command"],
        ),
        (
            Job::new("directory", "true").container(json!({"workingDir": "/etc/passwd"})),
            ["StartError", "/etc/passwd: not a directory", "Correct the cause"],
        ),
        (
            Job::new("restarts", "echo again; exit 5").pod(json!({"restartPolicy": "OnFailure"})),
            ["Error", "exit 5, again", "job logs restarts"],
        ),
        (
            Job::new("policy", "exit 42").spec(json!({"backoffLimit": 6, "podFailurePolicy": {"rules": [rule]}})),
            ["Error", "exit 42; podFailurePolicy rule 0", "job logs policy"],
        ),
        (
            Job::new("dependent", "true").spec(json!({"dependsOn": [{"name": "code"}]})),
            ["DependencyFailed", "The Job code that this one depends on failed: exit 7", "raftsman job retry code"],
        ),
    ]
}

/// Runs the `raftsman job` commands of a next step as they are, but a retry as a dry run.
fn run_suggested(client: &Client, why: &Value) {
    for command in why["nextStep"].as_str().unwrap().split('`').filter(|text| text.starts_with("raftsman job ")) {
        let mut words: Vec<&str> = command.split(' ').skip(1).collect();
        words.extend((words[1] == "retry").then_some("--dry-run"));
        client.raftsman(&words).ok();
    }
}

#[test]
fn each_failure_has_its_cause_and_next_step() {
    let (client, cases) = (Cluster::shared("why-fails"), cases());
    create(&client, &cases);
    for name in ["cancelled", "drained", "deleted"] {
        client.create(&Job::new(name, "sleep 600").0);
    }
    client.wait_for("job", "drained", seconds(120), |job| job["status"]["ready"] == 1);
    let (namespace, pod) = (&client.namespace, client.list("pods", "job-name=drained")[0]["metadata"]["name"].clone());
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}).to_string();
    let path = format!("/api/v1/namespaces/{namespace}/pods/{}/eviction", pod.as_str().unwrap());
    client.kubectl_with(&["create", "--raw", &path, "-f", "-"], &eviction).ok();
    let path = format!("/apis/batch/v1/namespaces/{namespace}/jobs/cancelled/cancel");
    client.kubectl(&["create", "--raw", &path, "-f", "/dev/null"]).ok();
    client.delete("job", "deleted");

    explained(&client, "drained", "Failed", ["Evicted", "evicted: its node was drained", "kubectl describe node"]);
    explained(&client, "cancelled", "Failed", ["Cancelled", "was cancelled", "job retry cancelled"]);
    explained(&client, "deleted", "Cancelled", ["Cancelled", "deleted before it finished", "job retry deleted"]);
    for (job, expected) in &cases {
        client.wait_for_job(job.name(), "Failed", seconds(180));
        let why = explained(&client, job.name(), "Failed", *expected);
        run_suggested(&client, &why);
        let why = why.to_string();
        assert_eq!(why.contains("OOM"), job.name() == "oom", "exit code 137 does not mean OOM: {why}");
    }
    for (job, cause) in [("oom", "MemoryLimit"), ("policy", "PolicyRule")] {
        let why = why(&client, job);
        assert!(why["causes"].as_array().unwrap().iter().any(|it| it["type"] == cause), "{why}");
    }
    assert!(why(&client, "oom")["usage"]["peakMemoryBytes"].as_i64() > Some(1 << 20));

    let (ours, kubectl) = (client.raftsman(&["job", "list"]).ok(), client.kubectl(&["get", "jobs", "-o", "wide"]).ok());
    assert!(row(&ours, "code").ends_with("BackoffLimitExceeded: exit 7"), "{ours}");
    assert!(row(&kubectl, "restarts").ends_with("exit 5"), "{kubectl}");
    assert!(client.raftsman(&["job", "watch", "signal"]).fails(1).contains("SIGSEGV"));
    assert!(client.raftsman(&["job", "why", "absent"]).fails(1).contains("not found"));
    assert!(client.raftsman(&["job", "why", "code", "--uid", "other"]).fails(1).contains("not found"));
}

#[test]
fn equal_failures_are_grouped_by_their_last_log_line() {
    let client = Cluster::shared("why-groups");
    let script = r#"case $JOB_COMPLETION_INDEX in
        0) ;;
        1) echo no space left; exit 1 ;;
        2) exit 2 ;;
        *) echo "12:00:0$JOB_COMPLETION_INDEX connection refused"; exit 1 ;;
    esac"#;
    let spec = json!({"completionMode": "Indexed", "completions": 6, "parallelism": 6, "backoffLimit": 100,
        "backoffLimitPerIndex": 0});
    client.create(&Job::new("array", script).spec(spec).0);
    let line = "3 of 6 Pods: exit 1, connection refused; failed indexes: 1-5";
    let why = explained(&client, "array", "Failed", ["Error", line, "job retry array"]);
    let mut groups: Vec<&str> =
        why["failures"].as_array().unwrap().iter().map(|it| it["summary"].as_str().unwrap()).collect();
    groups[1..].sort_unstable();
    assert_eq!(groups[1..], ["1 of 6 Pods: exit 1, no space left", "1 of 6 Pods: exit 2"]);
    assert!(client.raftsman(&["job", "list"]).ok().contains("FailedIndexes: 4 of 6 Pods: exit 1; failed"));
}

#[test]
fn a_record_names_the_same_cause_as_its_job() {
    let client = Cluster::shared("why-records");
    let rule = json!({"action": "FailJob", "onExitCodes": {"operator": "In", "values": [42]}});
    // The policy's failure leads although it is the rarer one: the last index starts after the others have failed.
    let policy = json!({"completionMode": "Indexed", "completions": 3, "backoffLimit": 100, "backoffLimitPerIndex": 0,
        "podFailurePolicy": {"rules": [rule]}});
    let cases = [
        (
            Job::new("policy", "test $JOB_COMPLETION_INDEX = 2 && exit 42; exit 1").spec(policy),
            ["Error", "1 of 3 Pods: exit 42", "job logs policy"],
        ),
        (
            Job::new("late", "true").spec(json!({"activeDeadlineSeconds": 8})).pod(json!({"schedulerName": "absent"})),
            ["DeadlineExceeded", "at that time: waits for the scheduler absent", "Start that scheduler"],
        ),
    ];
    create(&client, &cases);
    for (job, expected) in &cases {
        client.wait_for_job(job.name(), "Failed", seconds(180));
        explained(&client, job.name(), "Failed", *expected);
        client.kubectl(&["delete", "job", job.name()]).ok();
        assert_eq!(explained(&client, job.name(), "Failed", *expected)["deleted"], true);
    }
    client.raftsman(&["job", "retry", "late"]).ok();
    assert!(why(&client, "late")["nextStep"].as_str().unwrap().contains("job why late-r1"));
    client.delete("job", "late-r1");
    assert!(client.raftsman(&["job", "why", "late"]).ok().contains("Retried:   late-r1"));
    assert!(client.raftsman(&["job", "why", "late", "--uid", "other"]).fails(1).contains("has the UID other"));
}

/// Runs `raftsman WORDS` as a ServiceAccount that may only get Jobs.
fn as_reader_of_jobs(admin: &Client, words: &[&str]) -> String {
    admin.kubectl(&["create", "serviceaccount", "reader"]).ok();
    admin.kubectl(&["create", "role", "reader", "--verb=get", "--resource=jobs"]).ok();
    let account = format!("--serviceaccount={}:reader", admin.namespace);
    admin.kubectl(&["create", "rolebinding", "reader", "--role=reader", &account]).ok();
    let mut config: Value =
        serde_json::from_str(&admin.kubectl(&["config", "view", "--flatten", "-o=json"]).ok()).unwrap();
    config["users"][0]["user"] = json!({"token": admin.kubectl(&["create", "token", "reader"]).ok().trim()});
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("admin.kubeconfig"), config.to_string()).unwrap();
    eventually(seconds(60), || match Client::at(directory.path(), &admin.namespace).raftsman(words) {
        ran if ran.code == Some(0) => Ok(ran.stdout),
        ran => Err(ran.to_string()),
    })
}

#[test]
fn log_text_is_only_for_readers_of_logs_and_cannot_control_a_terminal() {
    let client = Cluster::shared("why-logs");
    let leak = Job::new("leak", r"printf 'token %s\033[2J\n' $((6*7))abc; exit 1");
    client.create(&leak.container(json!({"terminationMessagePolicy": "FallbackToLogsOnError"})).0);
    client.create(&Job::new("message", r"printf 'bad\033]0;title\007 input' > /dev/termination-log; exit 1").0);
    explained(&client, "leak", "Failed", ["Error", r"exit 1, token 42abc\x1b[2J", "job logs leak"]);
    explained(&client, "message", "Failed", ["Error", r"exit 1, bad\x1b]0;title\x07 input", "job logs message"]);

    let text = client.raftsman(&["job", "why", "leak"]).ok();
    assert!(text.contains("Next step: ") && text.contains("| token 42abc"), "{text}");
    let tables =
        [client.raftsman(&["job", "list", "-o", "wide"]).ok(), client.kubectl(&["get", "jobs", "-owide"]).ok()];
    for shown in tables.iter().chain([&text]) {
        assert!(!shown.contains(|c: char| c.is_control() && c != '\n'), "{shown:?}");
    }
    assert!(!client.get("job", "leak").to_string().contains("42abc"));
    let limited = as_reader_of_jobs(&client, &["job", "why", "leak"]);
    assert!(limited.contains("exit 1") && limited.contains("pods/log") && !limited.contains("42abc"), "{limited}");
}

#[test]
fn cron_list_keeps_the_result_of_a_run_that_its_ttl_has_deleted() {
    let client = Cluster::shared("why-ttl");
    let job = Job::new("", "echo table is missing; exit 7").spec(json!({"ttlSecondsAfterFinished": 0}));
    let spec = json!({"schedule": "0 0 29 2 *", "jobTemplate": {"spec": job.0["spec"]}});
    client.create(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "sweep"}, "spec": spec}));
    client.raftsman(&["cron", "run", "sweep", "--name", "once"]).ok();
    client.wait_until_gone("job", "once", seconds(180));
    eventually(seconds(60), || match client.raftsman(&["cron", "list", "-o", "wide"]).ok() {
        table if table.contains(" Failed ") && table.contains("exit 7") => Ok(table),
        table => Err(table),
    });
    let why = explained(&client, "once", "Failed", ["Error", "exit 7, table is missing", "job retry once"]);
    assert_eq!(why["deleted"], true);
    assert!(client.raftsman(&["job", "why", "sweep"]).fails(1).contains("job history --cron sweep"));
}

//! Memory, swap, CPU and process limits. `make test-cgroup2` runs this file on cgroup v2 with swap, against the systemd units.

use std::path::Path;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::patience::seconds;

use super::{container, create_all, ending, pod, wait_for_field, wait_for_log, with};

/// Needs three times the memory of [`limited`]. With swap it would succeed.
const HOG: &str = "dd if=/dev/zero of=/dev/null bs=96M count=1";
const OOM_KILLED: (&str, i64) = ("OOMKilled", 137);

fn limited() -> Value {
    json!({"resources": {"limits": {"memory": "32Mi"}, "requests": {"memory": "8Mi"}}})
}

/// A namespace on the cluster whose credentials are in the directory `RAFTSMAN_TEST_PKI`, or else on the shared one.
pub fn namespace(name: &str) -> Client {
    let Some(pki) = std::env::var_os("RAFTSMAN_TEST_PKI") else { return Cluster::shared(name) };
    let client = Client::at(Path::new(&pki), name);
    client.create_namespace();
    client
}

#[test]
fn an_oom_killed_child_fails_the_job_and_its_dependent_does_not_start() {
    let client = namespace("oom-child");
    let job = |name: &str, script: &str, more: &Value| {
        let template = json!({"spec": pod(name, &container("main", script, &limited()), &json!({}))["spec"]});
        let spec = with(json!({"backoffLimit": 0, "template": template}), more);
        json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec})
    };
    let dependent = job("publish", "true", &json!({"dependsOn": [{"name": "tally"}]}));
    create_all(&client, &[job("tally", &format!("{HOG} | wc -c"), &json!({})), dependent]);
    client.wait_for_job("tally", "Failed", seconds(60));
    let pods = client.list("pods", "job-name");
    assert_eq!(pods.len(), 1, "{pods:?}");
    assert_eq!(ending(&pods[0]["status"]["containerStatuses"][0]["state"]), OOM_KILLED);
}

#[test]
fn an_oom_kill_ends_a_container_of_any_kind_at_once() {
    let client = namespace("oom-kinds");
    let goes_on = format!("{HOG}; sleep 600");
    let volume = json!({"volumeMounts": [{"name": "v", "mountPath": "/mnt"}]});
    let volumes = json!({"volumes": [{"name": "v", "emptyDir": {}}], "terminationGracePeriodSeconds": 0});
    // The first run is killed, the second finds its mark.
    let once = |name, then: &str, more: &Value| {
        let script = format!("if [ -e /mnt/ran ]; then touch /mnt/again; {then}; else touch /mnt/ran; {goes_on}; fi");
        with(container(name, &script, &with(limited(), &volume)), more)
    };
    let init = json!({"initContainers": [container("init", &goes_on, &limited())]});
    let sidecar = json!({"initContainers": [once("sidecar", "sleep 600", &json!({"restartPolicy": "Always"}))]});
    let waits = container("main", "until [ -e /mnt/again ]; do sleep 0.1; done", &volume);
    let on_failure = json!({"restartPolicy": "OnFailure"});
    create_all(
        &client,
        &[
            pod("init", &container("main", "true", &json!({})), &init),
            pod("restarted", &once("main", "true", &json!({})), &with(on_failure, &volumes)),
            pod("sidecar", &waits, &with(sidecar, &volumes)),
            pod("exec", &container("main", "echo up; sleep 600", &limited()), &json!({})),
        ],
    );
    let status = |name, phase| client.wait_for_pod(name, phase)["status"].clone();
    assert_eq!(ending(&status("init", "Failed")["initContainerStatuses"][0]["state"]), OOM_KILLED);
    assert_eq!(ending(&status("restarted", "Succeeded")["containerStatuses"][0]["lastState"]), OOM_KILLED);
    assert_eq!(ending(&status("sidecar", "Succeeded")["initContainerStatuses"][0]["lastState"]), OOM_KILLED);
    wait_for_log(&client, "exec", "up");
    assert_ne!(client.kubectl(&["exec", "exec", "--", "sh", "-c", HOG]).code, Some(0));
    assert_eq!(ending(&status("exec", "Failed")["containerStatuses"][0]["state"]), OOM_KILLED);
}

#[test]
fn with_single_process_oom_kill_the_exit_code_decides() {
    let cluster = Cluster::start(&["--single-process-oom-kill"]);
    let client = cluster.client();
    let script = |name, then: &str| pod(name, &container("main", &format!("{HOG}; {then}"), &limited()), &json!({}));
    create_all(&client, &[script("survives", "echo child: $?"), script("gives-up", "exit 3")]);
    assert!(client.output("survives").contains("child: 137\n"));
    let failed = client.wait_for_pod("gives-up", "Failed");
    assert_eq!(ending(&failed["status"]["containerStatuses"][0]["state"]), ("OOMKilled", 3));
}

#[test]
fn a_container_sees_its_limits_and_cannot_change_them() {
    let client = namespace("visible-limits");
    let (files, expected) = if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
        ("memory.max memory.swap.max cpu.max pids.max", "67108864\n0\n50000 100000\n16384\n")
    } else {
        let files = "memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us pids/pids.max";
        (files, "67108864\n50000\n16384\n")
    };
    // The JVM needs the cpuset controller too, and takes the first mount of the memory controller in mountinfo.
    let script = format!(
        "cd /sys/fs/cgroup && cat {files} && ls cpuset* > /dev/null || exit 1
         [ $(grep -cE ' - (cgroup2 |cgroup .*memory)' /proc/self/mountinfo) = 1 ] || exit 1
         for file in {files} new; do (echo 99999999 > $file) 2> /dev/null && echo wrote $file; done; ulimit -Sn"
    );
    let resources = json!({"resources": {"limits": {"memory": "64Mi", "cpu": "500m"}, "requests": {"cpu": "1m"}}});
    client.create(&pod("p", &container("main", &script, &resources), &json!({})));
    wait_for_field(&client, "p", "/status/containerStatuses/0/state/terminated");
    let logs = client.logs("p", None).unwrap();
    let open_files = logs.strip_prefix(expected).and_then(|rest| rest.trim().parse::<u64>().ok());
    assert!(open_files > Some(1024), "{logs}");
}

//! Each reason for which a Job can wait.

use serde_json::json;
use tests::cluster::Cluster;
use tests::patience::{eventually, seconds};
use tests::registry::Registry;
use tests::team::{Setup, Team};

use super::{Case, Job, create, explained, row, why};

fn job(name: &str) -> Job {
    Job::new(name, "true")
}

fn claim(name: &str) -> serde_json::Value {
    json!({"persistentVolumeClaim": {"claimName": name}})
}

/// Reasons that last until somebody acts.
fn lasting() -> Vec<Case> {
    let limits = |limits| json!({"resources": {"limits": limits}});
    let env = |from: &str| json!({"envFrom": [{from: {"name": "absent"}}]});
    let config = "CreateContainerConfigError";
    vec![
        (
            job("dependency").spec(json!({"dependsOn": [{"name": "memory"}]})),
            ["WaitingForDependencies", "waits for memory", "raftsman job why memory"],
        ),
        (
            job("typo").spec(json!({"dependsOn": [{"name": "memroy"}]})),
            ["WaitingForDependencies", "not found: memroy", "Create the Job memroy"],
        ),
        (
            job("memory").container(limits(json!({"memory": "900Ti"}))),
            ["Unschedulable", "Insufficient memory", "request for memory (900Ti)"],
        ),
        (
            job("device").container(limits(json!({"example.com/gpu": 1}))),
            ["Unschedulable", "Insufficient example.com/gpu", "request for example.com/gpu (1)"],
        ),
        (
            job("selector").pod(json!({"nodeSelector": {"disk": "fast"}})),
            ["Unschedulable", "node affinity/selector", "kubectl label node NODE disk=fast"],
        ),
        (job("secret").container(env("secretRef")), [config, r#"secret "absent" not"#, "create secret generic absent"]),
        (
            job("config").container(env("configMapRef")),
            [config, r#"configmap "absent" not"#, "create configmap absent"],
        ),
        (
            job("mount").volume(json!({"secret": {"secretName": "absent"}})),
            ["FailedMount", r#"secret "absent" not found"#, "create secret generic absent"],
        ),
        (
            job("claim").volume(claim("absent")),
            ["Unschedulable", r#"persistentvolumeclaim "absent" not found"#, "Create the PersistentVolumeClaim absent"],
        ),
        (
            job("account").pod(json!({"serviceAccountName": "absent"})),
            ["FailedCreate", r#"serviceaccount "absent" not found"#, "kubectl create serviceaccount absent"],
        ),
        (
            job("policy").pod(json!({"hostPID": true})),
            ["FailedCreate", "violates PodSecurity", "pod-security.kubernetes.io/enforce"],
        ),
        (
            job("gate").pod(json!({"schedulingGates": [{"name": "example.com/quota"}]})),
            ["SchedulingGated", "example.com/quota", "kubectl patch -n"],
        ),
        (
            job("scheduler").pod(json!({"schedulerName": "other"})),
            ["OtherScheduler", "scheduler other", "schedulerName"],
        ),
        (job("node").pod(json!({"nodeName": "nowhere"})), ["NodeNotFound", "node nowhere", "nodeName"]),
        (
            job("zero").spec(json!({"parallelism": 0})),
            ["ZeroParallelism", "parallelism is 0", "kubectl patch job zero"],
        ),
        (
            job("managed").spec(json!({"managedBy": "example.com/queue"})),
            ["ManagedExternally", "example.com/queue", "spec.managedBy"],
        ),
    ]
}

/// Reasons that alternate with attempts, at growing intervals.
fn retries() -> Vec<Case> {
    let failing = |name| Job::new(name, "echo no route; exit 3").spec(json!({"backoffLimit": 100}));
    let per_index = json!({"completionMode": "Indexed", "completions": 1, "backoffLimitPerIndex": 50});
    vec![
        (failing("back-off"), ["BackOff", "exit 3, no route", "raftsman job logs back-off"]),
        (failing("index").spec(per_index), ["BackOff", "after exit 3", "raftsman job logs index"]),
        (
            failing("crash").pod(json!({"restartPolicy": "OnFailure"})),
            ["CrashLoopBackOff", "after exit 3", "raftsman job logs crash"],
        ),
    ]
}

#[test]
fn each_wait_has_its_cause_and_next_step() {
    let client = Cluster::shared("why-waits");
    client.kubectl(&["label", "namespace", &client.namespace, "pod-security.kubernetes.io/enforce=baseline"]).ok();
    let (lasting, retries) = (lasting(), retries());
    create(&client, &retries);
    create(&client, &lasting);
    client.create(&job("suspended").spec(json!({"suspend": true})).0);

    for (job, expected) in &retries {
        explained(&client, job.name(), "Waiting", *expected);
    }
    eventually(seconds(60), || match why(&client, "crash") {
        why if why["failures"][0]["logLines"] == json!(["no route"]) => Ok(()),
        why => Err(format!("{why:#}")),
    });
    explained(&client, "suspended", "Suspended", ["Suspended", "suspended", "raftsman job resume suspended"]);
    for (job, expected) in &lasting {
        explained(&client, job.name(), "Waiting", *expected);
    }

    let (ours, kubectl) = (client.raftsman(&["job", "list"]).ok(), client.kubectl(&["get", "jobs", "-o", "wide"]).ok());
    for (job, [_, message, _]) in &lasting {
        let (ours, kubectl) = (row(&ours, job.name()), row(&kubectl, job.name()));
        assert!(ours.contains(" Waiting ") && ours.contains(message) && kubectl.contains(message), "{ours}\n{kubectl}");
    }
    assert!(row(&kubectl, "memory").contains(" Running "), "Kubernetes' STATUS stays: {kubectl}");
    let watched = client.raftsman(&["job", "watch", "memory", "--timeout", "0"]);
    assert!(watched.stdout.contains("running 0,") && watched.stdout.contains("Insufficient memory"), "{watched}");

    client.kubectl(&["create", "secret", "generic", "absent", "--from-literal=KEY=VALUE"]).ok();
    let done = client.wait_for_job("secret", "Complete", seconds(180));
    assert_eq!(done["status"].get("waiting"), None, "the next step works");
    client.kubectl(&["delete", "jobs", "--all", "--wait=false"]).ok();
}

#[test]
fn a_manual_run_waits_for_a_slot_of_its_cron_job() {
    let client = Cluster::shared("why-slot");
    let template = json!({"spec": Job::new("", "sleep 600").0["spec"]});
    let spec = json!({"schedule": "0 0 29 2 *", "concurrencyPolicy": "Forbid", "jobTemplate": template});
    client.create(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "solo"}, "spec": spec}));
    client.raftsman(&["cron", "run", "solo", "--name", "first"]).ok();
    client.wait_for("job", "first", seconds(120), |job| job["status"]["active"] == 1);
    client.raftsman(&["cron", "run", "solo", "--name", "second"]).ok();
    explained(&client, "second", "Waiting", ["WaitingForSlot", "slot of the CronJob solo", "edit cronjob solo"]);
    client.start_delete("cronjob", "solo");
}

#[test]
fn the_state_of_the_nodes_is_explained_and_a_failure_outlives_its_node() {
    let flags = |flags: &[&str]| flags.iter().map(ToString::to_string).collect();
    let (server_flags, agent_flags) = (flags(&["--node-grace", "20"]), flags(&["--image-root", "busybox=/"]));
    let mut team = Team::start_with(Setup { server_flags, agent_flags, ..Setup::default() });
    let (client, registry) = (team.admin(), Registry::start());
    client.create(&Job::new("first", "echo disk full; exit 7").0);
    explained(&client, "first", "Waiting", ["Unschedulable", "no nodes available", "raftsman agent"]);

    team.join_agent("n1", &[]);
    explained(&client, "first", "Failed", ["Error", "exit 7, disk full", "raftsman job logs first"]);
    let requests = json!({"requests": {"storage": "1Mi"}});
    let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "gold", "resources": requests});
    client.create(
        &json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "unbound"}, "spec": spec}),
    );
    client.create(&job("class").volume(claim("unbound")).0);
    explained(&client, "class", "Waiting", ["Unschedulable", r#""gold" not found"#, "storage-class create gold"]);
    client.create(&Job::new("long", "sleep 600").0);
    client.create(&job("image").container(json!({"image": format!("{}/absent:1", registry.address)})).0);
    explained(&client, "image", "Waiting", ["ImagePullBackOff", "/absent:1", "imagePullSecrets"]);
    client.wait_for("job", "long", seconds(120), |job| job["status"]["ready"] == 1);

    client.kubectl(&["taint", "node", "n1", "team=other:NoSchedule"]).ok();
    // The selector keeps the Pod off the node until the scheduler has seen the taint.
    client.create(&job("taint").pod(json!({"nodeSelector": {"disk": "fast"}})).0);
    explained(&client, "taint", "Waiting", ["Unschedulable", "untolerated taint", "add a toleration"]);
    client.raftsman(&["node", "cordon", "n1"]).ok();
    explained(&client, "taint", "Waiting", ["Unschedulable", "were unschedulable", "raftsman node uncordon"]);
    client.raftsman(&["node", "uncordon", "n1"]).ok();
    explained(&client, "taint", "Waiting", ["Unschedulable", "untolerated taint", "add a toleration"]);

    team.daemon("n1").signal(libc::SIGSTOP);
    // It is the only node, so its Pods are not replaced after 5 minutes.
    let step = "stay on node n1: eviction is paused";
    explained(&client, "long", "Waiting", ["NodeUnreachable", "node n1, which is unreachable", step]);
    client.delete("node", "n1");
    explained(&client, "long", "Waiting", ["NodeNotFound", "node n1", "raftsman node list"]);
    client.delete("job", "first");
    let deleted = explained(&client, "first", "Failed", ["Error", "exit 7, disk full", "raftsman job retry first"]);
    assert_eq!((&deleted["deleted"], &deleted["failures"][0]["lastNode"]), (&json!(true), &json!("n1")));
    team.daemon("n1").signal(libc::SIGCONT);
}

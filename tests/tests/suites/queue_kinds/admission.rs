//! Which Jobs are queued. The cases share a server, and the first needs it without queues.

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::patience::seconds;
use tests::simulated;

use super::{QUEUE, cluster_queue, has, job, kinds, kubectl, list, local_queue, place, pod, send, warnings, with};

const PRIORITY: &str = "kueue.x-k8s.io/priority-class";

#[test]
fn the_api_server_decides_what_is_queued() {
    let mut members = simulated::prepare(1);
    members.restart(0);
    let _node = simulated::add_node(&members, "n1");
    let client = members.admin(0, "default");
    without_queues_the_label_has_no_effect(&client);
    kinds::kinds_are_validated_and_listed(&client);
    kinds::v1beta1_is_converted(&client);
    let queues =
        [cluster_queue("open", 9), local_queue("open", "open"), cluster_queue("full", 0), local_queue("full", "full")];
    client.create(&list(queues));
    suspend_at_creation_means_queue_me(&client);
    labels_are_validated_and_move_a_waiting_job(&client);
    a_retry_is_queued_afresh(&client);
    kubectl(&client, "create namespace defaulted").ok();
    the_default_queue_takes_unlabelled_work(&members.admin(0, "defaulted"));
}

fn suspended(job: Value) -> Value {
    with(job, json!({"spec": {"suspend": true}}))
}

fn is_suspended(client: &Client, name: &str) -> bool {
    client.get("job", name)["spec"]["suspend"] == true
}

fn without_queues_the_label_has_no_effect(client: &Client) {
    has(&warnings(send(client, "create", &suspended(job("early", "open")))), "the cluster has no queues");
    let early = client.get("job", "early");
    assert_eq!((&early["spec"]["suspend"], &early["status"]["queue"]), (&json!(true), &Value::Null));
    client.create(&pod("early", "open"));
    assert_eq!(client.get("pod", "early")["spec"]["schedulingGates"], Value::Null);
}

fn suspend_at_creation_means_queue_me(client: &Client) {
    for (name, apply) in [("client-side", "apply"), ("server-side", "apply --server-side")] {
        let manifest = suspended(job(name, "open"));
        send(client, apply, &manifest).ok();
        client.wait_for_job(name, "Admitted", seconds(120));
        has(&warnings(send(client, apply, &manifest)), "spec.suspend: ignored");
        assert!(!is_suspended(client, name));
        client.raftsman(&["job", "suspend", name]).ok();
        assert!(is_suspended(client, name));
    }
    // A manifest that gains the field later pauses its Job.
    for manifest in [job("paused", "full"), suspended(job("paused", "full"))] {
        send(client, "apply", &manifest).ok();
    }
    assert!(is_suspended(client, "paused"));

    let template = suspended(job("", "open"));
    let template = json!({"metadata": {"labels": {QUEUE: "open"}}, "spec": template["spec"]});
    let spec = json!({"schedule": "0 0 1 1 *", "jobTemplate": template});
    client.create(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "yearly"}, "spec": spec}));
    kubectl(client, "create job run --from=cronjob/yearly").ok();
    client.wait_for_job("run", "Admitted", seconds(120));
}

fn labels_are_validated_and_move_a_waiting_job(client: &Client) {
    let bad = [
        ("labels", "kueue.x-k8s.io/max-exec-time-seconds", "0"),
        ("annotations", "kueue.x-k8s.io/job-min-parallelism", "2"),
        ("labels", QUEUE, "Not_A_Name"),
    ];
    for (field, key, value) in bad {
        let manifest = with(job("bad", "open"), json!({"metadata": {field: {key: value}}}));
        has(&send(client, "create", &manifest).fails(1), &format!("metadata.{field}[{key}]: Invalid value"));
    }
    let mut greedy = job("bad", "open");
    greedy["spec"]["template"]["spec"]["containers"][0]["resources"] =
        json!({"limits": {"pods": 1, "raftsman.io/jobs": 1}});
    let rejected = send(client, "create", &greedy).fails(1);
    has(&rejected, "limits[pods]");
    has(&rejected, "limits[raftsman.io/jobs]");

    let moving =
        json!({"metadata": {"labels": {PRIORITY: "unknown"}}, "spec": {"template": {"spec": {"priority": 3}}}});
    let warned = warnings(send(client, "create", &with(job("moving", "absent"), moving)));
    has(&warned, "LocalQueue \"absent\" does not exist");
    has(&warned, "WorkloadPriorityClass \"unknown\" does not exist");
    let before = place(client, "moving");
    assert_eq!((&before["priority"], &before["priorityFromClass"]), (&json!(3), &Value::Null));
    has(&kubectl(client, &format!("label job moving {PRIORITY}-")).fails(1), "may not be removed");
    kubectl(client, &format!("label job moving --overwrite {QUEUE}=open {PRIORITY}=shown")).ok();
    let after = client.wait_for_job("moving", "Admitted", seconds(120))["status"]["queue"].clone();
    assert_eq!(
        (&after["name"], &after["priority"], &after["priorityFromClass"]),
        (&json!("open"), &json!(7), &json!(true))
    );
    assert!(after["sequence"].as_i64() > before["sequence"].as_i64());
}

fn a_retry_is_queued_afresh(client: &Client) {
    let failing = json!({"spec": {"backoffLimit": 0, "template": simulated::template("run=1ms,exit=1")}});
    client.create(&with(job("failing", "open"), failing));
    let first = client.wait_for_job("failing", "Failed", seconds(120))["status"]["queue"].clone();
    kubectl(client, &format!("label job failing --overwrite {QUEUE}=full")).ok();
    client.raftsman(&["job", "retry", "failing"]).ok();
    let second = place(client, "failing-r1");
    assert_eq!((&second["name"], &second["admission"]), (&json!("full"), &Value::Null));
    assert!(second["sequence"].as_i64() > first["sequence"].as_i64());
}

fn the_default_queue_takes_unlabelled_work(client: &Client) {
    client.create(&list([
        local_queue("default", "full"),
        job("plain", ""),
        suspended(job("paused", "")),
        pod("bare", ""),
    ]));
    let plain = client.get("job", "plain");
    assert_eq!(plain["status"]["queue"]["name"], "default");
    assert_eq!(
        (&plain["metadata"]["labels"][QUEUE], &plain["metadata"]["labels"]["job-name"]),
        (&json!("default"), &json!("plain"))
    );
    assert!(is_suspended(client, "paused"));
    assert_eq!(client.get("pod", "bare")["status"]["conditions"][0]["reason"], "SchedulingGated");
}

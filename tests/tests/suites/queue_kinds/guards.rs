//! A user with the role `edit` or `admin` finds no way around a queue.

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::patience::seconds;
use tests::process::Ran;
use tests::simulated;

use super::{QUEUE, cluster_queue, flavor, has, job, kubectl, list, local_queue, place, pod, send, with};

const RECORD: &str = "raftsman.io/queue";

#[test]
fn limits_are_not_voluntary() {
    let mut members = simulated::prepare(1);
    members.restart(0);
    let _node = simulated::add_node(&members, "n1");
    let admin = members.admin(0, "default");
    let older = |name| with(job(name, ""), json!({"spec": {"suspend": true}}));
    admin.create(&list([older("older"), with(job("running", ""), json!({"spec": {"completions": 9}}))]));
    admin.create(&list([flavor(), cluster_queue("one", 1), local_queue("one", "one")]));
    has(&kubectl(&admin, "label namespace default raftsman.io/require-queue=yes").fails(1), "Unsupported value");
    kubectl(&admin, "label namespace default raftsman.io/require-queue=true").ok();
    kubectl(&admin, "create rolebinding ann --clusterrole=admin --user=ann").ok();
    queues_are_read_only(&admin);
    work_needs_a_queue(&admin);
    an_admitted_job_stays_charged(&admin);
    a_bare_pod_stays_gated(&admin);

    // Deleting the queue ends nothing, and frees nothing.
    kubectl(&admin, "delete localqueue/one clusterqueue/one").ok();
    admin.create(&list([cluster_queue("one", 1), local_queue("one", "one")]));
    assert_eq!(place(&admin, "first")["admission"]["clusterQueue"], "one");
    assert_eq!(place(&admin, "older")["admission"], Value::Null);
    kubectl(&admin, "delete --wait=false job/older job/first").ok();
    let admitted = admin.wait_for_pod("bare", "Running");
    has(admitted["metadata"]["annotations"][RECORD].as_str().unwrap(), r#""clusterQueue":"one""#);
    let erased = patch(&admin, "pod bare -o json", json!({"metadata": {"annotations": {RECORD: null}}})).ok();
    has(&erased, "clusterQueue");
}

fn create(admin: &Client, object: &Value) -> Ran {
    send(admin, "--as=ann create", object)
}

fn patch(admin: &Client, target: &str, patch: Value) -> Ran {
    kubectl(admin, &format!("--as=ann patch {target} --type=merge -p {patch}"))
}

fn queues_are_read_only(admin: &Client) {
    has(&kubectl(admin, "--as=ann get localqueues").ok(), "one");
    let rejected = create(admin, &list([local_queue("own", "one"), cluster_queue("own", 9)])).fails(1);
    assert_eq!(rejected.matches("cannot create resource").count(), 2, "{rejected}");
    has(&kubectl(admin, "--as=ann delete localqueue one").fails(1), "cannot delete");
    has(&kubectl(admin, "--as=ann label namespace default raftsman.io/require-queue-").fails(1), "cannot patch");
}

fn work_needs_a_queue(admin: &Client) {
    let owner = json!({"apiVersion": "batch/v1", "kind": "Job", "name": "running", "controller": true, "uid": admin.get("job", "running")["metadata"]["uid"]});
    let forged = json!({"metadata": {"ownerReferences": [owner], "finalizers": ["batch.kubernetes.io/job-tracking"]}});
    let unqueued = [
        job("plain", ""),
        pod("plain", ""),
        with(pod("forged", ""), forged),
        with(job("empty", ""), json!({"metadata": {"labels": {QUEUE: ""}}})),
        with(job("managed", "one"), json!({"spec": {"managedBy": "example.com/other"}})),
    ];
    let rejected = create(admin, &list(unqueued)).fails(1);
    assert_eq!(rejected.matches("namespace default requires a queue").count(), 5, "{rejected}");
    has(&patch(admin, "job running", json!({"spec": {"parallelism": 9}})).fails(1), "requires a queue");
    has(&patch(admin, "job older", json!({"spec": {"suspend": false}})).fails(1), "requires a queue");
}

fn an_admitted_job_stays_charged(admin: &Client) {
    let granted = json!({"status": {"queue": {"name": "one", "admission": {"clusterQueue": "one", "count": 1}}}});
    create(admin, &job("first", "one")).ok();
    admin.wait_for_job("first", "Admitted", seconds(120));
    let resumed = json!({"metadata": {"labels": {QUEUE: "one"}}, "spec": {"suspend": false}});
    patch(admin, "job older", with(resumed, granted.clone())).ok();
    let waiting = place(admin, "older");
    assert_eq!((&waiting["name"], &waiting["admission"]), (&json!("one"), &Value::Null));
    has(&patch(admin, "job older --subresource=status", granted).fails(1), "Forbidden");
    for (job, label) in [("older", Value::Null), ("first", Value::Null), ("first", json!("other"))] {
        let relabelled = patch(admin, &format!("job {job}"), json!({"metadata": {"labels": {QUEUE: label, "a": "b"}}}));
        has(&relabelled.fails(1), &format!("metadata.labels[{QUEUE}]: Forbidden"));
    }

    let pods = admin.wait_for_pods("first", seconds(120), |pods| !pods.is_empty());
    let target = format!("pod {}", pods[0]["metadata"]["name"].as_str().unwrap());
    for detached in [json!({"ownerReferences": null}), json!({"labels": null}), json!({"finalizers": null})] {
        has(&patch(admin, &target, json!({"metadata": detached})).fails(1), "may not detach the Pod from Job first");
    }
    let changed = json!({"metadata": {"labels": {"own": "label"}, "annotations": {"raftsman.io/queue-charge": null}}});
    has(&patch(admin, &format!("{target} -o json"), changed).ok(), "\"raftsman.io/queue-charge\": \"");
}

fn a_bare_pod_stays_gated(admin: &Client) {
    let record = json!({"name": "one", "admission": {"clusterQueue": "one"}}).to_string();
    let forged = json!({"metadata": {"annotations": {RECORD: record}}});
    has(&create(admin, &with(pod("bound", "one"), json!({"spec": {"nodeName": "n1"}}))).fails(1), "spec.nodeName");
    create(admin, &with(pod("bare", "one"), forged.clone())).ok();
    let ungated = with(forged, json!({"spec": {"schedulingGates": null}}));
    has(&patch(admin, "pod bare", ungated).fails(1), "spec.schedulingGates: Forbidden");
    let binding =
        json!({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": "bare"}, "target": {"name": "n1"}});
    let bind = "create --raw /api/v1/namespaces/default/pods/bare/binding";
    has(&send(admin, bind, &binding).fails(1), "waits for quota");
    let bare = admin.get("pod", "bare");
    assert_eq!(bare["spec"]["schedulingGates"], json!([{"name": "kueue.x-k8s.io/admission"}]));
    assert!(!bare["metadata"]["annotations"][RECORD].as_str().unwrap().contains("admission"), "{bare}");
}

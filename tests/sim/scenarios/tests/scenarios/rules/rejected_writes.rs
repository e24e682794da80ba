//! A write that the API rejects, or a deletion that hangs, blocks no other object.

use std::time::Instant;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::objects::Selector::Fields;
use tests::patience::seconds;
use tests::sim::scenario;
use tests::simulated::{self, job};

use crate::rules::{SOON, assert_elapsed, delete_with, in_cluster};

/// Waits until the objects with these labels have exactly these names.
#[track_caller]
fn wait_for_names(client: &Client, kind: &str, labels: &str, expected: &[&str]) {
    client.wait_for_all(kind, labels, SOON, |objects| {
        let names: Vec<&Value> = objects.iter().map(|object| &object["metadata"]["name"]).collect();
        if json!(names) == json!(expected) { Ok(()) } else { Err(format!("{names:?}")) }
    });
}

#[test]
fn deleted_pods_of_a_dead_node_go_and_their_neighbours_are_replaced() {
    scenario(|| {
        let mut members = simulated::prepare(1);
        members.restart(0);
        let mut dying = simulated::add_node(&members, "n1");
        let (client, doomed) = (members.admin(0, "default"), members.admin(0, "doomed"));
        doomed.create_namespace();
        for (client, name) in [(&client, "unwanted"), (&client, "bystander"), (&client, "late"), (&doomed, "inside")] {
            client.create(&job(name, "run=1h", json!({})));
        }
        let mut pod = simulated::template("run=1h");
        (pod["apiVersion"], pod["kind"], pod["metadata"]["name"]) = (json!("v1"), json!("Pod"), json!("half-deleted"));
        pod["spec"]["terminationGracePeriodSeconds"] = json!(3600);
        client.create(&pod);
        for (client, count) in [(&client, 4), (&doomed, 1)] {
            client.wait_for_all("pods", Fields("spec.nodeName=n1,status.phase=Running"), SOON, |pods| {
                if pods.len() == count { Ok(()) } else { Err(json!(pods).to_string()) }
            });
        }
        let _other = simulated::add_node(&members, "n2");

        dying.kill();
        client.raftsman(&["job", "cancel", "unwanted"]).ok();
        client.patch("job", "late", &json!({"spec": {"activeDeadlineSeconds": 1}}));
        client.start_delete("namespace", "doomed");
        // As if the agent had died between its report of the Pod's end and its final delete.
        client.start_delete("pod", "half-deleted");
        client.patch("pod", "half-deleted/status", &json!({"status": {"phase": "Failed"}}));

        let replaces = |pod: &Value| pod["spec"]["nodeName"] == "n2" && pod["status"]["phase"] == "Running";
        client.wait_for_pods("bystander", seconds(35), |pods| pods.iter().any(replaces));
        client.wait_for_job("late", "Failed", SOON);
        wait_for_names(&client, "pods", "job-name!=bystander", &[]);
        client.wait_until_gone("namespace", "doomed", SOON);
        assert!(!members.log(0).contains("field is immutable"), "{}", members.log(0));
    });
}

#[test]
fn a_job_whose_pods_are_rejected_meets_its_deadline_and_releases_its_dependency() {
    in_cluster(|client| {
        let without_account = |name: &str, spec: Value| {
            let mut job = job(name, "", spec);
            job["spec"]["template"]["spec"]["serviceAccountName"] = json!("missing");
            job
        };
        let start = Instant::now();
        client.create(&without_account("late", json!({"activeDeadlineSeconds": 2})));
        client.create(&without_account("next", json!({"dependsOn": [{"name": "late", "condition": "Finished"}]})));
        client.wait_for_job("late", "Failed", SOON);
        assert_elapsed(start, 2.0..2.25);
        client.raftsman(&["job", "cancel", "late"]).ok();
        wait_for_names(&client, "jobs", "", &["next"]);
        client.wait_for_events(
            "involvedObject.name=next,reason=FailedCreate",
            SOON,
            "serviceaccount \"missing\" not found",
        );
        client.create(&json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "missing"}}));
        client.wait_for_job("next", "Complete", seconds(10));
    });
}

#[test]
fn the_garbage_collector_passes_over_dependents_that_it_cannot_delete() {
    scenario(|| {
        let cluster = Cluster::start(&["--runtime", "simulated"]);
        let client = cluster.client();
        client.new_namespace("owner");
        let uid = &client.get("namespace", "owner")["metadata"]["uid"];
        let owners =
            json!([{"apiVersion": "v1", "kind": "Namespace", "name": "owner", "uid": uid, "blockOwnerDeletion": true}]);
        let config_map = |name: String, owners: &Value, finalizers: &[&str]| {
            let labels = json!({"held": (!finalizers.is_empty()).to_string()});
            let metadata = json!({"name": name, "labels": labels, "ownerReferences": owners, "finalizers": finalizers});
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
        };
        // The API rejects the delete of this namespace.
        client.patch("namespace", "kube-system", &json!({"metadata": {"ownerReferences": owners}}));
        // More dependents with a finalizer than one group deletes, and more lost owners than one group can check.
        let mut items: Vec<Value> =
            (0..81).map(|n| config_map(format!("held-{n}"), &owners, &["example.com/hold"])).collect();
        let lost = |n| json!({"apiVersion": "v1", "kind": "Secret", "name": format!("s{n}"), "uid": format!("u{n}")});
        items.push(config_map("orphan".into(), &(0..450).map(lost).collect(), &[]));
        items.push(config_map("plain".into(), &owners, &[]));
        client.create(&json!({"apiVersion": "v1", "kind": "List", "items": items}));

        delete_with(&client, "namespace", "owner", "Foreground");
        wait_for_names(&client, "configmaps", "held=false", &[]);
        client.wait_for_events(
            "involvedObject.name=kube-system,type=Warning",
            SOON,
            "this namespace may not be deleted",
        );
        let log = cluster.daemon.log();
        assert!((1..20).contains(&log.matches("a write was rejected").count()), "{log}");
        assert_eq!(client.get("namespace", "owner")["metadata"]["finalizers"], json!(["foregroundDeletion"]));
    });
}

#[test]
fn an_invalid_event_does_not_take_other_events_with_it() {
    in_cluster(|cluster| {
        tests::store_client::block_on(async {
            let config = client::Config::from_kubeconfig(cluster.kubeconfig()).expect("a kubeconfig");
            let api = client::Client::connect(&config).expect("a client");
            let recorder = client::Recorder::start(api, "test", "host", None, Default::default());
            for name in ["before", "NOT A NAME", "after"] {
                let (name, namespace) = (name.to_owned(), cluster.namespace.clone());
                let object =
                    proto::core_v1::ObjectReference { name, namespace, kind: "Pod".into(), ..Default::default() };
                recorder.record(client::EventDraft::normal(object, "Tested", "a message"));
            }
            let observer = cluster.clone();
            let wait = move || ["before", "after"].map(|pod| observer.wait_for_event(pod, "Tested"));
            tokio::task::spawn_blocking(wait).await.expect("both are written");
        });
    });
}

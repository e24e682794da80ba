//! A Job avoids the nodes on which only it fails.

use serde_json::{Value, json};
use tests::jobs::{is_running, pods};
use tests::patience::seconds;
use tests::queue_fixture::{Fixture, Manifest, job};

use super::on_nodes;

/// Thirty tasks, of which a node runs two at once.
fn sweep(name: &str, queue: &str, retries: u32) -> Manifest {
    let limits = json!({"backoffLimit": null, "backoffLimitPerIndex": retries});
    let mut sweep = job(name, queue, 32).indexed(30, 30).spec(limits).simulate("run=1500ms");
    sweep.0["metadata"]["annotations"] = json!({"kueue.x-k8s.io/job-min-parallelism": "1"});
    sweep
}

fn retried(name: &str, queue: &str, cpus: u32) -> Manifest {
    job(name, queue, cpus).spec(json!({"backoffLimit": 1}))
}

fn on(node: &str) -> Value {
    json!({"nodeSelector": {"kubernetes.io/hostname": node}})
}

fn why(lab: &Fixture, name: &str) -> String {
    lab.raftsman(&["job", "why", name]).stdout
}

#[test]
fn a_sweep_loses_at_most_six_tasks_and_none_with_one_retry() {
    on_nodes(3, |nodes, lab| {
        lab.queue("create lab --cpu 192");
        nodes.faults("n3").fail_pods(true);
        // In one namespace, the later sweeps would learn from the first.
        let [first, second] = ["first", "second"].map(|name| Fixture::new(lab.new_namespace(name)));
        for (lab, queue, retries, end) in
            [(&first, "", 0, "Failed"), (&second, "", 1, "Complete"), (lab, "lab", 1, "Complete")]
        {
            lab.submit(sweep("a", queue, retries));
            let job = lab.wait_for_job("a", end, seconds(20));
            assert!((3..=6).contains(&job["status"]["failed"].as_u64().unwrap()), "{job}");
            assert_eq!(lab.list("events", "").iter().filter(|event| event["reason"] == "AvoidingNode").count(), 1);
        }
        lab.submit(sweep("next", "lab", 0).indexed(8, 8));
        lab.wait_for_job("next", "Complete", seconds(20));

        let lab = first;
        lab.queue("create lab --cluster-queue first --cpu 192");
        assert!(why(&lab, "a").contains("all failures were on node n3"), "{}", why(&lab, "a"));
        lab.raftsman(&["job", "retry", "a", "--avoid-node", "n3", "--queue", "lab"]).ok();
        let retry = lab.wait_for_job("a-r1", "Complete", seconds(10));
        assert_eq!(retry["status"]["queue"]["name"], "lab");
    });
}

#[test]
fn a_job_with_a_bug_fails_after_its_back_off_alone() {
    on_nodes(2, |_, lab| {
        lab.queue("create lab --cpu 128");
        let jobs = [
            sweep("sweep", "", 1).indexed(8, 8),
            sweep("queued", "lab", 1).indexed(8, 8),
            retried("single", "lab", 1),
            retried("tied", "", 1).pod(on("n1")),
            retried("wide", "", 40)
                .indexed(2, 2)
                .spec(json!({"scheduling": {"schedulingPolicy": {"gang": {}}, "restart": "All"}})),
        ];
        jobs.into_iter().for_each(|job| lab.submit(job.simulate("run=100ms,exit=1")));
        let start = tests::sim::now();
        for name in ["sweep", "queued", "single", "tied", "wide"] {
            lab.wait_for_job(name, "Failed", seconds(15));
        }
        assert!(tests::sim::now() - start < seconds(15));
    });
}

#[test]
fn retries_wait_for_a_busy_node_without_quota_until_it_goes_away() {
    on_nodes(2, |nodes, lab| {
        lab.queue("create lab --cpu 128");
        lab.start(job("busy", "", 64).pod(on("n1")));
        nodes.faults("n2").fail_pods(true);
        let gang = json!({"scheduling": {"schedulingPolicy": {"gang": {}}, "restart": "All"}});
        lab.submit(retried("gang", "lab", 4).indexed(2, 2).spec(gang));
        lab.submit(retried("plain", "", 4));
        lab.submit(retried("queued", "lab", 4));
        let small = json!({"resources": {"requests": {"cpu": "4"}}});
        lab.submit(sweep("sweep", "lab", 1).indexed(2, 2).simulate("run=100h").container(small));
        lab.submit(retried("stubborn", "", 4).spec(json!({"avoidFailedNodes": false})));
        lab.wait_for_job("stubborn", "Failed", seconds(15));
        for name in ["gang", "queued", "sweep"] {
            lab.wait_for("job", name, seconds(15), |job| job["status"]["queue"]["admission"]["count"].is_null());
        }
        for text in ["1 node(s) were avoided after failures of this job", "retries avoid node n2 until"] {
            assert!(why(lab, "plain").contains(text), "{}", why(lab, "plain"));
        }

        // A Job that opts out still gets the node.
        nodes.faults("n2").fail_pods(false);
        lab.start(job("other", "lab", 4).spec(json!({"avoidFailedNodes": false})));
        lab.runs(&["busy", "other"]);
        lab.raftsman(&["node", "cordon", "n1"]).ok();
        lab.runs(&["busy", "gang", "gang", "other", "plain", "queued", "sweep", "sweep"]);
    });
}

#[test]
fn a_job_that_cannot_start_on_a_node_is_requeued_to_another() {
    on_nodes(2, |nodes, lab| {
        lab.queue("create lab --cpu 128 --requeue-after 2s");
        nodes.faults("n1").fail_starts(true);
        lab.start(job("ballast", "", 32).pod(on("n2")));
        lab.submit(job("hook", "lab", 4));
        lab.wait_for_pods("hook", seconds(5), |pods| pods.iter().any(|pod| pod["spec"]["nodeName"] == "n1"));
        lab.wait(15, |running| running == ["ballast", "hook"]);
        assert_eq!(pods(lab, "hook")[0]["spec"]["avoidedNodes"]["suspect"], json!(["n1"]));
    });
}

#[test]
fn a_pod_that_its_job_is_replacing_is_not_bound() {
    on_nodes(1, |_, lab| {
        // This Job never deletes the Pod.
        lab.submit(job("owner", "", 1).spec(json!({"managedBy": "example.com/other"})));
        let uid = &lab.list("jobs", "")[0]["metadata"]["uid"];
        let mut pod = job("replaced", "", 1).bare_pod();
        pod["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "batch/v1", "kind": "Job", "name": "owner", "uid": uid}]);
        pod["metadata"]["annotations"]["raftsman.io/interrupted"] = json!("true");
        lab.create(&pod);
        let nodes = json!([{"name": "n1", "failures": 3, "avoidedUntil": "2100-01-01T00:00:00Z"}]);
        lab.patch("job", "owner/status", &json!({"status": {"avoidance": {"nodes": nodes}}}));
        // The second knows of the broken node, and has no other.
        for (name, avoided) in [("outdated", Value::Null), ("current", json!({"broken": ["n1"]}))] {
            let mut other = job(name, "", 1).bare_pod();
            other["metadata"]["ownerReferences"] = pod["metadata"]["ownerReferences"].clone();
            other["metadata"]["ownerReferences"][0]["controller"] = json!(true);
            other["spec"]["avoidedNodes"] = avoided;
            lab.create(&other);
        }
        lab.wait_for_pod("current", "Running");
        for name in ["replaced", "outdated"] {
            assert!(lab.wait_for_pod(name, "Pending")["spec"]["nodeName"].is_null(), "{name}");
        }
    });
}

#[test]
fn a_run_of_bad_rows_costs_a_sweep_its_node_for_a_minute() {
    on_nodes(2, |nodes, lab| {
        let limits = json!({"backoffLimit": null, "backoffLimitPerIndex": 0});
        lab.start(job("sweep", "", 64).indexed(8, 2).spec(limits));
        for failed in 1..=3 {
            lab.runs(&["sweep", "sweep"]);
            let is_next = |pod: &&Value| is_running(pod) && pod["spec"]["nodeName"] == "n2";
            nodes.fail_pod(pods(lab, "sweep").iter().find(is_next).unwrap());
            lab.wait_for("job", "sweep", seconds(5), |job| job["status"]["failed"] == failed);
        }
        assert!(why(lab, "sweep").contains("the Job avoids node n2"), "{}", why(lab, "sweep"));
        lab.wait_for_pods("sweep", seconds(65), |pods| pods.iter().filter(|pod| is_running(pod)).count() == 2);
    });
}

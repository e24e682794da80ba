//! All kinds of queued work together, on a full cluster whose nodes fail.

use serde_json::{Value, json};
use tests::fields::name;
use tests::jobs::is_running;
use tests::patience::seconds;
use tests::queue_fixture::job;

use super::on_nodes;

fn exit(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]["state"]["terminated"]
}

#[test]
fn simulated_nodes_report_their_faults_as_real_ones_do() {
    on_nodes(1, |nodes, lab| {
        let code = |name| exit(&lab.wait_for_pod(name, "Failed"))["exitCode"].clone();
        for (name, expected) in [("crash", 255), ("shutdown", 143), ("peer", 1)] {
            lab.create(&job(name, "", 1).bare_pod());
            let pod = lab.wait_for_pod(name, "Running");
            match name {
                "crash" => nodes.crash("n1"),
                "shutdown" => nodes.shut_down("n1"),
                _ => nodes.fail_pod(&pod),
            }
            nodes.boot("n1");
            assert_eq!(code(name), expected, "{name}");
        }
        nodes.faults("n1").fail_pods(true);
        lab.create(&job("broken", "", 1).bare_pod());
        assert_eq!(code("broken"), 1);
    });
}

#[test]
fn no_job_with_one_retry_fails_despite_a_broken_node_and_two_crashes() {
    on_nodes(5, |nodes, lab| {
        lab.queue("create lab --cpu 320");
        let work = |name: &str, cpus, run| job(name, "lab", cpus).simulate(run).spec(json!({"backoffLimit": 1}));
        let gang = |name, run| {
            let scheduling = json!({"schedulingPolicy": {"gang": {}}, "restart": "All"});
            work(name, 48, run).indexed(2, 2).spec(json!({"scheduling": scheduling}))
        };
        let per_index = json!({"backoffLimit": null, "backoffLimitPerIndex": 1});
        let sweep = |name| work(name, 16, "run=5s").indexed(10, 6).spec(per_index.clone());
        nodes.faults("n5").fail_pods(true);
        // Together they ask for almost twice the cluster.
        for [first, second, third, fourth] in [["gang-a", "sweep-a", "a1", "a2"], ["gang-b", "sweep-b", "b1", "b2"]] {
            lab.submit(gang(first, "run=8s"));
            lab.submit(sweep(second));
            lab.submit(work(third, 64, "run=5s"));
            lab.submit(work(fourth, 48, "run=5s"));
        }

        // Each crash hits a gang, whose survivor fails before anything else is noticed.
        for gang in ["gang-a", "gang-b"] {
            let works = |pod: &&Value| is_running(pod) && pod["spec"]["nodeName"] != "n5";
            lab.wait_for_pods(gang, seconds(120), |pods| pods.iter().filter(works).count() == 2);
            let node = lab.node_of(gang);
            nodes.crash(&node);
            assert_eq!(nodes.fail_survivors(&node), 1);
            std::thread::sleep(seconds(2));
            nodes.boot(&node);
        }

        for job in lab.list("jobs", "") {
            lab.wait_for_job(name(&job), "Complete", seconds(120));
        }
        let on_broken: Vec<_> =
            lab.list("pods", "").into_iter().filter(|pod| pod["spec"]["nodeName"] == "n5").collect();
        assert!(on_broken.len() >= 3, "the broken node got too little work: {on_broken:?}");
    });
}

//! Answers that depend on nodes.

use serde_json::json;
use tests::cluster::Cluster;
use tests::fields::{each, parse};
use tests::members::{Members, Program, Setup};
use tests::patience::seconds;
use tests::process::assert_has;
use tests::queue_fixture::{Fixture, job};
use tests::queues::wait_held;
use tests::sim::scenario;

use super::positions::Viewer;
use super::why;

#[test]
fn free_quota_promises_no_start_without_a_node() {
    scenario(|| {
        let cluster = Cluster::start(&["--runtime", "simulated"]);
        let lab = Fixture::new(cluster.client());
        lab.queue("create q --cpu 1000 --strict");
        lab.start(job("holder", "q", 60));
        lab.submit(job("gated", "q", 1).pod(json!({"schedulingGates": [{"name": "example.com/gate"}]})));
        lab.submit(job("typo", "q", 1).pod(json!({"nodeSelector": {"no": "such"}})));
        lab.submit(job("large", "q", 30).indexed(2, 2));
        lab.submit(job("behind", "q", 1));
        wait_held(&lab, "typo", "Unschedulable");
        wait_held(&lab, "large", "WaitingForNodes");
        for (name, reason, position, step) in [
            ("typo", "Unschedulable", 0, "no=such"),
            ("large", "WaitingForNodes", 1, "job-min-parallelism"),
            ("behind", "WaitingForNodes", 2, "The quota is free"),
        ] {
            let why = why(&lab, name, |why| why["reason"] == reason);
            assert!(why["queue"]["position"] == position && why["queue"]["expectedStart"].is_null(), "{why:#}");
            assert_has(why["nextStep"].as_str().unwrap(), &[step]);
        }
        let (node, shown) = (lab.node_of("holder"), lab.raftsman(&["queue", "show", "q"]).ok());
        assert_has(&shown, &["Running: 1", &node, "Admitted, not started: 1", "Waiting for quota: 2", "Not ready: 1"]);
        assert_has(
            &lab.raftsman(&["job", "why", "holder"]).ok(),
            &["Flavor:    default-flavor", &format!("Nodes:     {node}")],
        );
        assert_has(&lab.raftsman(&["job", "list"]).ok(), &["waits for a node"]);
    });
}

#[test]
fn a_job_with_free_quota_is_told_who_goes_first_or_uses_its_nodes() {
    scenario(|| {
        let cluster = Cluster::start(&["--runtime", "simulated"]);
        let [other, lab] = ["secret", "lab"].map(|name| Fixture::new(cluster.client().new_namespace(name)));
        other.queue("create secret --cpu 60 --strict --default-run-time 1h");
        lab.queue("create q --cpu 60");
        other.start(job("secret-1", "secret", 40));
        other.submit(job("large", "secret", 60));
        other.submit(job("small", "secret", 1));
        wait_held(&other, "small", "WaitingForQuota");
        assert_has(
            &other.raftsman(&["job", "why", "small"]).ok(),
            &["Job secret/large goes first, and is expected to start in"],
        );

        lab.submit(job("mine", "q", 60));
        wait_held(&lab, "mine", "WaitingForNodes");
        let text = lab.raftsman(&["job", "why", "mine"]).ok();
        assert_has(&text, &["outside its cohort", "PriorityClass", "require-queue=true"]);
        assert!(!text.contains("secret"), "{text}");
    });
}

#[test]
fn a_preemption_is_explained_to_both_sides_without_naming_the_other_team() {
    scenario(|| {
        let (nodes, flags) = (vec!["n1".into()], vec!["--node-grace=20".into()]);
        let members = Members::start_with(Setup { count: 1, nodes, flags, ..Setup::of(Program::Server) });
        let (mut agent, admin) = (members.simulated_agent("n1"), members.admin(0, "default"));
        let [owner, guest] = ["secret", "guest"].map(|name| Fixture::new(admin.new_namespace(name)));
        owner.queue("create secret --cpu 64 --cohort lab");
        guest.queue("create guest --cpu 0 --cohort lab");
        guest.start(job("slow", "guest", 32).stops_after(3600));
        guest.start(job("quick", "guest", 32));
        owner.start(job("secret-1", "secret", 32));
        let place = &why(&guest, "quick", |why| why["reason"] == "WaitingForQuota")["queue"];
        assert_eq!(each(&place["cohortHolders"], "/clusterQueue"), json!(["secret"]));
        let viewer = Viewer::new(&guest);
        let texts = ["job why quick", "job why quick -o json", "queue show guest -o json"]
            .map(|line| viewer.raftsman(line).ok());
        assert_has(&texts[0], &["preempted at", "losing 1 Pod on n1", "in the cohort (1):\n  1 that you may not see"]);
        assert_eq!(each(&parse(&texts[2])["waiting"], "/interruptions"), json!([1]));
        assert!(!texts.concat().contains("secret"), "{texts:#?}");

        owner.submit(job("secret-2", "secret", 32));
        let place = &why(&owner, "secret-2", |why| why["reason"] == "WaitingForPreemptedWorkloads")["queue"];
        assert_eq!(
            (&place["entry"]["nodes"], &place["expectedStart"]["basis"]),
            (&json!(["n1"]), &json!("preemption"))
        );
        agent.kill();
        std::thread::sleep(seconds(30));
        let stuck = why(&owner, "secret-2", |why| why["message"].as_str().unwrap().contains("unreachable"));
        assert!(stuck["queue"]["expectedStart"].is_null(), "{stuck:#}");
        assert_has(&owner.raftsman(&["queue", "show", "secret"]).ok(), &["node n1 is unreachable"]);
    });
}

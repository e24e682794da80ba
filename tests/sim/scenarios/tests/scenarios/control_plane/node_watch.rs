//! What a node's reconnection and its Lease cost the servers.

use std::thread::sleep;

use serde_json::{Value, json};
use tests::exposition::Exposition;
use tests::members::{Members, Program, Setup};
use tests::patience::seconds;
use tests::sim::{Machine, scenario};
use tests::simulated;

const PODS: usize = 40;

#[test]
fn an_agent_resumes_its_watch_on_another_server() {
    scenario(|| {
        let flags = vec!["--allow-simulated-nodes".to_owned()];
        let members = Members::start_with(Setup { flags, nodes: vec!["n".into()], ..Setup::of(Program::Server) });
        let _agent = members.simulated_agent("n");
        let (node, client) = (Machine::at(members.folder().join("agent-n")), members.admin(1, "default"));
        let total = |name: &str, label: &str| -> f64 {
            let texts = (0..3).map(|index| members.admin(index, "default").get_raw("/metrics").unwrap());
            texts.filter_map(|text| Exposition::parse(&text).value(name, label)).sum()
        };
        client.create(&simulated::job("long", "run=1h", json!({"parallelism": PODS})));
        let is_running = |pod: &Value| pod["status"]["phase"] == "Running";
        client.wait_for_pods("long", seconds(20), |pods| pods.len() == PODS && pods.iter().all(is_running));
        sleep(seconds(3));

        let renewals = || total("apiserver_flowcontrol_dispatched_requests_total", r#"priority_level="node-leases""#);
        let before = renewals();
        sleep(seconds(11));
        assert!(renewals() > before, "renewals have their own priority level");

        let events = || total("apiserver_watch_events_total", r#"resource="pods""#) as usize;
        let before = events();
        (0..3).for_each(|index| node.block_to(&members.machine(index)));
        node.reset_connections();
        client.create(&simulated::job("missed", "run=1s", json!({})));
        client.wait_for_pods("missed", seconds(5), |pods| pods.iter().any(|pod| pod["spec"]["nodeName"] == "n"));
        node.unblock_to(&members.machine(1));
        client.wait_for_job("missed", "Complete", seconds(20));
        assert!((1..PODS).contains(&(events() - before)), "the agent has listed its Pods again");
    });
}

#[test]
fn a_renewal_reads_the_node_and_the_lease_only_after_one_has_changed() {
    scenario(|| {
        let flags = vec!["--allow-simulated-nodes".to_owned()];
        let setup = Setup { count: 1, flags, nodes: vec!["n".into()], ..Setup::of(Program::Server) };
        let members = Members::start_with(setup);
        let agent = members.simulated_agent("n");
        let client = members.admin(0, "kube-node-lease");
        let requests = || {
            let metrics = Exposition::parse(&client.get_raw("/metrics").unwrap());
            let name = "apiserver_flowcontrol_dispatched_requests_total";
            metrics.value(name, r#"priority_level="node-leases""#).unwrap() as usize
        };
        let requests_of_three_renewals = || {
            let before = requests();
            sleep(seconds(30));
            requests() - before
        };
        // Halfway between two renewals.
        sleep(seconds(25));
        assert_eq!(requests_of_three_renewals(), 3);

        for kind in ["node", "lease"] {
            client.patch(kind, "n", &json!({"metadata": {"labels": {"edited": "yes"}}}));
            assert_eq!(requests_of_three_renewals(), 6, "a refused Commit and two reads after the edit of the {kind}");
        }
        client.delete("lease", "n");
        assert_eq!(
            requests_of_three_renewals(),
            8,
            "the agent suspects a rollback, reports its status and reads again"
        );
        assert_eq!(client.get("lease", "n")["spec"]["holderIdentity"], "n");
        assert!(!agent.log().contains("was not renewed"), "{}", agent.log());
    });
}

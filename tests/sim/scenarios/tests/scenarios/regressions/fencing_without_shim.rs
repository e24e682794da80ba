//! The agent's own fencing deadline moved with the clock, so it never stopped a container that its shim had left running.

use std::thread::sleep;

use client::api::time::parse_rfc3339;
use serde_json::json;
use tests::certificates::now;
use tests::members::{Members, Program, Setup};
use tests::patience::seconds;
use tests::sim::{Machine, heal_network, scenario};
use tests::simulated::job;

#[test]
fn the_agent_stops_a_container_that_outlives_the_lease() {
    scenario(|| {
        let flags = ["--default-unreachable-toleration", "20"].map(str::to_owned).to_vec();
        let nodes = vec!["n1".into()];
        let members = Members::start_with(Setup { count: 1, nodes, flags, ..Setup::of(Program::Server) });
        let (client, mut agent) = (members.admin(0, "default"), members.simulated_agent("n1"));
        client.create(&job("long", "run=1h", json!({})));
        let pods =
            client.wait_for_pods("long", seconds(5), |pods| pods.iter().any(|pod| pod["status"]["phase"] == "Running"));
        // A simulated container that is recovered from the Pod's status has no deadline of its own.
        agent.kill();
        let _agent = members.simulated_agent("n1");
        sleep(seconds(3));

        Machine::at(members.folder().join("agent-n1")).isolate();
        let isolated = now();
        sleep(seconds(30));
        heal_network();

        let name = pods[0]["metadata"]["name"].as_str().unwrap();
        let pod = client.wait_for("pod", name, seconds(20), |pod| pod["status"]["phase"] == "Failed");
        let end = &pod["status"]["containerStatuses"][0]["state"]["terminated"]["finishedAt"];
        let after = parse_rfc3339(end.as_str().unwrap()).unwrap().timestamp() - isolated;
        assert!((17..=22).contains(&after), "it ended {after} s after the partition began");
    });
}

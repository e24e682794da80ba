//! The scheduler gave away the room of a Pod whose bind had timed out, although the store could still commit that bind.

use std::thread::{scope, sleep};
use std::time::Duration;

use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::patience::seconds;
use tests::sim::{Machine, scenario};
use tests::simulated::template;

/// Two of these do not fit on one node.
fn pod(name: &str, priority: i32) -> Value {
    let mut pod = template("run=1h");
    (pod["apiVersion"], pod["kind"], pod["metadata"]["name"]) = (json!("v1"), json!("Pod"), json!(name));
    pod["spec"]["priority"] = json!(priority);
    pod["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "40"}});
    pod
}

#[test]
fn a_bind_that_commits_late_does_not_overcommit_its_node() {
    scenario(|| {
        let cluster = Cluster::start(&["--runtime", "simulated"]);
        let (client, machine, moment) = (cluster.client(), Machine::at(cluster.data()), Duration::from_millis(10));
        sleep(Duration::from_millis(2_500));
        assert_eq!(client.list("node", "").len(), 1);

        // Three fsyncs in a row: the first Pod, the second Pod, and the first Pod's bind, which stalls.
        machine.slow_disk(8 * moment);
        scope(|threads| {
            threads.spawn(|| {
                sleep(moment);
                client.create(&pod("second", 1));
            });
            client.create(&pod("first", 0));
            sleep(moment);
            machine.slow_disk(seconds(40));
            sleep(seconds(1));
            machine.slow_disk(Duration::ZERO);
        });
        sleep(seconds(45));

        let pods = client.list("pod", "");
        assert_eq!(pods.iter().filter(|pod| pod["spec"]["nodeName"].is_string()).count(), 1);
    });
}

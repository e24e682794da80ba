//! After the clock had gone back, a retry was dated before its Job, and taken for the retry of an earlier Job of that name.

use std::thread::sleep;

use serde_json::json;
use tests::cluster::Cluster;
use tests::patience::seconds;
use tests::sim::{Machine, scenario};
use tests::simulated::job;

#[test]
fn a_retry_replaces_its_job() {
    scenario(|| {
        let cluster = Cluster::start(&["--runtime", "simulated"]);
        let client = cluster.client();
        client.create(&job("extract", "run=5s", json!({"backoffLimit": 0})));
        client.create(&job("load", "", json!({"dependsOn": [{"name": "extract", "whenFailed": "Wait"}]})));
        let pods = client.wait_for_pods("extract", seconds(2), |pods| pods.len() == 1);
        client.start_delete("pod", pods[0]["metadata"]["name"].as_str().unwrap());
        client.wait_for_job("extract", "Failed", seconds(5));

        Machine::at(cluster.data()).set_clock_offset(-20_000);
        // The API server reads the cluster's time every five seconds.
        sleep(seconds(6));
        client.raftsman(&["job", "retry", "extract"]).ok();

        let second = client.raftsman(&["job", "retry", "extract"]);
        assert!(second.stderr.contains("its retry extract-r1 is"), "{second}");
        client.wait_for_job("load", "Complete", seconds(10));
    });
}

//! A Job that had lost an index outlived the Job that it depended on, and then reported that one as never created.

use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::patience::seconds;
use tests::sim::scenario;
use tests::simulated::job;

fn array(name: &str, simulate: &str, completions: u32, after: &[&str]) -> Value {
    let on = Value::from_iter(after.iter().map(|name| json!({"name": name, "condition": "IndexComplete"})));
    let spec = json!({
        "completionMode": "Indexed", "completions": completions, "parallelism": 3, "backoffLimitPerIndex": 0, "dependsOn": on,
    });
    job(name, simulate, spec)
}

#[test]
fn the_root_cause_is_the_job_that_failed_the_index() {
    scenario(|| {
        let cluster = Cluster::start(&["--runtime", "simulated"]);
        let client = cluster.client();
        client.create(&array("root", "run=1s,exit=3,indexes=0", 2, &[]));
        client.create(&array("wider", "run=1s,exit=4,indexes=2", 3, &[]));
        for name in ["blocked", "reused"] {
            client.create(&array(name, "run=1s", 2, &["root"]));
        }
        let cases = [("a", &["root"][..]), ("b", &["blocked"]), ("c", &["reused"]), ("d", &["wider", "root"])];
        for (name, after) in cases {
            client.create(&array(name, "run=10s", 2, after));
        }
        let uid = client.get("job", "root")["metadata"]["uid"].clone();
        for name in ["blocked", "reused", "root"] {
            client.wait_for_job(name, "Failed", seconds(5));
            client.delete("job", name);
        }
        client.create(&array("reused", "exit=5", 2, &[]));

        let roots = cases.map(|(name, _)| {
            client.wait_for_job(name, "Failed", seconds(20));
            client.get("job", name)["status"]["rootCause"].clone()
        });
        let is_right = |root: &Value| root["uid"] == uid && root["message"].as_str().unwrap().contains("exit 3");
        assert!(roots.iter().all(is_right), "{}", json!(roots));
    });
}

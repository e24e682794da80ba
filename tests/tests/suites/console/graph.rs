//! The console and `job graph` resolve a dependency to the same Job as the Job controller.

use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::patience::seconds;

use super::{Console, manifest};

#[test]
fn a_dependency_stays_with_the_job_that_decided_it() {
    let client = Cluster::shared("console-graph");
    let console = Console::admin(&client);
    let after_a = |name| manifest(name, "true", r#""completions": 0, "dependsOn": [{"name": "a"}]"#);
    let upstream_in_console = |name: &str| -> Value {
        let page = console.get(&format!("/ui/rows/job?ns=NS&name={name}&graph=true"));
        assert_eq!(page["graph"]["nodes"][0]["name"], "a", "{page}");
        page["graph"]["nodes"][0]["job"]["uid"].clone()
    };
    let in_cli = |name| client.raftsman(&["job", "graph", name, "-o", "name"]).ok();

    client.create(&manifest("a", "true", r#""completions": 0"#));
    client.create(&after_a("decided"));
    client.wait_for_job("decided", "Complete", seconds(90));
    let old = client.get("job", "a")["metadata"]["uid"].clone();
    client.delete("job", "a");
    console.until("/ui/rows/job?ns=NS&name=a", |page| page["job"]["deleted"] == json!(true));

    client.create(&after_a("waiting"));
    assert_eq!(upstream_in_console("waiting"), Value::Null, "a deleted Job cannot meet a new dependency");

    client.create(&manifest("a", "true", r#""suspend": true"#));
    let new = client.get("job", "a")["metadata"]["uid"].clone();
    assert_eq!([upstream_in_console("decided"), upstream_in_console("waiting")], [old, new]);
    assert_eq!([in_cli("decided"), in_cli("waiting")], ["job.batch/decided\n", "job.batch/a\njob.batch/waiting\n"]);
}

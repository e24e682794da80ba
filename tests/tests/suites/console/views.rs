//! What the live windows and the log stream contain.

use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::patience::seconds;

use super::{Console, column, manifest};

#[test]
fn the_server_filters_sorts_and_counts_jobs_and_streams_changes() {
    let client = Cluster::shared("console-jobs");
    let console = Console::admin(&client);
    let mut jobs: Vec<Value> = (0..9).map(|n| manifest(&format!("done-{n}"), "true", r#""completions": 0"#)).collect();
    jobs.push(manifest("held", "true", r#""suspend": true"#));
    jobs.push(manifest("second", "true", r#""dependsOn": [{"name": "held"}, {"name": "done-0"}, {"name": "absent"}]"#));
    client.create(&json!({"apiVersion": "v1", "kind": "List", "items": jobs}));
    let counts = json!({"succeeded": 9, "suspended": 1, "waiting": 1});
    console.until("/ui/rows/jobs?ns=NS", |window| window["counts"] == counts);

    let window = console.get("/ui/rows/jobs?ns=NS&state=succeeded&sort=-name&from=2&rows=3");
    assert_eq!((&window["total"], &window["from"], &window["counts"]), (&json!(9), &json!(2), &counts));
    assert_eq!(column(&window["rows"], "name"), json!(["done-6", "done-5", "done-4"]));
    assert_eq!(
        column(&console.get("/ui/rows/jobs?ns=NS&sort=state&rows=2")["rows"], "name"),
        json!(["second", "held"])
    );
    assert_eq!(column(&console.get("/ui/rows/jobs?ns=NS&q=WAITS+absent")["rows"], "name"), json!(["second"]));
    assert_eq!(console.get("/ui/rows/jobs?ns=NS&from=500")["rows"], json!([]));
    let unfinished = console.get("/ui/rows/jobs?ns=NS&sort=state&rows=2");
    assert_eq!(column(&unfinished["rows"], "onlySuspended"), json!([null, true]));
    let history = console.until("/ui/rows/history?ns=NS&state=succeeded&from=7", |window| window["total"] == 9);
    assert_eq!(column(&history["rows"], "state"), json!(["succeeded", "succeeded"]));
    for query in ["jobs?rows=201", "jobs?sort=size", "jobs?state=red", "jobs?ns=a/b", "job?ns=NS", "nodes?from=x"] {
        let (code, body) = console.send("GET", &format!("/ui/rows/{query}"));
        assert!(code == 400 && body.contains("invalid"), "{query}: {code} {body}");
    }

    // The graph also shows a Job that has been deleted, and one that has never existed.
    let is_met = |page: &Value| column(&page["graph"]["edges"], "state") == json!(["Waiting", "Met", "Waiting"]);
    console.until("/ui/rows/job?ns=NS&name=held&graph=true", is_met);
    client.delete("job", "done-0");
    let page = console.get("/ui/rows/job?ns=NS&name=held&graph=true");
    let nodes = &page["graph"]["nodes"];
    assert_eq!(column(nodes, "name"), json!(["absent", "done-0", "held", "second"]));
    assert!(page["hasGraph"] == true && nodes[0]["job"].is_null() && nodes[1]["job"]["deleted"] == true, "{page}");

    let stream = console.open("/ui/rows/jobs?ns=NS&state=suspended");
    stream.until(|window| window["total"] == 1);
    client.create(&manifest("later", "true", r#""suspend": true"#));
    stream.until(|window| window["total"] == 2);
    assert!(stream.values().windows(2).all(|pair| pair[0] != pair[1]), "only changes are sent");
}

#[test]
fn a_job_keeps_its_pods_and_logs_after_its_deletion() {
    let client = Cluster::shared("console-pods");
    let console = Console::admin(&client);
    let spec = r#""completionMode": "Indexed", "completions": 3, "parallelism": 3, "backoffLimitPerIndex": 0, "suspend": true"#;
    client.create(&manifest("shards", r#"echo "shard $JOB_COMPLETION_INDEX"; [ $JOB_COMPLETION_INDEX != 2 ]"#, spec));
    // The stream is open before any Pod exists.
    let mut followed = console.open("/ui/api/logs?ns=NS&name=shards");
    followed.until(|message| message["sources"] == json!([]));
    console.act("resume?ns=NS&name=shards", 200);
    client.wait_for_job("shards", "Failed", seconds(180));
    followed.wait_for_end();

    let check_logs = |messages: Vec<Value>| {
        let lines = messages.iter().filter_map(|message| message["lines"].as_array()).flatten();
        let mut texts: Vec<&str> = lines.map(|line| line[2].as_str().unwrap()).collect();
        texts.sort_unstable();
        assert_eq!(
            (texts, messages.last()),
            (vec!["shard 0", "shard 1", "shard 2"], Some(&json!({"end": true}))),
            "{messages:?}"
        );
    };
    let check_page = |deleted: Value| {
        let page = console.until("/ui/rows/job?ns=NS&name=shards", |page| {
            column(&page["pods"]["rows"], "deleted") == json!([deleted, deleted, deleted])
        });
        let (pods, sum) =
            (&page["pods"], |series: &Value| series.as_array().unwrap().iter().filter_map(Value::as_u64).sum::<u64>());
        assert_eq!(column(&pods["rows"], "index"), json!([2, 0, 1]), "{page}");
        assert_eq!(
            (&pods["rows"][0]["reason"], &pods["counts"]),
            (&json!("exit 1"), &json!({"failed": 1, "succeeded": 2}))
        );
        assert_eq!((sum(&page["strip"]["failed"]), sum(&page["strip"]["succeeded"])), (1, 2), "{page}");
        assert_eq!((&page["job"]["state"], &page["job"]["deleted"]), (&json!("failed"), &deleted), "{page}");
        let why =
            console.until("/ui/api/explain?ns=NS&name=shards", |why| why["failures"][0]["lines"] == json!(["shard 2"]));
        assert_eq!(why["failures"][0]["reason"], "Error");
    };
    check_logs(followed.values());
    check_page(Value::Null);

    client.kubectl(&["delete", "job", "shards", "--cascade=foreground"]).ok();
    check_page(json!(true));
    let mut archived = console.open("/ui/api/logs?ns=NS&name=shards");
    archived.wait_for_end();
    check_logs(archived.values());
    let (code, text) = console.send("GET", "/ui/api/download?ns=NS&name=shards");
    assert!(code == 200 && (0..3).all(|index| text.contains(&format!("run 0 <==\nshard {index}\n"))), "{text}");
}

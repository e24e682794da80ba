//! What the buttons do.

use serde_json::json;
use tests::cluster::Cluster;
use tests::patience::seconds;

use super::{Console, column, manifest};

#[test]
fn an_editor_steers_jobs_and_cron_jobs() {
    let client = Cluster::shared("console-actions");
    let console = Console::with_role(&client, "edit");
    let page = |name: &str, state: &str| {
        console.until(&format!("/ui/rows/job?ns=NS&name={name}"), |page| page["job"]["state"] == state)
    };
    client.create(&manifest("a", "true", r#""dependsOn": [{"name": "absent"}]"#));
    let uid = page("a", "waiting")["job"]["uid"].as_str().unwrap().to_owned();
    console.act("suspend?ns=NS&name=a&uid=another", 409);
    console.act("retry?ns=NS&name=a", 409);
    console.act("suspend?ns=NS&name=a", 200);
    assert_eq!(page("a", "suspended")["job"]["actions"], json!({"cancel": true, "resume": true}));
    console.act("resume?ns=NS&name=a", 200);
    console.act(&format!("cancel?ns=NS&name=a&uid={uid}"), 200);
    client.wait_for_job("a", "Failed", seconds(180));
    assert_eq!(page("a", "cancelled")["job"]["actions"], json!({"retry": true}));
    console.act("cancel?ns=NS&name=a", 409);
    console.act("suspend?ns=NS&name=a", 409);

    client.delete("job", "a");
    assert_eq!(console.act(&format!("retry?ns=NS&name=a&uid={uid}"), 200)["job"]["name"], "a-r1");
    let attempts = &page("a-r1", "waiting")["attempts"];
    assert_eq!((column(attempts, "name"), column(attempts, "deleted")), (json!(["a", "a-r1"]), json!([true, null])));
    assert_eq!((&attempts[0]["retriedAs"]["name"], &attempts[0]["actions"]), (&json!("a-r1"), &json!({})));

    let template = json!({"spec": manifest("", "exit 7", r#""backoffLimit": 0"#)["spec"]});
    let spec = json!({"schedule": "0 0 29 2 *", "failedJobsHistoryLimit": 0, "jobTemplate": template});
    client.create(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "leap"}, "spec": spec}));
    let run = console.act("run?ns=NS&name=leap", 200)["job"].clone();
    let row = &console.until("/ui/rows/crons?state=failing", |window| window["total"] == 1)["rows"][0];
    assert_eq!((column(&row["runs"], "uid"), column(&row["runs"], "state")), (json!([run["uid"]]), json!(["failed"])));
    assert!(row["why"].as_str().unwrap().contains("exit 7") && row["next"].is_i64(), "{row}");
    console.act("pause?ns=NS&name=leap", 200);
    let row = &console.get("/ui/rows/crons?ns=NS")["rows"][0];
    assert!(row["state"] == "paused" && row["next"].is_null() && row["actions"]["unpause"] == true, "{row}");
    console.act("unpause?ns=NS&name=leap", 200);
    assert_eq!(client.get("cronjob", "leap")["spec"]["suspend"], false);
    console.act("explode?ns=NS&name=leap", 404);
    assert_eq!(console.send("GET", "/ui/api/actions/pause?ns=NS&name=leap").0, 405);
}

#[test]
fn changes_reach_the_job_but_their_values_reach_neither_its_row_nor_the_audit_log() {
    let client = Cluster::shared("console-changes");
    let console = Console::with_role(&client, "edit");
    let template = json!({"spec": manifest("", r#"[ -n "$KEY" ]"#, r#""backoffLimit": 0"#)["spec"]});
    let spec = json!({"schedule": "0 0 29 2 *", "jobTemplate": template});
    client.create(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "leap"}, "spec": spec}));
    let error = console.act_with("run?ns=NS&name=leap", &json!({"memroy": "1Gi"}), 400);
    assert!(error["message"].as_str().unwrap().contains("memroy"), "{error}");
    assert_eq!(console.get("/ui/rows/jobs?ns=NS")["total"], 0);

    let run = console.act_with("run?ns=NS&name=leap", &json!({"env": {"KEY": "confidential"}}), 200);
    let name = run["job"]["name"].as_str().unwrap();
    let page = console.until(&format!("/ui/rows/job?ns=NS&name={name}"), |page| page["job"]["state"] == "succeeded");
    let changes = page["job"]["changes"].to_string();
    assert!(changes.contains("KEY") && !changes.contains("confidential"), "{page}");
    assert_eq!(page["job"]["actions"], json!({"rerun": true}));
    console.act(&format!("retry?ns=NS&name={name}"), 409);
    assert_eq!(console.act(&format!("rerun?ns=NS&name={name}"), 200)["retried"], json!([name]));
    tests::patience::eventually(seconds(60), || {
        let log = std::fs::read_to_string(client.data().join("audit/audit.log")).unwrap();
        assert!(!log.contains("confidential"), "{log}");
        if log.contains("/ui/api/actions/rerun") { Ok(()) } else { Err(log) }
    });
}

#[test]
fn a_node_shows_only_the_callers_pods_and_is_drained() {
    let cluster = Cluster::start(&["--runtime", "simulated", "--node-name", "n"]);
    let client = cluster.client();
    let (admin, viewer) = (Console::admin(&client), Console::with_role(&client, "view"));
    for namespace in ["default", "kube-system"] {
        let container =
            json!({"name": "main", "image": "none", "resources": {"requests": {"cpu": "10m", "memory": "1Mi"}}});
        let metadata = json!({"name": format!("in-{namespace}"), "namespace": namespace, "annotations": {"raftsman.io/simulate": "run=60m"}});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [container]}});
        tests::cluster::Client::at(client.data(), namespace).create(&pod);
    }
    let node = &admin.until("/ui/rows/nodes?", |window| window["rows"][0]["podCount"] == 2)["rows"][0];
    assert_eq!(node["requested"], json!({"cpuMillis": 20, "memoryBytes": 2 << 20, "gpus": 0, "pods": 2}));
    assert_eq!(admin.get("/ui/rows/nodes?rows=0")["totals"]["requested"], node["requested"]);
    let name = node["name"].as_str().unwrap();

    assert_eq!(viewer.send("GET", "/ui/rows/nodes").0, 403);
    client.kubectl(&["create", "clusterrole", "nodes", "--verb=list,patch", "--resource=nodes"]).ok();
    client
        .kubectl(&["create", "clusterrolebinding", "nodes", "--clusterrole=nodes", "--serviceaccount=default:view"])
        .ok();
    let seen = &viewer.until("/ui/rows/nodes?", |_| true)["rows"][0];
    assert_eq!((&seen["podCount"], column(&seen["pods"], "name")), (&json!(1), json!(["in-default"])));
    assert!(seen["requested"].is_null() && seen["actions"] == json!({"cordon": true, "drain": false}), "{seen}");
    assert!(viewer.get("/ui/rows/nodes?")["totals"]["requested"].is_null());
    admin.until("/ui/rows/nodes?", |window| window["findings"].is_array());
    assert!(viewer.get("/ui/rows/nodes?")["findings"].is_null(), "they need the permission of `raftsman status`");
    viewer.act(&format!("drain?name={name}"), 403);
    assert_eq!(admin.get("/ui/rows/nodes?")["counts"], json!({"ready": 1}), "a denied drain does not cordon");

    let drain = format!("drain?name={name}");
    let awaited = ["default/in-default", "kube-system/in-kube-system"];
    let awaited = json!(awaited.map(|pod| format!("Pod {pod} has no controller that would replace it")));
    assert_eq!(admin.act_with(&drain, &json!({"dryRun": true}), 200)["warnings"], awaited);
    assert_eq!(admin.get("/ui/rows/nodes?")["counts"], json!({"ready": 1}), "a dry run does not cordon");
    assert_eq!(admin.act(&drain, 200)["warnings"], awaited);
    let message = admin.act_with(&drain, &json!({"force": true}), 200)["message"].to_string();
    assert!(message.contains("2 Pods are being evicted"), "{message}");
    admin.until("/ui/rows/nodes?state=cordoned", |window| window["rows"][0]["podCount"] == 0);
    viewer.act(&format!("uncordon?name={name}"), 200);
    assert_eq!(admin.get("/ui/rows/nodes?")["counts"], json!({"ready": 1}));

    tests::patience::eventually(seconds(60), || {
        let log = std::fs::read_to_string(client.data().join("audit/audit.log")).unwrap();
        let count =
            |text: &str| log.lines().filter(|line| line.contains("/ui/api/actions/") && line.contains(text)).count();
        if (count("\"subresource\":\"eviction\""), count("\"resource\":\"nodes\"")) == (2, 5) {
            Ok(())
        } else {
            Err(log)
        }
    });
    admin.act_with(&format!("cordon?name={name}"), &json!({"reason": "two\nlines"}), 422);
    admin.act_with(&format!("cordon?name={name}"), &json!({"reason": "new disks"}), 200);
    assert_eq!(admin.get("/ui/rows/nodes?")["rows"][0]["notes"][0], "cordoned: new disks");
    admin.act(&format!("uncordon?name={name}"), 200);
    let (_, metrics) = admin.send("GET", "/metrics");
    assert!(metrics.contains(r#"resource="console",subresource="actions",code="403"} 1"#), "{metrics}");
}

#[test]
fn a_retry_repairs_only_its_own_job_when_a_name_is_reused() {
    let client = Cluster::shared("console-reused");
    let console = Console::admin(&client);
    let fail = |script: &str| {
        client.create(&manifest("x", script, r#""backoffLimit": 0"#));
        client.wait_for_job("x", "Failed", seconds(180));
    };
    fail("false");
    console.act("retry?ns=NS&name=x", 200);
    client.wait_for_job("x-r1", "Failed", seconds(180));
    client.delete("job", "x");
    client.wait_until_gone("job", "x", seconds(60));
    fail("case $HOSTNAME in x-r2-*) ;; *) exit 1; esac");
    console.act("retry?ns=NS&name=x", 200);
    console.until("/ui/rows/jobs?ns=NS&state=succeeded", |window| window["total"] == 1);

    let rows = console.get("/ui/rows/jobs?ns=NS&sort=name")["rows"].clone();
    assert_eq!(column(&rows, "name"), json!(["x", "x-r1", "x-r2"]));
    assert_eq!(column(&rows, "state"), json!(["repaired", "failed", "succeeded"]));
    assert_eq!(column(&rows, "nameReused"), json!([null, true, null]));
    assert!(rows[0]["retriedAs"]["name"] == "x-r2" && rows[1]["retriedAs"].is_null(), "{rows}");
}

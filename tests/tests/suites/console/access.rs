//! The console shows and does only what the caller's roles allow. The `tenancy` suite covers other namespaces.

use serde_json::json;
use tests::cluster::Cluster;
use tests::patience::seconds;

use super::{Console, manifest};

#[test]
fn each_part_needs_its_permission_and_streams_end_without_it() {
    let client = Cluster::shared("console-access");
    client.create(&manifest("failed", "echo confidential; exit 1", r#""backoffLimit": 0"#));
    client.create(&manifest("held", "true", r#""suspend": true"#));
    client.wait_for_job("failed", "Failed", seconds(180));
    let viewer = Console::with_role(&client, "view");
    let page = viewer.get("/ui/rows/job?ns=NS&name=failed");
    assert!(page["job"]["actions"] == json!({"retry": false}) && page["pods"]["total"] == 1, "{page}");
    for action in [
        "retry", "rerun", "backfill", "cancel", "suspend", "resume", "run", "pause", "unpause", "cordon", "uncordon",
        "drain",
    ] {
        // The body is invalid, so this also shows that it is not read first.
        viewer.act_with(&format!("{action}?ns=NS&name=failed"), &json!(0), 403);
    }
    viewer.until("/ui/api/explain?ns=NS&name=failed", |why| why.to_string().contains("confidential"));

    let mut streams =
        ["rows/jobs", "rows/crons", "rows/history?ns=NS", "rows/job?ns=NS&name=held", "api/logs?ns=NS&name=held"]
            .map(|path| viewer.open(&format!("/ui/{path}")));
    for stream in &streams {
        stream.until(|value| value["kind"] != "Status");
    }
    client.delete("rolebinding", "view");
    streams.iter_mut().for_each(super::Stream::wait_for_end);
    assert_eq!(viewer.get("/ui/api/me?")["namespaces"], json!([]));

    client.kubectl(&["create", "role", "jobs", "--verb=get,list", "--resource=jobs"]).ok();
    let account = format!("--serviceaccount={}:view", client.namespace);
    client.kubectl(&["create", "rolebinding", "jobs", "--role=jobs", &account]).ok();
    assert_eq!(viewer.until("/ui/rows/jobs?", |_| true)["total"], 2);
    let page = viewer.get("/ui/rows/job?ns=NS&name=failed");
    assert!(
        page["mayReadLogs"] == false && ["pods", "strip", "events"].iter().all(|part| page[part].is_null()),
        "{page}"
    );
    assert!(!viewer.get("/ui/api/explain?ns=NS&name=failed").to_string().contains("confidential"));
    for path in [
        "api/logs?ns=NS&name=failed",
        "api/download?ns=NS&name=failed",
        "rows/crons",
        "rows/pipeline?ns=NS&name=a",
        "api/spec?ns=NS&cron=a",
    ] {
        assert_eq!(viewer.send("GET", &format!("/ui/{path}")).0, 403, "{path}");
    }
}

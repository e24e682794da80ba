//! The list of a Job's results, and their download.

use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::patience::{eventually, seconds};
use tests::process::{Ran, text};

use super::{Console, column, manifest};

const LIST: &str = "/ui/rows/results?ns=NS&name=train";

#[test]
fn the_results_of_a_deleted_job_are_listed_and_downloaded_until_they_are_gone() {
    let client = Cluster::shared("console-results");
    // Index 0 leaves two chunks, index 1 fails, and index 2 never runs.
    let script = "[ $JOB_COMPLETION_INDEX = 0 ] || { echo half >/mnt/out; exit 1; }; seq 400000 >/mnt/out";
    let mut job = manifest("train", script, r#""backoffLimit": 0, "completions": 3, "completionMode": "Indexed""#);
    let pod = &mut job["spec"]["template"]["spec"];
    pod["volumes"] = json!([{"name": "work", "files": {"collect": ["out"]}}]);
    pod["containers"][0]["volumeMounts"] = json!([{"name": "work", "mountPath": "/mnt"}]);
    client.create(&job);
    let (editor, viewer) = (Console::with_role(&client, "edit"), Console::with_role(&client, "view"));
    client.wait_for_job("train", "Failed", seconds(180));
    let rows = editor.until(LIST, |list| column(&list["rows"], "partial") == json!([false, true]))["rows"].take();
    client.delete("job", "train");
    editor.until("/ui/rows/job?ns=NS&name=train", |page| page["job"]["deleted"] == true && page["collects"] == true);

    assert_eq!(
        editor.get(&format!("{LIST}&rows=1")),
        json!({"rows": [rows[0]], "from": 0, "next": 1, "expired": 0, "absent": 0})
    );
    assert_eq!(editor.get(&format!("{LIST}&from=1")), json!({"rows": [rows[1]], "from": 1, "expired": 0, "absent": 1}));

    let url = |row: &Value| format!("/ui/api/result?ns=NS&name=train&result={}", row["id"].as_str().unwrap());
    let directory = tempfile::tempdir().unwrap();
    let numbers = Ran::run(Command::new("seq").arg("400000")).ok();
    for (row, file, content) in [(&rows[0], "train-0.tar", &*numbers), (&rows[1], "train-1.partial.tar", "half\n")] {
        let headers = Ran::run(editor.curl(&url(row)).args(["-fOJ", "-D-"]).current_dir(&directory)).ok();
        assert!(row["file"] == file && headers.contains(&format!("content-length: {}\r", row["bytes"])), "{headers}");
        let archive = directory.path().join(file);
        assert!(Ran::run(Command::new("tar").args(["-xOf", text(&archive), "out"])).ok() == content, "{file}");
    }
    let id = rows[0]["id"].as_str().unwrap();
    eventually(seconds(60), || {
        let log = std::fs::read_to_string(client.data().join("audit/audit.log")).unwrap();
        let parts = ["/ui/api/result?", id, ":edit\"", "\"resource\":\"files\"", "\"code\":200"];
        let is_logged = log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
        is_logged.then_some(()).ok_or_else(|| format!("no audit event has {parts:?}"))
    });
    assert_eq!((viewer.get(LIST), viewer.send("GET", &url(&rows[0])).0), (json!({"denied": true}), 403));

    client.raftsman(&["files", "delete", id.split('/').next().unwrap(), "--force"]).ok();
    assert_eq!(editor.get(LIST), json!({"rows": [], "from": 0, "expired": 1, "absent": 2}));
    assert_eq!(editor.send("GET", &url(&rows[0])).0, 404);
}

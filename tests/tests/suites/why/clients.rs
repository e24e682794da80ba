//! Every command that waits for a Job says why its Pods cannot start.

use std::io::Write;
use std::process::Stdio;

use serde_json::json;
use tempfile::NamedTempFile;
use tests::cluster::Cluster;
use tests::patience::wait_for_text;

use super::Job;
use crate::job_run::raftsman;

#[test]
fn commands_that_wait_name_the_obstacle_and_end_after_the_repair() {
    let client = Cluster::shared("why-clients");
    client.create(&Job::new("stuck", "true").volume(json!({"configMap": {"name": "absent"}})).0);
    let commands = ["job logs -f stuck", "job watch stuck -o name", "job watch --stdin"].map(|words| {
        let output = NamedTempFile::new().unwrap();
        let file = output.reopen().unwrap();
        let mut command = raftsman(&client, words);
        let child = command.stdin(Stdio::piped()).stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap();
        writeln!(child.stdin.as_ref().unwrap(), "stuck").unwrap();
        (child, output)
    });
    let read = |output: &NamedTempFile| std::fs::read_to_string(output).unwrap();
    let [(_, logs), (_, watch), (_, stream)] = &commands;
    for output in [logs, watch] {
        wait_for_text(&["Warning: Job stuck cannot mount a volume", "create configmap absent"], || read(output));
    }
    wait_for_text(&[r#""obstacle":"cannot mount a volume"#], || read(stream));

    client.kubectl(&["create", "configmap", "absent"]).ok();
    wait_for_text(&[r#""end":"Complete""#], || read(stream));
    assert_eq!(read(logs).matches("cannot mount a volume").count(), 1);
    for (mut child, output) in commands {
        assert!(child.wait().unwrap().success(), "{}", read(&output));
    }
}

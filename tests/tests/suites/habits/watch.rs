//! `job watch` with several Jobs and with `--timeout`.

use std::net::TcpListener;

use serde_json::json;
use tests::cluster::{Cluster, Daemon};
use tests::patience::{eventually, seconds};

use super::{IDLE, assert_has, bash, create_job, json_of, sh};

#[test]
fn the_exit_code_tells_a_timeout_from_a_failure() {
    let client = Cluster::shared("timeout");
    create_job(&client, "good", "x", "true", "");
    create_job(&client, "bad", "x", "false", r#""backoffLimit": 0"#);
    create_job(&client, "idle", "x", "true", IDLE);
    let both = sh(&client, "r job watch bad good");
    assert!(both.stdout.contains("bad   Failed") && both.stdout.contains("good   Complete"), "{both}");
    assert_has(&both.fails(1), "Job bad failed");
    assert_eq!(json_of(&client, "r job watch good --timeout 0 -o json")["status"]["succeeded"], 1);
    let partly = sh(&client, "r job watch good idle --timeout 0 -o name");
    assert_eq!(partly.stdout, "job.batch/good\n");
    assert_has(&partly.fails(124), "timed out waiting for Job idle");
    assert_has(&sh(&client, "r job watch idle --timeout 0.5s").fails(124), "timed out");
    assert_has(&sh(&client, "r job watch bad idle --timeout 0").fails(1), "timed out");
    assert_has(&sh(&client, "r job watch good gone").fails(1), "\"gone\" not found");
    assert_has(&sh(&client, "r job watch -l team=none").fails(1), "no matching Jobs");
    let deleted = sh(&client, "r job watch idle good | { read -r; r job cancel idle; cat; }").fails(1);
    assert_has(&deleted, "Job idle failed: it was deleted before it finished");
}

#[test]
fn the_timeout_also_bounds_the_wait_for_a_server() {
    let mut cluster = Cluster::start(&["--runtime", "simulated"]);
    let (client, directory) = (cluster.client(), cluster.folder.path().to_owned());
    client.create(&tests::simulated::job("long", "run=1h", json!({})));
    let mut command = bash("exec raftsman job watch long --timeout 5s");
    command.env("KUBECONFIG", client.kubeconfig());
    let mut watch = Daemon::launch(&directory, "watch", command);
    eventually(seconds(60), || match std::fs::read_to_string(directory.join("watch.stdout")).unwrap() {
        shown if shown.is_empty() && watch.ended().is_none() => Err("no progress is shown".to_owned()),
        _ => Ok(()),
    });
    cluster.daemon.kill();
    // Without the timeout it would exit with 3 after a minute.
    let ended = eventually(seconds(90), || watch.ended().ok_or_else(|| "it runs".to_owned()));
    assert_eq!(ended.code(), Some(124), "{}", watch.log());

    // This one accepts connections and never responds.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let kubeconfig = std::fs::read_to_string(client.kubeconfig()).unwrap();
    let server = format!("https://{}", silent.local_addr().unwrap());
    std::fs::write(client.kubeconfig(), kubeconfig.replace(&client.api(), &server)).unwrap();
    assert_has(&sh(&client, "r job watch long --timeout 300ms").fails(124), "API server");
}

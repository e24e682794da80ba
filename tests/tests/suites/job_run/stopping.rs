//! The stop signal and the grace period reach a program behind a shell.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::patience::{eventually, seconds};
use tests::process::Ran;

use super::{offline, run};

/// It needs its worker, its stdout and some time in order to save.
const TRAIN: &str = "sleep 600 & trap 'sleep 0.5 && kill $! && echo saved; exit 0' TERM; echo started; wait";

/// Stops the script once it has started. Returns its log and its exit code.
fn stop(client: &Client, name: &str, script: &str, edit: fn(&mut Value)) -> (String, i64) {
    let manifest = run(client, &format!("job run --name {name} --dry-run -o json"), script).ok();
    let mut pod = serde_json::from_str::<Value>(&manifest).unwrap()["spec"]["template"].take();
    (pod["apiVersion"], pod["kind"], pod["metadata"]["name"]) = (json!("v1"), json!("Pod"), json!(name));
    pod["spec"]["containers"][0]["env"] = json!([{"name": "TRAIN", "value": TRAIN}]);
    pod["spec"]["terminationGracePeriodSeconds"] = json!(600);
    edit(&mut pod);
    client.create(&pod);
    let log = || client.kubectl(&["logs", name]).stdout;
    eventually(seconds(120), || Some(log()).filter(|log| log.contains("started")).ok_or_else(log));
    client.patch("pod", name, &json!({"spec": {"activeDeadlineSeconds": 1}}));
    let code = |pod: &Value| pod["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"].as_i64();
    let ended = client.wait_for("pod", name, seconds(120), |pod| code(pod).is_some());
    (log(), code(&ended).unwrap())
}

#[test]
fn a_program_behind_a_shell_saves_and_the_next_command_does_not_run() {
    let client = Cluster::shared("run-stop-shell");
    for (name, script) in [
        ("list", r#"true && sh -c "$TRAIN" && echo next"#),
        ("nested", r#"sh -c 'sh -c "$TRAIN" | cat; echo next'; echo next"#),
        ("trap", r#"trap 'exit 143' TERM; sh -c "$TRAIN"; echo next"#),
    ] {
        assert_eq!(stop(&client, name, script, |_| {}), ("started\nsaved\n".to_owned(), 143), "{script}");
    }
    // As with GPUs and on rootless nodes, PID 1 is a pause container.
    let restartable = |pod: &mut Value| pod["spec"]["restartPolicy"] = json!("OnFailure");
    assert_eq!(stop(&client, "pause", r#"sh -c "$TRAIN"; echo next"#, restartable).0, "started\nsaved\n");
}

#[test]
fn the_grace_period_still_ends_and_a_plain_pod_ends_with_its_first_process() {
    let client = Cluster::shared("run-stop-bounds");
    let short = |pod: &mut Value| pod["spec"]["terminationGracePeriodSeconds"] = json!(1);
    assert_eq!(stop(&client, "deaf", "(trap '' TERM; echo started; sleep 600); echo next", short).0, "started\n");
    let plain = |pod: &mut Value| pod["metadata"]["annotations"] = json!({});
    assert_eq!(stop(&client, "plain", r#"sh -c "$TRAIN"; echo next"#, plain).0, "started\n");
}

#[test]
fn a_deadline_signal_to_a_shell_gets_a_warning() {
    for words in ["job run", "cron create c --schedule @daily"] {
        let words = format!("{words} --image i --task-timeout 1h --signal USR1 --dry-run -- sh -c a&&b");
        let ran = Ran::run(&mut offline(&words));
        assert!(ran.stderr.contains("only to the shell"), "{ran}");
    }
}

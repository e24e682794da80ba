//! The upgrade from a release before the previous one, for which all servers stop once. `make test-upgrade` sets RAFTSMAN_OLDER
//! to its binaries.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds, until_ok};
use tests::process::{Ran, assert_has, binary};

use super::baseline::{findings, wait_for_log};
use super::checkpoints::{Checkpoint, Runs};
use super::{job_on, refusal};

/// Saves and asks to be continued, once the servers are down. The second Pod succeeds only with what the first has saved.
const SLICE: &str = "cat state/saved && exit; touch /mnt/slice-runs; until [ -e /mnt/down ]; do sleep 0.2; done; \
                     echo kept > state/saved; touch /mnt/slice-ends; exit 85";

fn older() -> PathBuf {
    PathBuf::from(std::env::var_os("RAFTSMAN_OLDER").expect("RAFTSMAN_OLDER is set")).join("raftsman")
}

fn launch(members: &mut Members, index: usize, program: Option<PathBuf>) {
    members.set_binary(index, program);
    members.launch_as(index, "new", &["--files-min-free=0"], &[]);
}

fn wait_for_file(path: &Path) {
    eventually(seconds(90), || fs::metadata(path).map_err(|error| format!("{}: {error}", path.display())));
}

fn start_older() -> Members {
    let mut members = Members::prepare(Setup { nodes: vec!["n1".into()], ..Setup::of(Program::Server) });
    (0..3).for_each(|index| launch(&mut members, index, Some(older())));
    (0..3).for_each(|index| members.wait_ready(index));
    members.wait_listed(0, "clusterVersion", &json!([4, 4, 4]));
    members
}

/// Server c is dead if `is_one_dead`.
fn upgrade_under_work(is_one_dead: bool) {
    let mut members = start_older();
    let mut agent = members.start_agent("n1", Command::new(older()));
    let client = members.admin(0, "default");
    let shared = members.folder().join("shared");
    fs::create_dir(&shared).unwrap();
    let runs = Runs::before(&members, Some(older()));
    let long = "echo begun; echo long >> /mnt/ran; until [ -e /mnt/end ]; do sleep 0.2; done; echo ended";
    client.create(&job_on(&shared, "long", long, r#""backoffLimit": 0"#));
    let unsent = "until [ -e /mnt/down ]; do sleep 0.2; done; echo unsent; touch /mnt/unsent-ends";
    client.create(&job_on(&shared, "unsent", unsent, r#""backoffLimit": 0"#));
    let mut slice = Command::new(older());
    slice.env("RAFTSMAN_KUBECONFIG", client.kubeconfig()).env("XDG_CACHE_HOME", members.folder());
    slice.args("job run -d --name slice --image any --checkpoint state --checkpoint-exit-code 85".split(' '));
    slice.args(["-v", &format!("{}:/mnt", shared.display()), "--", "sh", "-c", SLICE]);
    Ran::run(&mut slice).ok();
    for name in ["long", "unsent"] {
        client.wait_for("job", name, seconds(60), |job| job["status"]["ready"] == 1);
    }
    wait_for_file(&shared.join("slice-runs"));
    until_ok(|| members.member(&[0], &["list", "--check"]));

    if is_one_dead {
        members.kill(2);
    }
    let living = if is_one_dead { 0..2 } else { 0..3 };
    living.clone().for_each(|index| assert_eq!(members.stop(index), Some(0)));
    fs::write(shared.join("down"), "").unwrap();
    ["unsent-ends", "slice-ends"].iter().for_each(|name| wait_for_file(&shared.join(name)));
    living.clone().for_each(|index| launch(&mut members, index, None));
    if is_one_dead {
        wait_for_log(members.daemon(0), "held back by member c");
        assert_has(&findings(&client, "UpgradeBlocked").concat(), &["raftsman member remove c"]);
        until_ok(|| members.member(&[0], &["remove", "c"]));
    }
    living.for_each(|index| members.wait_ready(index));

    // The old agent reports what it has, and gets nothing new.
    client.wait_for_job("unsent", "Complete", seconds(90));
    client.create(&job_on(&shared, "new", "echo new >> /mnt/ran", r#""backoffLimit": 0"#));
    for name in ["new", "slice"] {
        eventually(seconds(90), || {
            let why = client.raftsman(&["job", "why", name]);
            if why.stdout.contains("need an agent upgrade") { Ok(()) } else { Err(why.to_string()) }
        });
    }
    assert_has(&findings(&client, "AgentOutdated").concat(), &["get no new Pods", "n1 (", "0.4.0"]);
    assert_eq!(fs::read_to_string(shared.join("ran")).unwrap(), "long\n");

    assert_eq!(agent.stop(), Some(0));
    let mut agent = members.agent("n1");
    fs::write(shared.join("end"), "").unwrap();
    for name in ["new", "slice", "long"] {
        client.wait_for_job(name, "Complete", seconds(90));
    }
    assert_eq!(findings(&client, "AgentOutdated"), [""; 0]);
    assert_eq!(fs::read_to_string(shared.join("ran")).unwrap(), "long\nnew\n", "everything ran exactly once");
    runs.resume("late", Checkpoint::OnlyItsDirectory);
    runs.retry_calls();

    // The logs are in the archive, because they outlive the node.
    let expected = [("long", "begun\nended"), ("unsent", "unsent"), ("slice", "kept")];
    agent.stop();
    for (name, log) in expected {
        let ran = until_ok(|| runs.raftsman(&format!("job logs {name}")));
        assert!(ran.ends_with(log), "{name}: {ran}");
    }
}

#[test]
fn three_servers_and_a_busy_node_come_from_an_older_release() {
    upgrade_under_work(false);
}

#[test]
fn two_of_three_servers_and_a_busy_node_come_from_an_older_release() {
    upgrade_under_work(true);
}

#[test]
fn a_rolling_upgrade_from_an_older_release_is_refused_and_leaves_the_data_usable() {
    let mut members = start_older();
    let client = members.admin(0, "default");
    until_ok(|| client.kubectl(&["create", "configmap", "before"]));

    members.stop(0);
    launch(&mut members, 0, None);
    assert_has(&refusal(&mut members, 0), &["runs a release before 0.5.0", "stop all servers"]);
    for component in ["controllers", "scheduler"] {
        let mut command = Command::new(binary("raftsman"));
        command.args([component, "--server", &members.api_url(1), "--kubeconfig"]);
        let refused = Ran::run(command.arg(members.pki().join("a/control-plane.kubeconfig"))).fails(1);
        assert_has(&refused, &["the cluster is at version 4"]);
    }
    launch(&mut members, 0, Some(older()));
    members.wait_ready(0);
    assert_has(&client.raftsman(&["member", "remove", "c"]).fails(1), &["upgrade every server first"]);

    // Two new servers wait for the third, and then go back.
    (0..3).for_each(|index| assert_eq!(members.stop(index), Some(0)));
    (0..2).for_each(|index| launch(&mut members, index, None));
    wait_for_log(members.daemon(0), "held back by member c");
    (0..2).for_each(|index| assert_eq!(members.stop(index), Some(0)));
    (0..3).for_each(|index| launch(&mut members, index, Some(older())));
    (0..3).for_each(|index| members.wait_ready(index));
    client.kubectl(&["get", "configmap", "before"]).ok();
    client.kubectl(&["create", "configmap", "after"]).ok();
    members.agree();
}

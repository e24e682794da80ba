//! A tenant gets files that are not a result: those of earlier attempts, of running tasks, and of a failed collection.

use serde_json::json;
use tests::cluster::Cluster;
use tests::patience::{until_ok, wait_for_text};
use tests::process::assert_has;

use super::user::User;

#[test]
fn a_typo_in_collect_loses_nothing_even_after_the_job_is_deleted() {
    let admin = Cluster::shared("files-rescue");
    let user = User::add(&admin);
    let script = "echo weights > model.pth; ln -s $PWD/model.pth best";
    let failed = user.run(&format!("job run --name typo --collect model.pt --rm -- {script}")).fails(120);
    assert_has(&failed, &["job download typo", "--rescue"]);
    assert_has(&user.run("job download typo").fails(1), &["--rescue"]);
    assert_has(&user.run("job download typo --list").ok(), &["rescue"]);
    user.run("job download typo --rescue").ok();
    assert_eq!(["model.pth", "best"].map(|name| user.read(&format!("typo/rescue/{name}"))), ["weights\n"; 2]);
    assert_has(&user.run("job download typo --rescue --path absent").fails(1), &["\"absent\" does not exist"]);

    let elsewhere = Cluster::shared("files-rescue-other");
    let other = User::add(&elsewhere);
    let foreign = format!("job download typo --rescue -n {}", admin.namespace);
    assert_has(&other.run(&foreign).fails(4), &["forbidden"]);
    let mut role =
        json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "reader"}});
    role["rules"] = json!([{"apiGroups": ["raftsman.io", "batch"], "resources": ["files", "jobs"], "verbs": ["get"]}]);
    admin.create(&role);
    admin.kubectl(&["create", "rolebinding", "reader", "--role=reader", "--user", &elsewhere.namespace]).ok();
    wait_for_text(&["cannot create"], || other.run(&foreign).fails(4));
    other.run("job run --name typo --collect a -- touch a").ok();
    assert_has(&other.run("job download typo --rescue").fails(1), &["no directory to rescue"]);
}

#[test]
fn a_running_task_s_files_are_fetched_again_and_again() {
    let user = User::add(&Cluster::shared("files-live"));
    let script = "echo 1 > scratch; while :; do echo step >> out/log; sleep 0.05; done";
    user.run(&format!("job run -d --name train --collect out/ -- {script}")).ok();
    until_ok(|| user.run("job download train --live --path out/log"));
    assert_has(&user.run("job download train --partial").fails(1), &["--live"]);
    wait_for_text(&[&(user.read("train/live/out/log") + "step\n")], || {
        user.run("job download train --live").ok();
        user.read("train/live/out/log")
    });
    assert!(!user.path("train/live/scratch").exists());
    user.run("job delete train").ok();
}

#[test]
fn a_retry_that_fails_early_hides_nothing_of_the_first_attempt() {
    let user = User::add(&Cluster::shared("files-attempts"));
    user.run("job run --name train --collect out/ -- echo x > out/${NAME:-step-10}; exit 1").fails(1);
    wait_for_text(&["1 partial result"], || user.run("job download train --partial").stdout);
    user.run("job retry train -e NAME=log").ok();
    wait_for_text(&["moved an earlier attempt", "--list"], || user.run("job download train --partial").stderr);
    assert_eq!(user.read("train/partial/out/log"), "x\n");

    let list = user.run("job download train --list").ok();
    let row = list.lines().rfind(|row| row.contains("partial")).unwrap();
    let first = row.split_whitespace().nth(2).unwrap();
    user.run(&format!("job download train fresh --attempt {first}")).ok();
    for directory in ["train", "fresh"] {
        assert_eq!(user.read(&format!("{directory}/attempts/{first}/out/step-10")), "x\n");
    }
}

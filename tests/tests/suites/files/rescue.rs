//! A tenant gets files that are not a result: those of earlier attempts, of running tasks, and of a failed collection.

use serde_json::json;
use tests::cluster::{Client, Cluster};
use tests::jobs::pods;
use tests::patience::{seconds, until_ok, wait_for_text, wait_until};
use tests::process::{assert_has, text};
use tests::quotas::quota;

use super::fill_quota;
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
fn a_success_with_an_empty_collected_path_keeps_what_it_has_written() {
    let user = User::add(&Cluster::shared("files-empty"));
    user.write("code", "");
    let flags = "--upload code --collect results/ --collect logs/";
    let ran = user
        .run(&format!("job run --name train {flags} -- touch logs/a; mkdir output; echo weights > output/model.pt"));
    let download = user.run("job download train");
    assert_eq!([ran.code, download.code], [Some(0); 2], "{ran} {download}");
    for said in [ran.stderr, download.stderr, user.run("job why train").stdout] {
        assert_has(&said, &["has no files", "--rescue"]);
    }
    until_ok(|| user.run("job download train --rescue"));
    assert_eq!(user.read("train/rescue/output/model.pt"), "weights\n");

    let idle = user.run(&format!("job run --name idle {flags} -- touch logs/a"));
    assert!(idle.stderr.contains("has no files") && !idle.stderr.contains("--rescue"), "{idle}");
    assert_has(&user.run("job download idle --rescue").fails(1), &["no directory to rescue"]);

    user.run("job run --name forgot --upload code -- echo weights > model.pt").ok();
    assert_has(&user.run("job download forgot").fails(1), &["collects no files", "--rescue"]);
    until_ok(|| user.run("job download forgot --rescue"));
    assert_eq!(user.read("forgot/rescue/model.pt"), "weights\n");
}

#[test]
fn results_that_can_never_fit_fail_at_once_and_stay() {
    let admin = Cluster::shared("files-never-fit");
    let user = User::add(&admin);
    admin.create(&quota("small", json!({"raftsman.io/files": "100Ki"})));
    let failed = user.run("job run --name large --collect out -- head -c 200K /dev/urandom > out").fails(120);
    assert_has(&failed, &["can never fit", "102400 bytes", "raftsman.io/files", "--rescue"]);
    user.run("job download large --rescue").ok();
    assert_eq!(user.path("large/rescue/out").metadata().unwrap().len(), 200 << 10);
}

#[test]
fn results_that_wait_for_room_are_reported_and_outlive_a_cancellation() {
    let admin = Cluster::shared("files-waiting");
    let user = User::add(&admin);
    fill_quota(&admin, json!({}));
    user.run("job run -d --name job --collect out -- echo result > out; echo more > other").ok();
    wait_for_text(&["no room", "--rescue"], || user.run("job why job").stdout);
    let status = admin.raftsman(&["status", "-o", "json"]);
    assert_has(&status.stdout, &["FilesFull", &format!("{}/job", admin.namespace)]);
    let pod = pods(&admin, "job").remove(0);
    assert!(pod["status"]["podIP"].is_null() || pod["status"]["podIP"] == pod["status"]["hostIP"], "{pod}");
    user.run("job download job early --rescue").ok();

    user.run("job cancel job").ok();
    admin.wait_until_gone("job", "job", seconds(120));
    until_ok(|| user.run("job download job late --rescue"));
    assert_eq!(["early/rescue/other", "late/rescue/other"].map(|path| user.read(path)), ["more\n"; 2]);
}

#[test]
fn a_rescue_survives_a_restart_and_goes_with_the_record_of_its_job() {
    let mut cluster = Cluster::start(&[]);
    let admin = cluster.client();
    let [staying, leaving] = ["staying", "leaving"].map(|name| User::add(&admin.new_namespace(name)));
    for user in [&staying, &leaving] {
        user.run("job run --rm --name train --collect out/ -- echo weights > model").ok();
    }
    let spool = cluster.data().join("agent/files/spool");
    let kept = || std::fs::read_dir(&spool).map_or(0, Iterator::count);
    wait_until("both are kept", || kept() == 2);
    admin.kubectl(&["delete", "namespace", "leaving"]).ok();
    cluster.kill_and_restart(&[]);
    wait_until("one is removed", || kept() == 1);
    // The API has another port now.
    let directory = staying.path("train");
    let download = ["job", "download", "train", text(&directory), "--rescue"];
    until_ok(|| Client::at(&cluster.data(), "staying").raftsman(&download));
    assert_eq!(staying.read("train/rescue/model"), "weights\n");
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

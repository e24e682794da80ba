//! Results that `job download --release` lets the servers evict, and `files delete` with a selection.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::patience::{until_ok, wait_for_text, wait_until};
use tests::process::assert_has;
use tests::quotas::quota;
use tests::team::{Setup, Team};

use super::user::User;

const MIB_OF_NOISE: &str = "head -c 1M /dev/urandom > out";

/// The listed results of a Job.
fn results(user: &User, job: &str) -> Option<Value> {
    let listed: Value = serde_json::from_str(&user.run("files list -o json").ok()).unwrap();
    listed["items"].as_array().unwrap().iter().find(|item| item["name"] == job && item["type"] == "Results").cloned()
}

#[test]
fn released_results_give_way_to_a_waiting_task_and_the_others_stay() {
    let client = Cluster::shared("files-release");
    let user = User::add(&client);
    client.create(&quota("files", json!({"raftsman.io/files": "4500Ki"})));
    user.run(&format!("job run --name collected --collect out -- {MIB_OF_NOISE}")).ok();
    user.run("job download collected").ok();
    user.run(&format!("job run --name input --collect out -- {MIB_OF_NOISE}")).ok();
    for _ in 0..2 {
        assert_eq!(user.run("job download input --release").stderr, "");
    }
    // It also waits for a Job that does not exist yet.
    user.run("job run --detach --name reader --after input --after gate -- test -s /inputs/input/out").ok();

    // The map returns more than the quota has left, and its last task fails.
    let script = format!("test $JOB_COMPLETION_INDEX != ${{BAD:-3}}; {MIB_OF_NOISE}");
    user.run(&format!("job run --detach --name map --array 4 --parallel 1 --collect out -- {script}")).ok();
    wait_for_text(&["no room"], || user.run("job why map").stdout);
    assert_eq!(user.run("job download map --index 0 --release").stderr, "");
    until_ok(|| user.run("job download map --index 2 --release"));

    let notice = "the results of 1 task(s) of Job map (index 0) were delivered and then evicted";
    assert_has(&user.run("files list").stderr, &[notice]);
    wait_for_text(&["FilesEvicted", notice], || json!(client.list("events", "")).to_string());
    let evicted = "no longer has its result for index 0: it was delivered, and then evicted";
    assert_has(&user.run("job download map again --index 0-2").fails(1), &[evicted]);
    assert!(user.path("again/1/out").exists() && !user.path("again/0").exists());

    // The retry inherits the success of the evicted task, and its own result takes the room of another.
    until_ok(|| user.run("job retry map -e BAD=none"));
    user.run("job watch map").ok();
    assert_has(&user.run("job download map all").fails(1), &["for indexes 0,2: it was delivered, and then evicted"]);
    assert!(user.path("all/1/out").exists() && user.path("all/3/out").exists());
    let late = user.run("job run --name late --after map -- true");
    assert_has(
        &format!("{}{}", late.stdout, late.stderr),
        &["index 0 of the Job that this Pod depends on has no result"],
    );

    user.run("job download collected copy").ok();
    user.run("job run --name gate -- true").ok();
    user.run("job watch reader").ok();
    // Nothing needs the input now, also after the deletion of its Job.
    user.run("job delete input").ok();
    user.run(&format!("job run --name last --collect out -- {MIB_OF_NOISE}")).ok();
    assert_has(&user.run("job download input gone").fails(1), &["delivered, and then evicted"]);
}

#[test]
fn a_released_task_frees_its_checkpoint_too() {
    let client = Cluster::shared("files-release-checkpoint");
    let user = User::add(&client);
    client.create(&quota("files", json!({"raftsman.io/files": "1500Ki"})));
    let script = "test -e state/out && exit; mkdir -p state; head -c 600K /dev/urandom > state/out; exit 85";
    let flags = "--collect state/out --checkpoint state --checkpoint-exit-code 85";
    user.run(&format!("job run --rm --name resumed {flags} -- {script}")).ok();
    user.run("job download resumed --checkpoint --release").ok();
    user.write("large", (0..200_000).map(|number| format!("{number:06}\n")).collect::<String>());
    assert_has(&user.run("files upload large").fails(1), &["no room"]);
    user.run("job download resumed --release").ok();
    assert_has(&user.run("files list").ok(), &["Results,Released", "Checkpoints,Released"]);
    user.upload("large");
}

#[test]
fn a_download_succeeds_although_it_cannot_release() {
    let mut team = Team::start_with(Setup::default());
    team.join_agent("n1", &[]);
    let client = Client::at(&team.data_dir("a"), "team");
    let user = User::add(&client);
    user.run("job run --name map --collect out -- touch out").ok();

    let mut binding = client.list("rolebindings", "").remove(0);
    client.delete("rolebinding", binding["metadata"]["name"].as_str().unwrap());
    let rule = json!({"apiGroups": ["batch", "raftsman.io"], "resources": ["jobs", "files"], "verbs": ["get", "list"]});
    let metadata = json!({"name": "reader"});
    client.create(
        &json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": metadata, "rules": [rule]}),
    );
    binding["metadata"] = metadata;
    binding["roleRef"] = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "reader"});
    client.create(&binding);
    let download = user.run("job download map --release");
    assert_has(&download.stderr, &["not released", "cannot delete"]);
    download.ok();
    assert_eq!(results(&user, "map").unwrap()["releasedBytes"], 0);
}

#[test]
fn files_are_deleted_by_label_and_age_unless_they_are_in_use() {
    let client = Cluster::shared("files-select");
    let user = User::add(&client);
    user.run("job run --name live --label team=a --collect out -- touch out").ok();
    user.run("job run --rm --name deleted --label team=a --collect out -- touch out").ok();
    user.run("job run --name other --label team=b --collect out -- touch out").ok();
    user.run("job run --name failed --label team=a --collect out -- touch out; false").fails(1);
    let left = || ["live", "deleted", "other", "failed"].map(|job| results(&user, job).is_some());
    wait_until("the partial result is stored", || left() == [true; 4]);

    assert_has(&user.run("files delete --selector=").fails(2), &["empty"]);
    assert_has(&user.run("files delete -l team=a --older-than 1h").stderr, &["no files"]);
    assert_has(&user.run("files delete -l team=a --dry-run").ok(), &["live", "deleted"]);
    assert_eq!(left(), [true; 4]);
    assert_has(&user.run("files delete -l team=a").stderr, &["skipped 1 item in use"]);
    assert_eq!(left(), [false, false, true, true]);
    user.run("files delete --older-than 0s --force").ok();
    assert_eq!(left(), [false; 4]);
}

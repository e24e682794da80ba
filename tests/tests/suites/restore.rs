//! A restore under agents and watchers that outlive the old cluster.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::{Client, job, job_with};
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary};

const PAUSED: &str = "raftsman.io/paused-by-restore";

fn one_server() -> Members {
    Members::start_with(Setup { count: 1, nodes: vec!["n1".into()], ..Setup::of(Program::Server) })
}

fn save(members: &Members) -> PathBuf {
    let file = members.folder().join("backup.snap");
    let mut command = Command::new(binary("raftsman"));
    command.args(["snapshot", "save", "--store-endpoints", &members.client_url(0)]).arg(&file);
    Ran::run(command.arg("--pki-dir").arg(members.pki().join("a"))).ok();
    file
}

fn restore_into(file: &Path, data: &Path, flags: &[&str]) -> Ran {
    let mut command = Command::new(binary("raftsman"));
    Ran::run(command.args(["snapshot", "restore", "--name", "a"]).args(flags).arg(file).arg("--data-dir").arg(data))
}

/// Replaces the server's store with the snapshot. Returns what the command wrote to stderr.
fn restore(members: &mut Members, file: &Path, flags: &[&str]) -> String {
    members.kill(0);
    fs::remove_dir_all(members.data_dir(0).join("store")).unwrap();
    let ran = restore_into(file, &members.data_dir(0), flags);
    assert_eq!(ran.code, Some(0), "{ran}");
    members.restart(0);
    ran.stderr
}

fn revision(client: &Client) -> i64 {
    let list: Value = serde_json::from_str(&client.get_raw("/apis/batch/v1/jobs").unwrap()).unwrap();
    list["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap()
}

/// The epoch of each leader lock, once both have a holder.
fn epochs(members: &Members) -> Vec<i64> {
    eventually(seconds(60), || {
        let text = members.etcdctl([0], &["get", "--prefix", "/registry/raftsman.io/claims/", "-w", "json"]).ok();
        let response: Value = serde_json::from_str(&text).unwrap();
        let claims = response["kvs"].as_array().filter(|claims| claims.len() >= 2).ok_or(text)?;
        Ok(claims.iter().map(|claim| claim["mod_revision"].as_i64().unwrap()).collect())
    })
}

#[test]
fn revisions_rise_and_watchers_list_again() {
    let mut members = one_server();
    let (_agent, client) = (members.agent("n1"), members.admin(0, "default"));
    client.kubectl(&["create", "configmap", "settings"]).ok();
    epochs(&members);
    let file = save(&members);
    // The second round restores the same snapshot over the cluster of the first.
    for round in 0..2 {
        let many: Vec<Value> = (0..50)
            .map(|n| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("c{n}")}}))
            .collect();
        client.create(&json!({"apiVersion": "v1", "kind": "List", "items": many}));
        client.kubectl(&["label", "configmap", "settings", "lost=true"]).ok();
        let (stale, lost) = (client.get("configmap", "settings"), revision(&client));

        let warning = restore(&mut members, &file, &["--no-pause"]);
        assert!(warning.contains("can run again") && warning.contains("without --no-pause"), "{warning}");
        let now = revision(&client);
        assert!(now > lost && now < 1 << 53, "from {lost} to {now}");
        let watch = format!("/apis/batch/v1/jobs?watch=1&resourceVersion={lost}&timeoutSeconds=10");
        let event: Value = serde_json::from_str(&client.kubectl(&["get", "--raw", &watch]).ok()).unwrap();
        assert_eq!((&event["type"], &event["object"]["code"]), (&json!("ERROR"), &json!(410)), "{event}");
        let watched = members.etcdctl([0], &["watch", "key", "--rev", &(lost + 1).to_string()]);
        assert!(watched.stderr.contains("compacted"), "{watched}");
        let refused = client.kubectl_with(&["replace", "-f", "-"], &stale.to_string()).fails(1);
        assert!(refused.contains("Conflict"), "{refused}");
        assert!(epochs(&members).iter().all(|epoch| *epoch > lost), "no leader of the old cluster stays in office");

        let name = format!("after-{round}");
        client.create_from(&job(&name, "true", ""));
        client.wait_for_job(&name, "Complete", seconds(60));
    }
}

/// A Job that appends its name to `ran` in `dir`, and ends when `hold` in `dir` is gone.
fn traced(name: &str, dir: &Path, spec: &str, restart: &str) -> Value {
    let script = format!("echo {name} >> /mnt/ran; while [ -e /mnt/hold ]; do sleep 0.2; done");
    let mut job: Value = serde_json::from_str(&job_with(name, &script, spec, restart)).unwrap();
    let pod = &mut job["spec"]["template"]["spec"];
    pod["volumes"] = json!([{"name": "traces", "hostPath": {"path": dir}}]);
    pod["containers"][0]["volumeMounts"] = json!([{"name": "traces", "mountPath": "/mnt"}]);
    job
}

fn cron_job(name: &str, dir: &Path, suspend: bool) -> Value {
    let template = json!({"spec": traced(name, dir, "", "Never")["spec"]});
    let spec =
        json!({"schedule": "@every 3s", "concurrencyPolicy": "Forbid", "suspend": suspend, "jobTemplate": template});
    json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec})
}

fn runs(dir: &Path) -> String {
    fs::read_to_string(dir.join("ran")).unwrap_or_default()
}

fn wait_for_pod_of(client: &Client, job: &str, phase: &str) {
    client.wait_for_pods(job, seconds(60), |pods| pods.iter().any(|pod| pod["status"]["phase"] == phase));
}

#[test]
fn a_paused_restore_runs_nothing_again_until_it_is_resumed() {
    let mut members = one_server();
    let (_agent, client) = (members.agent("n1"), members.admin(0, "default"));
    let [short, long] = ["short", "long"].map(|name| members.folder().join(name));
    for dir in [&short, &long] {
        fs::create_dir(dir).unwrap();
        fs::write(dir.join("hold"), "").unwrap();
    }
    let ttl = r#""ttlSecondsAfterFinished": 0"#;
    let mut unstarted = traced("unstarted", &short, r#""backoffLimit": 0"#, "Never");
    let source = json!([{"configMapRef": {"name": "late"}}]);
    unstarted["spec"]["template"]["spec"]["containers"][0]["envFrom"] = source;
    client.create_from(&job("done", "true", ""));
    client.create(&unstarted);
    let mut bare = traced("bare", &short, "", "Never")["spec"]["template"]["spec"].clone();
    bare["containers"][0]["envFrom"] = json!([{"configMapRef": {"name": "late"}}]);
    bare["nodeName"] = json!("n1");
    client.create(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "bare"}, "spec": bare}));
    client.create(&traced("payout", &short, &format!(r#"{ttl}, "backoffLimit": 0"#), "Never"));
    client.create(&traced("restarting", &short, ttl, "OnFailure"));
    client.create(&traced("held", &short, r#""suspend": true"#, "Never"));
    client.create(&traced("week", &long, r#""backoffLimit": 0"#, "Never"));
    client.create(&cron_job("off", &short, true));
    client.wait_for_job("done", "Complete", seconds(60));
    wait_for_pod_of(&client, "unstarted", "Pending");
    for name in ["payout", "restarting", "week"] {
        wait_for_pod_of(&client, name, "Running");
    }
    client.create(&cron_job("tick", &short, false));
    let file = save(&members);

    fs::remove_file(short.join("hold")).unwrap();
    client.kubectl(&["create", "configmap", "late"]).ok();
    client.wait_for_job("unstarted", "Complete", seconds(60));
    client.wait_for_pod("bare", "Succeeded");
    client.delete("pod", "bare");
    eventually(seconds(60), || match client.list("pods", "job-name in (payout,restarting)") {
        pods if pods.is_empty() && runs(&short).contains("tick") => Ok(()),
        pods => Err(format!("{} Pods; runs: {}", pods.len(), runs(&short))),
    });
    client.kubectl(&["delete", "cronjob", "tick", "--cascade=foreground"]).ok();
    let before = runs(&short);

    let told = restore(&mut members, &file, &[]);
    for words in ["can run again", "raftsman job resume --restored", "raftsman cron resume --restored"] {
        assert!(told.contains(words), "{told}");
    }
    client.kubectl(&["create", "configmap", "late"]).ok();
    let state = |kind, name| {
        let object = client.get(kind, name);
        json!([object["spec"]["suspend"], object["metadata"]["annotations"][PAUSED], object["metadata"]["generation"]])
    };
    for (kind, name) in [("job", "payout"), ("job", "unstarted"), ("job", "week"), ("cronjob", "tick")] {
        assert_eq!(state(kind, name), json!([true, "true", 2]), "{name}");
    }
    assert_eq!(state("job", "done"), json!([false, null, 1]));
    assert_eq!([state("job", "held"), state("cronjob", "off")], [json!([true, null, 1]), json!([true, null, 1])]);
    // The agent has seen the restored Pods once it reports them lost, and a new Job shows that everything else works.
    for name in ["payout", "restarting"] {
        wait_for_pod_of(&client, name, "Failed");
    }
    client.create_from(&job("new", "sleep 3", ""));
    client.wait_for_job("new", "Complete", seconds(60));
    assert_eq!(runs(&short), before);
    let payout = client.get("job", "payout");
    assert!(payout["status"]["failed"].is_null(), "a lost result is no failure: {payout}");
    assert_eq!(client.list("pods", "job-name=unstarted"), Vec::<Value>::new());
    assert_eq!(client.get("pod", "bare")["spec"]["schedulingGates"], json!([{"name": PAUSED}]));

    for noun in ["job", "cron"] {
        let mut resume = Command::new(binary("raftsman"));
        Ran::run(resume.args([noun, "resume", "--restored", "--kubeconfig", &client.kubeconfig()])).ok();
    }
    fs::remove_file(long.join("hold")).unwrap();
    for name in ["unstarted", "week"] {
        assert!(client.wait_for_job(name, "Complete", seconds(60))["status"]["failed"].is_null(), "{name}");
    }
    client.wait_for_pod("bare", "Succeeded");
    assert_eq!(runs(&long), "week\n", "a running Pod outlives the pause");
    assert_eq!(state("cronjob", "tick"), json!([false, null, 3]));
    assert_eq!([state("job", "held"), state("cronjob", "off")], [json!([true, null, 1]), json!([true, null, 1])]);
}

#[test]
fn a_store_that_root_restores_belongs_to_the_owner_of_the_data_directory() {
    let members = Members::start_with(Setup { count: 1, ..Setup::of(Program::Store) });
    let data = members.folder().join("service");
    fs::create_dir(&data).unwrap();
    chown(&data, Some(1234), Some(1234)).expect("this test needs root");
    restore_into(&save(&members), &data, &[]).ok();
    assert_eq!(fs::metadata(data.join("store")).unwrap().uid(), 1234);
    assert_eq!(Ran::run(Command::new("find").arg(&data).args(["!", "-uid", "1234"])).ok(), "");
}

//! Retirement of finished Pods and Jobs: what goes, what stays, and that no result changes.

use std::thread::sleep;
use std::time::Instant;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::connection::Request;
use tests::job_history::metric;
use tests::patience::{eventually, seconds};
use tests::process::assert_has;
use tests::sim::scenario;
use tests::simulated::{job, template};
use tests::team::Team;
use tests::webhooks::receiver::Receiver;

use crate::rules::{SOON, assert_elapsed, in_cluster};

/// Longer than it takes to store a Pod's usage, and then to retire the Pod and its Job.
const SETTLED: u64 = 15;

fn enable(client: &Client, pods: &str, jobs: &str, min_age: &str) {
    client.raftsman(&["retirement", "enable", "--pods", pods, "--jobs", jobs, "--min-age", min_age]).ok();
}

/// As `job run` marks it.
fn generated(name: &str, behaviour: &str, spec: Value) -> Value {
    let mut job = job(name, behaviour, spec);
    job["metadata"]["annotations"]["raftsman.io/generated-name"] = json!(name);
    job
}

fn array(size: u32) -> Value {
    json!({"completionMode": "Indexed", "completions": size, "parallelism": size, "backoffLimitPerIndex": 0})
}

#[track_caller]
fn run(client: &Client, job: &Value, result: &str) -> Value {
    client.create(job);
    client.wait_for_job(job["metadata"]["name"].as_str().unwrap(), result, seconds(90))
}

fn names(client: &Client, kind: &str) -> Vec<String> {
    client.list(kind, "").iter().map(|object| object["metadata"]["name"].as_str().unwrap().to_owned()).collect()
}

fn pods_of(client: &Client, job: &str) -> Vec<Value> {
    client.list("pod", format!("job-name={job}").as_str())
}

#[test]
fn the_pods_of_a_running_array_go_and_no_task_runs_again() {
    in_cluster(|client| {
        enable(&client, "3", "100", "0s");
        let mut spec = array(20);
        spec["parallelism"] = json!(2);
        client.create(&job("array", "run=2s", spec));
        client.wait_for("job", "array", seconds(60), |job| job["status"]["succeeded"].as_i64() >= Some(16));
        assert!(pods_of(&client, "array").len() < 16);
        let status = &client.wait_for_job("array", "Complete", seconds(60))["status"];
        assert_eq!((&status["completedIndexes"], &status["failed"]), (&json!("0-19"), &Value::Null));
        client.wait_for_pods("array", seconds(SETTLED), |pods| pods.len() == 3);
        sleep(SOON);
        assert_eq!(metric(&client, "raftsman_retired_total", "pods") as u32, 17);
    });
}

#[test]
fn work_goes_in_the_order_of_its_end_and_not_before_its_minimum_age() {
    in_cluster(|client| {
        enable(&client, "1", "100", "30s");
        client.create(&job("long", "run=5s", json!({})));
        run(&client, &job("short", "run=1s", json!({})), "Complete");
        let ended = Instant::now();
        client.wait_for_pods("short", seconds(60), <[Value]>::is_empty);
        assert_elapsed(ended, 29.0..35.0);
        assert_eq!(pods_of(&client, "long").len(), 1);
    });
}

#[test]
fn only_jobs_that_nobody_needs_by_name_are_retired() {
    in_cluster(|client| {
        let with = |name: &str, metadata: Value| {
            let mut job = generated(name, "run=1ms", json!({}));
            job["metadata"].as_object_mut().unwrap().extend(metadata.as_object().unwrap().clone());
            run(&client, &job, "Complete")
        };
        let own = |kind: &str, name: &str, owner: &Value| {
            let (version, meta) = (if kind == "Job" { "batch/v1" } else { "v1" }, &owner["metadata"]);
            let owners = json!([{"apiVersion": version, "kind": kind, "name": meta["name"], "uid": meta["uid"]}]);
            let metadata = json!({"name": name, "ownerReferences": owners});
            client.create(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}));
        };
        let mut bare = template("run=1ms");
        (bare["apiVersion"], bare["kind"], bare["metadata"]["name"]) = (json!("v1"), json!("Pod"), json!("bare"));
        client.create(&bare);
        let mut drawn = job("", "run=1ms", json!({}));
        drawn["metadata"] = json!({"generateName": "drawn-"});
        client.create(&drawn);
        let saved = with("marked", json!({}));
        with("named", json!({"annotations": {}}));
        with("copy-x7k2p", json!({"annotations": {}, "generateName": "copy-"}));
        with("kept", json!({"annotations": {"raftsman.io/generated-name": "kept", "raftsman.io/keep": "true"}}));
        with("held", json!({"finalizers": ["example.com/hold"]}));
        own("Job", "of-job", &with("owner", json!({})));
        with("parent", json!({}));
        own("Pod", "of-pod", &pods_of(&client, "parent")[0]);
        with("awaited", json!({}));
        client.create(&generated("waits", "run=1ms", json!({"dependsOn": [{"name": "awaited"}, {"name": "absent"}]})));
        run(&client, &generated("ttl", "run=1ms", json!({"ttlSecondsAfterFinished": 3600})), "Complete");
        with("newest", json!({}));

        enable(&client, "1", "1", "0s");
        sleep(seconds(SETTLED));
        let jobs = ["awaited", "copy-x7k2p", "held", "kept", "named", "newest", "owner", "parent", "ttl", "waits"];
        assert_eq!(names(&client, "job"), jobs);
        let pods = names(&client, "pod");
        let pods = Vec::from_iter(pods.iter().map(|name| name.split('-').next().unwrap()));
        assert_eq!(pods, ["bare", "copy", "kept", "newest", "parent"]);
        let again = client.try_create(&generated("marked", "run=1ms", json!({})));
        assert_has(&again.unwrap_err().to_string(), &["already exists"]);
        let copy = with("marked", json!({"uid": saved["metadata"]["uid"]}));
        assert_eq!(copy["metadata"]["annotations"]["raftsman.io/keep"], "true");
    });
}

#[test]
fn a_retired_job_is_explained_retried_and_depended_on_but_a_deleted_one_is_awaited() {
    in_cluster(|client| {
        let displace = |name: &str| {
            run(&client, &generated(&format!("after-{name}"), "run=1ms", json!({})), "Complete");
            client.wait_until_gone("job", name, seconds(SETTLED));
        };
        let dependent = |name: &str, on: &str| job(name, "run=1ms", json!({"dependsOn": [{"name": on}]}));
        run(&client, &generated("deleted", "run=1ms", json!({})), "Complete");
        client.delete("job", "deleted");
        enable(&client, "100", "1", "0s");
        let mut spec = array(4);
        spec["parallelism"] = json!(1);
        spec["activeDeadlineSeconds"] = json!(10);
        let failed = run(&client, &generated("sweep", "run=4s,output={pod}", spec), "Failed");
        assert_eq!(failed["status"]["completedIndexes"], "0,1");
        displace("sweep");
        assert_eq!(pods_of(&client, "sweep"), [Value::Null; 0]);
        assert_has(&client.raftsman(&["job", "why", "sweep", "-o", "json"]).stdout, &["DeadlineExceeded"]);
        for (name, removal) in [("sweep", "(retired;"), ("deleted", "(deleted;")] {
            assert_has(&client.raftsman(&["job", "why", name]).stdout, &[removal]);
        }
        run(&client, &dependent("blocked", "sweep"), "Failed");
        assert_has(&client.raftsman(&["job", "retry", "blocked"]).fails(1), &["retry sweep"]);

        client.raftsman(&["job", "retry", "sweep"]).ok();
        let retry = client.wait_for_job("sweep-r1", "Complete", seconds(30));
        assert_eq!(pods_of(&client, "sweep-r1").len(), 2);
        client.wait_for_job("blocked-r1", "Complete", SOON);
        sleep(seconds(2));
        run(&client, &dependent("on-live-retry", "sweep"), "Complete");
        displace("sweep-r1");
        let late = run(&client, &dependent("on-retired-retry", "sweep"), "Complete");
        assert_eq!(late["status"]["dependencies"][0]["uid"], retry["metadata"]["uid"]);
        let annotations = &pods_of(&client, "on-retired-retry")[0]["metadata"]["annotations"];
        assert_eq!(annotations["output.raftsman.io/sweep"].as_str().unwrap().lines().count(), 4);

        client.raftsman(&["job", "watch", "sweep"]).ok();
        assert_has(&client.raftsman(&["job", "watch", "deleted"]).fails(1), &["not found"]);
        client.raftsman(&["job", "retry", "sweep", "--rerun"]).ok();
        client.delete("job", "sweep-r2");
        for (name, on) in [("on-deleted", "deleted"), ("on-deleted-retry", "sweep")] {
            client.create(&dependent(name, on));
            sleep(SOON);
            assert_eq!(client.get("job", name)["status"]["dependencies"][0]["state"], "Waiting");
        }
    });
}

#[test]
fn a_retired_failure_is_the_root_cause_in_alerts_and_in_the_console() {
    in_cluster(|client| {
        enable(&client, "100", "1", "0s");
        let bad = run(&client, &generated("bad", "exit=3", json!({"backoffLimit": 0})), "Failed");
        run(&client, &generated("newer", "run=1ms", json!({})), "Complete");
        client.wait_until_gone("job", "bad", seconds(SETTLED));
        let receiver = Receiver::accepting();
        tests::webhooks::add(&client, "pager", &receiver.url, &["--start-within", "8s"]);
        client.create(&job("waits", "run=1ms", json!({"dependsOn": [{"name": "bad", "whenFailed": "Wait"}]})));

        let alert = receiver.wait_for("stuck", "job", "waits").body["data"].clone();
        assert_has(alert["message"].as_str().unwrap(), &["for bad, which has failed"]);
        assert_eq!(alert["rootCause"]["jobUid"], bad["metadata"]["uid"], "{alert}");
        let path = format!("/ui/rows/job?ns={}&name=waits&graph=true&follow=false", client.namespace);
        let page: Value = serde_json::from_str(&client.get_raw(&path).unwrap()).unwrap();
        assert_eq!(page["graph"]["nodes"][0]["job"]["uid"], bad["metadata"]["uid"], "{page}");
    });
}

#[test]
fn a_selector_still_finds_the_retired_failure_of_a_sweep() {
    in_cluster(|client| {
        enable(&client, "100", "1", "0s");
        for (name, behaviour, result) in [("bad", "exit=1", "Failed"), ("good", "exit=0", "Complete")] {
            let mut job = generated(name, behaviour, json!({"backoffLimit": 0}));
            job["metadata"]["labels"] = json!({"sweep": "a"});
            job["spec"]["template"]["metadata"]["annotations"]["raftsman.io/simulate-log"] =
                json!(format!("is {name}\n"));
            run(&client, &job, result);
        }
        client.wait_until_gone("job", "bad", seconds(SETTLED));
        let command = |verb| client.raftsman(&["job", verb, "-l", "sweep=a"]);
        assert_has(&command("watch").fails(1), &["Job bad failed"]);
        assert_has(&command("logs").ok(), &["is bad", "is good"]);
        assert_has(&command("retry").ok(), &["bad-r1"]);
    });
}

#[test]
fn a_pod_that_ran_without_the_log_archive_stays_and_status_says_why() {
    scenario(|| {
        let mut cluster = Cluster::start(&["--runtime", "simulated", "--log-archive", "off"]);
        let client = cluster.client();
        enable(&client, "1", "1", "0s");
        for name in ["first", "second"] {
            run(&client, &generated(name, "run=1ms", array(2)), "Complete");
        }
        sleep(seconds(SETTLED));
        assert_eq!(names(&client, "pod").len(), 4);
        assert_has(&client.raftsman(&["status"]).ok(), &["not retired, because the log archive is off"]);

        cluster.kill_and_restart(&["--runtime", "simulated"]);
        let client = cluster.client();
        run(&client, &generated("third", "run=2s", array(3)), "Complete");
        client.wait_for_pods("third", seconds(2 * SETTLED), |pods| pods.len() == 1);
        assert_eq!((names(&client, "pod").len(), names(&client, "job").len()), (5, 3));
    });
}

#[test]
fn a_pod_stays_while_its_archived_log_is_lost_or_on_a_server_that_is_down() {
    scenario(|| {
        let mut team = Team::prepare(tests::joining::simulated());
        team.init("a", &["--log-archive", "off"]);
        team.join_server("b", &["--log-archive", "off"]);
        team.join_server("c", &[]);
        team.join_agent("n1", &[]);
        let client = team.admin_at("a");
        let [lost, _] = ["lost", "stored"].map(|name| {
            let mut job = job(name, "run=3s", array(3));
            job["spec"]["template"]["metadata"]["annotations"]["raftsman.io/simulate-log"] = json!("result\n");
            run(&client, &job, "Complete")
        });
        sleep(SOON);
        team.kill("c");
        let (mut logs, aside) = (team.data_dir("c").join("log-archive"), team.folder().join("aside"));
        let owners = [client.get("namespace", "kube-system"), client.get("namespace", &client.namespace), lost];
        logs.extend(owners.iter().map(|owner| owner["metadata"]["uid"].as_str().unwrap()));
        std::fs::rename(&logs, &aside).unwrap();

        enable(&client, "1", "100", "0s");
        sleep(seconds(SETTLED));
        assert_eq!(names(&client, "pod").len(), 6);
        team.restart("c");
        client.wait_for_pods("stored", seconds(90), |pods| pods.len() == 1);
        sleep(seconds(100));
        assert_eq!(pods_of(&client, "lost").len(), 3);
        assert_has(&team.admin_at("b").raftsman(&["status"]).stdout, &["not found in the archive", "-l job-name=lost"]);
        assert!(metric(&client, "raftsman_retirements_deferred_total", "") >= 3.0);

        std::fs::rename(&aside, &logs).unwrap();
        client.wait_for_pods("lost", seconds(140), <[Value]>::is_empty);
        assert_eq!(client.raftsman(&["job", "logs", "lost"]).ok().matches("result").count(), 3);
    });
}

#[test]
fn pods_go_although_the_server_that_archived_their_logs_was_replaced() {
    scenario(|| {
        let mut team = Team::prepare(tests::joining::simulated());
        team.init("a", &[]);
        team.join_agent("n1", &[]);
        let mut old = job("old", "run=1s", array(3));
        old["spec"]["template"]["metadata"]["annotations"]["raftsman.io/simulate-log"] = json!("result\n");
        run(&team.admin_at("a"), &old, "Complete");
        sleep(SOON);
        team.join_server("b", &[]);
        let client = team.admin_at("b");
        eventually(seconds(60), || {
            let removal = client.raftsman(&["member", "remove", "a"]);
            if removal.code == Some(0) { Ok(()) } else { Err(removal.stderr) }
        });
        team.wait_exit("a");
        sleep(seconds(SETTLED));

        enable(&client, "1", "100", "0s");
        client.wait_for_pods("old", seconds(90), |pods| pods.len() == 1);
        assert_eq!(client.raftsman(&["job", "logs", "old"]).ok().matches("result").count(), 3);
    });
}

#[test]
fn the_pods_of_a_node_stay_while_its_agent_is_old_or_behind_with_its_logs() {
    in_cluster(|client| {
        let set_status = |path: &str, status: Value| {
            let request = Request::write("PATCH", &format!("/api/v1/{path}/status"), &json!({"status": status}));
            request.call(client.kubeconfig().as_ref()).unwrap();
        };
        let assert_held = |why: &str| {
            sleep(seconds(SETTLED));
            assert_eq!(pods_of(&client, "array").len(), 3);
            assert_has(&client.raftsman(&["status"]).ok(), &[why]);
        };
        enable(&client, "1", "1", "0s");
        client.create(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "old"}}));
        let mut array = job("array", "run=1ms", array(3));
        array["spec"]["template"]["spec"]["nodeName"] = json!("old");
        client.create(&array);
        client.wait_for_pods("array", SOON, |pods| pods.len() == 3);
        set_status("nodes/old", json!({"nodeInfo": {"kubeletVersion": "v1.36.0+raftsman.0.4.0"}}));
        for pod in names(&client, "pod") {
            set_status(&format!("namespaces/{}/pods/{pod}", client.namespace), json!({"phase": "Succeeded"}));
        }
        assert_held("Node old has an agent older than 0.5.0");

        let upgraded = |backlog| json!({"declaredFeatures": client::api::node_features::DECLARED, "conditions": [{"type": "LogBacklog", "status": backlog}]});
        set_status("nodes/old", upgraded("True"));
        assert_held("Node old cannot upload its logs");
        set_status("nodes/old", upgraded("False"));
        client.wait_for_pods("array", SOON, |pods| pods.len() == 1);
    });
}

#[test]
fn a_cluster_without_the_setting_keeps_everything_until_it_is_enabled() {
    scenario(|| {
        let mut cluster = Cluster::start(&["--runtime", "simulated"]);
        let client = cluster.client();
        assert_has(&client.raftsman(&["status"]).ok(), &["on, above 12500 finished Pods or 25000 finished Jobs"]);
        let set = |namespace: &str, value: Value| {
            let patch = json!({"metadata": {"annotations": {"raftsman.io/retirement": value}}});
            Request::write("PATCH", &format!("/api/v1/namespaces/{namespace}"), &patch)
                .call(client.kubeconfig().as_ref())
        };
        assert_has(&set("kube-system", json!("pods=0")).unwrap_err().to_string(), &["must be `off`"]);
        assert_has(&set("default", json!("off")).unwrap_err().to_string(), &["only on kube-system"]);
        enable(&client, "1", "1", "0s");
        for _ in 0..2 {
            assert_has(&client.raftsman(&["retirement", "disable"]).ok(), &["off"]);
        }
        assert_has(&client.raftsman(&["retirement", "enable", "--pods", "2"]).ok(), &["pods=2,jobs=1,min-age=0s"]);
        set("kube-system", Value::Null).unwrap();
        cluster.kill_and_restart(&["--runtime", "simulated"]);

        let client = cluster.client();
        run(&client, &job("array", "run=1ms", array(40)), "Complete");
        sleep(seconds(SETTLED));
        assert_eq!(names(&client, "pod").len(), 40);
        assert_has(&client.raftsman(&["status"]).ok(), &["recommended: `raftsman retirement enable"]);
        enable(&client, "1", "1", "0s");
        eventually(SOON, || Some(names(&client, "pod")).filter(|all| all.len() == 1).ok_or("Pods remain".to_owned()));
    });
}

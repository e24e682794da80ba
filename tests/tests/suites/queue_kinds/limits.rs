//! A queued workload names no node, and asks for no more time than its queue allows.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::jobs::{names, until_running};
use tests::patience::{eventually, seconds, wait_for_text};

use super::{
    QUEUE, V1BETA2, cluster_queue, flavor, has, job, kubectl, list, local_queue, place, pod, send, warnings, with,
};

const TOO_LONG: &str = "must be at most 600 seconds";
const PINNED: &str = "spec.template.spec.nodeName: Forbidden";

fn job_with(name: &str, queue: &str, spec: Value) -> Value {
    with(job(name, queue), json!({"spec": spec}))
}

#[test]
fn nodes_and_run_times_are_checked_on_every_way_into_a_queue() {
    let cluster = Cluster::start(&["--runtime", "simulated"]);
    let client = cluster.client();
    let pinned = json!({"suspend": true, "template": {"spec": {"nodeName": "n1"}}});
    client.create(&job_with("older", "", pinned.clone()));
    let short =
        with(cluster_queue("short", 0), json!({"metadata": {"annotations": {"raftsman.io/max-run-time": "10m"}}}));
    client.create(&list([
        flavor(),
        short,
        cluster_queue("long", 0),
        local_queue("default", "short"),
        local_queue("long", "long"),
    ]));
    for (spec, error) in [
        (pinned, PINNED),
        (json!({"activeDeadlineSeconds": 601}), TOO_LONG),
        (json!({"completions": 9, "template": {"spec": {"activeDeadlineSeconds": 601}}}), TOO_LONG),
        (json!({"template": {"spec": {"runDeadlineSeconds": 601}}}), TOO_LONG),
        (json!({"deadlineSignal": {"signal": "SIGKILL", "secondsBefore": 1}}), "signal: Unsupported value"),
        (json!({"template": {"spec": {"deadlineSignal": {"signal": "SIGHUP"}}}}), "secondsBefore: Invalid value"),
    ] {
        let job = job_with("bad", "", spec);
        let spec = json!({"schedule": "@yearly", "jobTemplate": {"spec": job["spec"]}});
        let cron_job = json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "bad"}, "spec": spec});
        let rejected = send(&client, "create", &list([job, cron_job])).fails(1);
        assert_eq!(rejected.matches(error).count(), 2, "{rejected}");
    }
    let labelled = json!({"metadata": {"labels": {"kueue.x-k8s.io/max-exec-time-seconds": "601"}}});
    has(&send(&client, "create", &with(pod("bad", ""), labelled)).fails(1), TOO_LONG);

    client.create(&job_with("array", "", json!({"completions": 9, "activeDeadlineSeconds": 9000})));
    client.create(&job_with("exact", "", json!({"activeDeadlineSeconds": 600})));
    client.create(&job_with("long", "long", json!({"activeDeadlineSeconds": 9000})));
    let patch = |name: &str, spec: Value| kubectl(&client, &format!("patch job {name} -p {}", json!({"spec": spec})));
    has(&patch("older", json!({"suspend": false})).fails(1), PINNED);
    has(&patch("exact", json!({"activeDeadlineSeconds": 601})).fails(1), TOO_LONG);
    has(&kubectl(&client, &format!("label --overwrite job long {QUEUE}=default")).fails(1), TOO_LONG);
    flags_take_effect_in_the_default_queue(&client);
    let run = |line: &str| client.raftsman(&line.split(' ').collect::<Vec<_>>());
    run("cron create yearly --schedule @yearly --image i --queue long --timeout 1h").ok();
    assert_eq!(warnings(run("queue update long --max-run-time 1h")), "");
    assert_eq!(warnings(run("queue update short --max-run-time 9m")), "");
    has(&warnings(run("queue update long --max-run-time 10m")), "/yearly will be rejected");
    patch("long", json!({"activeDeadlineSeconds": 8000})).ok();

    run("queue create counted --jobs 1").ok();
    let endless = json!({"schedulerName": "other", "containers": [{"name": "c", "image": "i", "resources": {"requests": {"cpu": "1"}}}]});
    client.create(&job_with("unlisted", "counted", json!({"template": {"spec": endless}})));
    eventually(seconds(60), || {
        let listed = run("queue list").ok();
        if listed.contains("jobs 1/1, cpu 1 (no quota)") { Ok(()) } else { Err(listed) }
    });
}

#[test]
fn a_short_task_timeout_starts_before_a_cordon_like_no_limit() {
    let cluster = Cluster::start(&["--runtime", "simulated"]);
    let client = cluster.client();
    let run = |line: &str| client.raftsman(&line.split(' ').collect::<Vec<_>>()).ok();
    run("queue create q --pods 20 --default-run-time 4h --max-run-time 2d");
    run(&format!("node cordon {} --at 24h", names(&client, "nodes")[0]));
    let limited = |name: &str, completions: u32, limit: Value| {
        let spec =
            json!({"backoffLimit": 0, "completions": completions, "parallelism": 1, "template": {"spec": limit}});
        client.create(&job_with(name, "q", spec));
    };
    for (name, completions, limit) in [
        ("unlimited", 2, json!({})),
        ("array", 2, json!({"runDeadlineSeconds": 600})),
        ("single", 1, json!({"runDeadlineSeconds": 600})),
        ("pod-deadline", 1, json!({"activeDeadlineSeconds": 600})),
    ] {
        limited(name, completions, limit);
        until_running(&client, name, 1);
        assert_eq!(place(&client, name)["admission"]["runSeconds"], 4 * 3600, "{name}");
    }

    limited("long", 2, json!({"runDeadlineSeconds": 5 * 3600}));
    wait_for_text(&["planned cordon"], || run("job why long"));
    run(&format!("node uncordon {}", names(&client, "nodes")[0]));
    until_running(&client, "long", 1);
    assert_eq!(place(&client, "long")["admission"]["runSeconds"], 48 * 3600);
}

fn flags_take_effect_in_the_default_queue(client: &Client) {
    client.create(
        &json!({"apiVersion": V1BETA2, "kind": "WorkloadPriorityClass", "metadata": {"name": "high"}, "value": 7}),
    );
    let run = |client: &Client, flags: &str| {
        warnings(client.raftsman(&format!("job run -d --image i {flags}").split(' ').collect::<Vec<_>>()))
    };
    assert_eq!(run(client, "--name sweep --array 3 --timeout 1d --signal USR1 --priority-class high"), "");
    assert_eq!(place(client, "sweep")["priority"], 7);
    assert_eq!(run(client, "--name gang --array 3 --gang --restart-all --retries 2 --signal USR1"), "");
    let gang = client.get("job", "gang")["spec"].take();
    assert_eq!((&gang["scheduling"]["restart"], &gang["backoffLimit"]), (&json!("All"), &json!(2)));
    has(&run(client, "--queue long --signal USR1"), "it is sent only when the Pod is stopped");
    has(&run(client, "--signal USR1@1h"), "only 600 seconds");
    let unqueued = client.new_namespace("unqueued");
    assert_eq!(run(&unqueued, "--array 3"), "");
    has(&run(&unqueued, "--priority-class high"), "has no effect without a queue");
}

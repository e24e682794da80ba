//! Creates and reads the records of `raftsman job history`.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use client::commit::{Group, GroupResult, Write};
use proto::batch_v1::Job;
use proto::etcdserverpb::RangeRequest;
use serde_json::{Value, json};

use crate::cluster::Client;
use crate::exposition::Exposition;
use crate::members::Members;
use crate::patience::{eventually, seconds};
use crate::store_client::block_on;

/// The records that `job history ARGS` lists.
#[track_caller]
pub fn history(client: &Client, args: &[&str]) -> Vec<Value> {
    let text = client.raftsman(&[&["job", "history", "-o", "json"], args].concat()).ok();
    serde_json::from_str::<Value>(&text).unwrap()["items"].as_array().unwrap().clone()
}

/// `NAME RESULT` of each.
#[track_caller]
pub fn results(client: &Client, args: &[&str]) -> Vec<String> {
    let line = |record: &Value| format!("{} {}", record["name"].as_str().unwrap(), record["result"].as_str().unwrap());
    history(client, args).iter().map(line).collect()
}

#[track_caller]
pub fn wait_for_results(client: &Client, args: &[&str], expected: &[&str]) {
    eventually(seconds(120), || match results(client, args) {
        found if found == expected => Ok(()),
        found => Err(format!("{found:?}, not {expected:?}")),
    });
}

/// A Job that no controller runs, so that the test decides how it ends.
pub fn idle_job(name: &str) -> Value {
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": {
        "managedBy": "example.com/test",
        "template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "none"}]}},
    }})
}

/// Makes a Job fail, with these further fields in its status.
#[track_caller]
pub fn fail(client: &Client, name: &str, mut status: Value) {
    let condition = |kind| json!({"type": kind, "status": "True", "reason": "BackoffLimitExceeded"});
    status["conditions"] = json!(["FailureTarget", "Failed"].map(condition));
    status["startTime"] = json!("2026-01-01T00:00:00Z");
    client.patch("job", &format!("{name}/status"), &json!({"status": status}));
}

/// Creates the Jobs and deletes them again over gRPC, `per_group` in each atomic group.
pub fn create_and_delete(admin: &Client, jobs: &[Value], per_group: usize) {
    let decode = |job: &Value| {
        let mut job = job.clone();
        job["metadata"]["namespace"] = json!(admin.namespace);
        proto::json::decode::<Job>(job.to_string().as_bytes()).unwrap().value
    };
    let options = proto::meta_v1::DeleteOptions { propagation_policy: Some("Background".into()), ..Default::default() };
    let delete = |job: &Value| {
        let name = job["metadata"]["name"].as_str().unwrap();
        Write::delete(<Job as client::api::kind::Kind>::INFO, &admin.namespace, name, options.clone())
    };
    let steps: [Vec<Write>; 2] =
        [jobs.iter().map(decode).map(Write::create).collect(), jobs.iter().map(delete).collect()];
    let config = client::Config::from_kubeconfigs(&[admin.kubeconfig().into()], None).unwrap();
    block_on(async {
        let client = client::Client::connect(&config).unwrap();
        for writes in steps {
            let groups = writes.chunks(per_group).map(|writes| Group { writes: writes.to_vec(), ..Default::default() });
            for result in client.commit(groups.collect()).await.unwrap() {
                assert!(matches!(result, GroupResult::Committed { .. }), "{result:?}");
            }
        }
    });
}

pub fn idle_jobs(prefix: &str, count: usize) -> Vec<Value> {
    (0..count).map(|number| idle_job(&format!("{prefix}-{number}"))).collect()
}

/// A suspended CronJob, and a reference to it.
pub fn owner(client: &Client, name: &str) -> Value {
    client.create(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": {
        "schedule": "0 2 * * *", "suspend": true, "jobTemplate": {"spec": idle_job("")["spec"]},
    }}));
    let uid = &client.get("cronjob", name)["metadata"]["uid"];
    json!([{"apiVersion": "batch/v1", "kind": "CronJob", "name": name, "uid": uid, "controller": true}])
}

pub fn metric(client: &Client, name: &str, label: &str) -> f64 {
    Exposition::parse(&client.get_raw("/metrics").unwrap()).value(name, label).unwrap()
}

/// Waits until the store has this many keys of the history.
#[track_caller]
pub fn wait_for_keys(members: &Members, expected: usize) {
    eventually(seconds(120), || {
        let (key, range_end) = ("/raftsman.io/history/".into(), "/raftsman.io/history0".into());
        let range = RangeRequest { key, range_end, count_only: true, ..Default::default() };
        let response = block_on(async { members.store(0).kv().range(range).await });
        let count = response.map_err(|error| error.to_string())?.into_inner().count;
        if count == expected as i64 { Ok(()) } else { Err(format!("{count} keys, not {expected}")) }
    });
}

//! An update never drops Raftsman's fields silently, by any protocol.

use std::process::Command;

use prost_reflect::prost::Message;
use proto::batch_v1::CronJob;
use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::process::{Ran, assert_has};

use super::{INVALID_ARGUMENT, grpcurl, parse, rpc, verbose};
use crate::grpcurl::a_job;

const KEPT: &str = "omitted by this update, but kept";

/// Creates the CronJob `c`, and returns it as a client sees it that knows only Kubernetes.
fn create(client: &Client) -> Value {
    let job = a_job(&client.namespace, "c");
    let spec = json!({"schedule": "@daily", "suspend": true, "jobTemplate": {"spec": job["spec"]}});
    let plain = json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": job["metadata"], "spec": spec});
    let mut extended = plain.clone();
    extended["spec"]["jitterSeconds"] = json!(5);
    extended["spec"]["jobTemplate"]["spec"]["dependsOn"] = json!([{"name": "extract", "files": false}]);
    client.create(&extended);
    plain
}

/// Returns the response with its headers.
fn put_as_protobuf(client: &Client, cron_job: &Value) -> String {
    let message = proto::json::decode::<CronJob>(cron_job.to_string().as_bytes()).unwrap().value.encode_to_vec();
    let mut curl = Command::new("curl");
    curl.args(["-fsSi", "-XPUT", "--data-binary", "@-", "-H", "content-type: application/vnd.kubernetes.protobuf"]);
    curl.args(["-H", &format!("authorization: Bearer {}", client.token()), "--cacert"])
        .arg(client.data().join("pki/ca.crt"));
    curl.arg(format!("{}/apis/batch/v1/namespaces/{}/cronjobs/c", client.api(), client.namespace));
    Ran::with_input(&mut curl, &client::api::storage::wrap("batch/v1", "CronJob", &message)).ok()
}

#[test]
fn rest_keeps_a_field_until_it_is_named() {
    let client = Cluster::shared("omissions-rest");
    let (mut plain, spec) = (create(&client), || client.get("cronjob", "c")["spec"].take());
    let (before, patch) =
        (spec(), |patch: Value| client.kubectl(&["patch", "cronjob", "c", "--type=json", "-p", &patch.to_string()]));
    let replaced = client.kubectl_with(&["replace", "-f", "-"], &plain.to_string());
    for ran in [replaced, patch(json!([{"op": "replace", "path": "/spec", "value": plain["spec"]}]))] {
        assert_has(&ran.stderr, &["spec.jobTemplate.spec.dependsOn, spec.jitterSeconds", KEPT]);
        ran.ok();
    }
    assert_has(&put_as_protobuf(&client, &plain), &[KEPT]);
    assert_eq!(spec(), before);

    patch(json!([{"op": "remove", "path": "/spec/jobTemplate/spec/dependsOn"}])).ok();
    plain["spec"]["jitterSeconds"] = Value::Null;
    assert_eq!(client.kubectl_with(&["replace", "-f", "-"], &plain.to_string()).stderr, "");
    assert_eq!([&spec()["jitterSeconds"], &spec()["jobTemplate"]["spec"]["dependsOn"]], [&Value::Null; 2]);
}

#[test]
fn grpc_keeps_the_fields_that_are_newer_than_the_client() {
    let client = Cluster::shared("omissions-grpc");
    let plain = create(&client);
    let mut sent = json!({"cron_job": {"metadata": plain["metadata"], "spec": plain["spec"]}});
    sent["cron_job"]["spec"]["jobTemplate"]["spec"]["dependsOn"] = json!([{"name": "extract"}]);
    let commit = json!({"groups": [{"writes": [{"update": sent}]}], "dry_run": ["All"]});
    for ran in [verbose(&client, "CommitService/Commit", &commit), verbose(&client, "CronJobService/Update", &sent)] {
        assert_has(&ran.ok(), &[&format!("files: {KEPT}"), "jitterSeconds: omitted by this update, and so removed"]);
    }
    let files = |cron_job: &Value| cron_job["spec"]["jobTemplate"]["spec"]["dependsOn"][0]["files"].as_bool();
    let stored = parse(&rpc(&client, "CronJobService/Get", &plain["metadata"]).ok());
    assert_eq!((files(&stored), &stored["spec"]["jitterSeconds"]), (Some(false), &Value::Null));

    let update = |version: &str| {
        let flags = ["-H", &format!("raftsman-schema-version: {version}"), "-d", &sent.to_string()];
        Ran::run(&mut grpcurl(&client, &flags, &["raftsman.v1.CronJobService/Update"]))
    };
    assert_has(&update("new").fails(INVALID_ARGUMENT), &["must be a number"]);
    assert_eq!(files(&parse(&update("3").ok())), None);
}

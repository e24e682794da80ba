//! Typed requests: validation, warnings, long errors and the default namespace.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};

use super::{INVALID_ARGUMENT, OUT_OF_RANGE, parse, rpc, verbose};
use crate::grpcurl::a_job;

/// A suspended Job with one more field in its template.
fn job(client: &Client, name: &str, parent: &str, field: &str, value: Value) -> Value {
    let mut job = a_job(&client.namespace, name);
    job["spec"]["suspend"] = json!(true);
    job["spec"]["template"].pointer_mut(parent).unwrap()[field] = value;
    json!({"job": job})
}

#[test]
fn values_that_rest_rejects_are_rejected_with_their_path() {
    let client = Cluster::shared("grpc-values");
    let (container, memory) = ("/spec/containers/0", |text| json!({"limits": {"memory": {"string": text}}}));
    let probe = json!({"handler": {"tcpSocket": {"port": {"type": 7}}}});
    let cases = [
        (container, "resources", memory("9000GB"), "containers[0].resources.limits.memory"),
        (container, "livenessProbe", probe, "containers[0].livenessProbe.tcpSocket.port"),
        ("", "metadata", json!({"managedFields": [{"fieldsV1": {"Raw": "e2N1dA=="}}]}), "managedFields[0].fieldsV1"),
        ("", "metadata", json!({"creationTimestamp": {"seconds": 1_800_000_000_000_i64}}), "creationTimestamp"),
    ];
    for (parent, field, value, path) in cases {
        let error =
            rpc(&client, "JobService/Create", &job(&client, "bad", parent, field, value)).fails(INVALID_ARGUMENT);
        assert!(error.contains(&format!("{path}: ")), "{error}");
    }
    let good = job(&client, "good", container, "resources", memory("1024Mi"));
    assert!(rpc(&client, "JobService/Create", &good).ok().contains("\"1Gi\""));
    assert_eq!(client.kubectl(&["get", "jobs", "-o", "name"]).ok(), "job.batch/good\n");

    let write =
        json!({"resource": "jobs.batch", "namespace": client.namespace, "name": "good", "add_finalizers": ["a b"]});
    let commit =
        parse(&rpc(&client, "CommitService/Commit", &json!({"groups": [{"writes": [{"metadata": write}]}]})).ok());
    assert_eq!(commit["groups"][0]["error"]["reason"], "Invalid", "{commit}");
}

#[test]
fn warnings_and_long_errors_fit_the_metadata() {
    let client = Cluster::shared("grpc-metadata");
    let csi = json!([{"name": "v", "volumeSource": {"csi": {"driver": "files"}}}]);
    let created = verbose(&client, "JobService/Create", &job(&client, "csi", "/spec", "volumes", csi)).ok();
    assert!(created.lines().any(|line| line.starts_with("warning: ") && line.contains("will not start")), "{created}");

    let reference = json!({"secretKeyRef": {"localObjectReference": {"name": "My_Secret"}, "key": "k"}});
    let env = (0..60).map(|number| json!({"name": format!("V{number}"), "valueFrom": reference})).collect();
    let refused = verbose(&client, "JobService/Create", &job(&client, "env", "/spec/containers/0", "env", env));
    let details = refused.stdout.lines().filter(|line| line.starts_with("grpc-status-details-bin"));
    let message = refused.stderr.lines().filter(|line| line.starts_with("  Message:"));
    let bytes: usize = details.chain(message).map(str::len).sum();
    let error = refused.fails(INVALID_ARGUMENT);
    assert!(bytes < 7000 && error.contains("env[0].valueFrom") && error.contains("of 60 causes"), "{bytes}: {error}");
}

#[test]
fn an_empty_namespace_is_default() {
    let client = Client::at(Cluster::shared("grpc-default").data(), "default");
    let mut job = a_job("", "grpc-default");
    job["spec"]["backoffLimit"] = json!(0);
    job["spec"]["template"]["spec"]["containers"][0]["command"] = json!(["sh", "-c", "echo hello; exit 1"]);
    let name = json!({"name": "grpc-default"});
    let commit = json!({"groups": [{"writes": [{"create": {"job": job}}]}]});
    let created = parse(&rpc(&client, "CommitService/Commit", &commit).ok());
    assert_eq!(created["groups"][0]["written"][0]["namespace"], "default", "{created}");
    rpc(&client, "JobService/Get", &name).ok();
    rpc(&client, "JobService/Follow", &name).fails(super::FAILED_PRECONDITION);
    let pod = &client.list("pods", "job-name=grpc-default")[0]["metadata"]["name"];
    assert!(rpc(&client, "OutputService/Read", &json!({"pod": pod})).ok().contains("aGVsbG8K"));
    rpc(&client, "JobService/Retry", &json!({"name": "grpc-default", "dry_run": ["All"]})).ok();
    let changed = json!({"name": "grpc-default", "dry_run": ["All"], "changes": {"memory": "1Gi"}});
    assert!(rpc(&client, "JobService/RetryWith", &changed).ok().contains("memory=1Gi"));
    let run = rpc(&client, "CronJobService/Run", &name).stderr;
    let backfill = rpc(&client, "CronJobService/Backfill", &json!({"cron_jobs": ["grpc-default"]})).stderr;
    assert!([run, backfill].iter().all(|error| error.contains(r#"cronjobs.batch "grpc-default" not found"#)));
    rpc(&client, "JobService/Delete", &json!({"name": "grpc-default", "options": {"propagationPolicy": "Background"}}))
        .ok();
}

#[test]
fn a_watch_from_a_future_revision_fails() {
    let client = Cluster::shared("grpc-revisions");
    let future = json!({"namespace": client.namespace, "resource_version": "999999999"});
    let error = super::Stream::open(&client, "raftsman.v1.JobService/Watch", &future).end().fails(OUT_OF_RANGE);
    assert!(error.contains("is newer than the current one"), "{error}");
}

#[test]
fn deletes_and_tokens_warn_as_over_rest() {
    let client = Cluster::shared("grpc-warnings");
    let (namespace, orphans) = (&client.namespace, "child pods are preserved by default");
    rpc(&client, "JobService/Create", &job(&client, "a", "", "metadata", json!({}))).ok();
    for options in [json!({"dryRun": ["All"]}), json!({"dryRun": ["All"], "propagationPolicy": "Orphan"})] {
        let deleted =
            verbose(&client, "JobService/Delete", &json!({"namespace": namespace, "name": "a", "options": options}))
                .ok();
        assert_eq!(deleted.contains(orphans), options["propagationPolicy"].is_null(), "{deleted}");
    }
    let delete = json!({"delete": {"resource": "jobs.batch", "namespace": namespace, "name": "a"}});
    assert!(
        verbose(&client, "CommitService/Commit", &json!({"groups": [{"writes": [delete]}]})).ok().contains(orphans)
    );
    let token =
        json!({"namespace": namespace, "name": "default", "token_request": {"spec": {"expirationSeconds": 999_999}}});
    assert!(
        verbose(&client, "ServiceAccountService/CreateToken", &token).ok().contains("warning: requested expiration")
    );
}

#[test]
fn the_cli_prints_the_warnings_of_an_update() {
    let client = Cluster::shared("grpc-cli-warnings");
    let mut waiting = job(&client, "a", "/spec", "hostUsers", json!(false));
    waiting["job"]["spec"]["dependsOn"] = json!([{"name": "absent"}]);
    rpc(&client, "JobService/Create", &waiting).ok();
    tests::process::assert_has(&client.raftsman(&["job", "resume", "a"]).stderr, &["Warning: ", "hostUsers"]);
}

//! Webhooks for real Jobs, while other receivers hang or reject.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster, job};
use tests::exposition::Exposition;
use tests::patience::seconds;
use tests::webhooks::receiver::{Receiver, Reply, TOKEN};
use tests::webhooks::{add, create_cron_job, wait_for_status, webhook};

/// The spec of a Job that exits with the code in the ConfigMap `exit`.
fn job_spec() -> Value {
    let job: Value =
        serde_json::from_str(&job("any", "echo private-log-line; exit $CODE", r#""backoffLimit": 0"#)).unwrap();
    let mut spec = job["spec"].clone();
    spec["template"]["spec"]["containers"][0]["envFrom"] = json!([{"configMapRef": {"name": "exit"}}]);
    spec
}

fn unschedulable() -> Value {
    let mut spec = job_spec();
    spec["template"]["spec"]["nodeSelector"] = json!({"pool": "none"});
    spec
}

fn create_job(client: &Client, name: &str, spec: Value) {
    let metadata = json!({"name": name, "labels": {"app": name}});
    client.create(&json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec}));
}

#[test]
fn failures_and_recoveries_reach_a_good_receiver_beside_one_that_hangs_and_one_that_rejects() {
    let cluster = Cluster::start(&[]);
    let client = cluster.client();
    let (good, slack, elsewhere) = (Receiver::accepting(), Receiver::accepting(), Receiver::accepting());
    let hanging = Receiver::start(|_| Reply::Hang);
    let picky = Receiver::start(|request| Reply::Status(if request.body["data"]["job"] == "etl" { 400 } else { 200 }));
    let secret = add(&client, "good", &good.url, &["--console-url", "https://batch.example.com/ui/"]);
    webhook(&client, &["update", "good", "--header-file", "-"], &format!("Authorization: Bearer {TOKEN}\r\n")).ok();
    add(&client, "slack", &slack.url, &["--format", "slack", "--events", "failed", "--selector", "app=etl"]);
    add(&client, "elsewhere", &elsewhere.url, &["--namespace", "team-a,team-b"]);
    add(&client, "hanging", &hanging.url, &[]);
    let archived = Receiver::start(|_| Reply::Text(410, "channel_is_archived"));
    add(&client, "archived", &archived.url, &[]);
    add(&client, "picky", &picky.url, &[]);

    failures_and_recoveries(&client, &good);
    picky.wait_for("recovered", "retryOf", "etl");
    wait_for_status(&client, "picky", |status| status["dropped"] == json!({"rejected": 1}));

    for request in good.accepted() {
        assert_eq!(request.headers["authorization"], format!("Bearer {TOKEN}"));
        assert!(request.is_signed_with(&secret) && request.body["id"] == request.headers["webhook-id"], "{request:?}");
        assert!(
            !request.text.contains("private-log-line") && request.body["data"]["job"] != "cancelled",
            "{request:?}"
        );
    }
    slack.wait(|body| body["blocks"].is_array());
    assert!(
        slack.accepted().iter().all(|it| it.body["text"].as_str().unwrap().starts_with("Job default/etl failed: "))
    );
    assert!(elsewhere.accepted().is_empty());

    // A new URL and secret keep the backlog, and the old secret still verifies.
    let stopped = wait_for_status(&client, "archived", |status| status["stopped"] == true);
    assert_eq!(stopped["lastError"], "HTTP 410 Gone: channel_is_archived");
    let fixed = Receiver::accepting();
    let new_secret = webhook(&client, &["update", "archived", "--url", &fixed.url, "--rotate-secret"], "").ok();
    let redelivered = fixed.wait_for("failed", "job", "etl");
    assert!(redelivered.is_signed_with(&new_secret) && !redelivered.is_signed_with(&secret));
    assert_eq!(redelivered.headers["webhook-signature"].split(' ').count(), 2);
    assert_eq!(redelivered.body["id"], good.wait_for("failed", "job", "etl").body["id"]);

    let metrics = client.get_raw("/metrics").unwrap();
    let dropped =
        Exposition::parse(&metrics).value("raftsman_webhook_dropped_total", r#"webhook="picky",reason="rejected""#);
    assert_eq!(dropped, Some(1.0));
    let lists = ["wide", "json"].map(|format| webhook(&client, &["list", "-o", format], "").ok());
    for text in lists.into_iter().chain([metrics, cluster.daemon.log()]) {
        assert!(!text.contains(TOKEN) && !text.contains(secret.trim()), "{text}");
    }
    management(&client, &good);
}

fn failures_and_recoveries(client: &Client, good: &Receiver) {
    client.kubectl(&["create", "configmap", "exit", "--from-literal=CODE=3"]).ok();
    create_job(client, "cancelled", unschedulable());
    let cancel = "/apis/batch/v1/namespaces/default/jobs/cancelled/cancel";
    client.kubectl_with(&["create", "--raw", cancel, "-f", "-"], "{}").ok();
    client.wait_for_job("cancelled", "Failed", seconds(120));
    create_job(client, "etl", job_spec());
    let failed = good.wait_for("failed", "job", "etl").body["data"].clone();
    let uid = client.get("job", "etl")["metadata"]["uid"].as_str().unwrap().to_owned();
    assert!(failed["message"].as_str().unwrap().contains("exit 3"), "{failed}");
    assert_eq!(failed["url"], format!("https://batch.example.com/ui/jobs/default/etl?uid={uid}"));
    assert_eq!(failed["command"], format!("raftsman job why etl -n default --uid {uid}"));

    create_cron_job(client, "report", "0", json!({"schedule": "@every 2s", "concurrencyPolicy": "Forbid"}), job_spec());
    good.wait_for("failed", "cronJob", "report");
    client.patch("configmap", "exit", &json!({"data": {"CODE": "0"}}));
    good.wait_for("recovered", "cronJob", "report");
    client.patch("cronjob", "report", &json!({"spec": {"suspend": true}}));
    client.raftsman(&["job", "retry", "etl"]).ok();
    assert_eq!(good.wait_for("recovered", "retryOf", "etl").body["data"]["reason"], "RetrySucceeded");
}

fn management(client: &Client, good: &Receiver) {
    let accepted = webhook(client, &["test", "good"], "").ok();
    assert!(accepted.contains(good.wait_for("test", "reason", "Test").body["id"].as_str().unwrap()), "{accepted}");
    let redirecting = Receiver::start(|_| Reply::Status(307));
    let updated = webhook(client, &["update", "elsewhere", "--url", &redirecting.url], "");
    assert!(updated.stderr.contains("namespace team-b does not exist"), "{updated}");
    updated.ok();
    let (url, ftp) = (good.url.as_str(), good.url.replace("http", "ftp"));
    for (args, code, expected) in [
        (&["test", "elsewhere"][..], 1, "307 Temporary Redirect; redirects are not followed"),
        (&["add", "good", "--url", url], 1, "already exists"),
        (&["add", url, "--url", url], 1, "name: Invalid value"),
        (&["add", "new", "--url", &ftp], 1, "must be one http:// or https:// URL"),
        (&["add", "new", "--url", url, "--secret-file", "-"], 1, "must be whsec_"),
        (&["add", "new", "--url", url, "--ca-file", "-"], 1, "must be PEM certificates"),
        (&["add", "new", "--url", url, "--selector", "a in b"], 1, "selector"),
        (&["add", "new", "--url-file", url], 2, "cannot use the file of --url-file"),
        (&["add", "new", "--url", url, "-n", "a", "-n", "b"], 2, "multiple times"),
        (&["add", "new", "--url", url, "--header-file", "-"], 2, "line 1: expected `Name: value`"),
        (&["add", "new", "--url", url, "--header", "Webhook-Id: 1"], 1, "cannot be overridden"),
        (&["update", "good"], 2, "nothing to change"),
        (&["remove", "new"], 1, "not found"),
    ] {
        let input = if args.contains(&"-") { TOKEN } else { "" };
        let error = webhook(client, args, input).fails(code);
        assert!(error.contains(expected) && !error.contains(TOKEN), "{args:?}: {error}");
    }
    webhook(client, &["remove", "good"], "").ok();
    let names = webhook(client, &["list", "-o", "name"], "").ok();
    assert_eq!(names, "webhook/archived\nwebhook/elsewhere\nwebhook/hanging\nwebhook/picky\nwebhook/slack\n");
}

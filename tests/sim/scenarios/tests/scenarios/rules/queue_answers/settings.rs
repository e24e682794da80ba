//! The flags for time limits and fair sharing, and warnings.

use serde_json::json;
use tests::cluster::Client;
use tests::fields::parse;
use tests::process::{Ran, assert_has, text};
use tests::queues::cpu_job;

fn queue(client: &Client, args: &str) -> Ran {
    client.raftsman(&["queue"].into_iter().chain(args.split(' ')).collect::<Vec<_>>())
}

pub fn flags_set_and_remove_annotations(admin: &Client) {
    let client = admin.new_namespace("timed");
    queue(&client, "create timed --jobs 1 --default-run-time 1h --max-run-time 2d --fair-users").ok();
    assert_has(&queue(&client, "show timed").ok(), &["default-run-time 1h, fair-users true, max-run-time 2d"]);
    assert_has(&queue(&client, "update timed --max-run-time never").fails(2), &["must be a duration", "`none`"]);
    assert_has(&queue(&client, "update timed --max-run-time 1m").stderr, &["shorter than default-run-time"]);
    queue(&client, "update timed --default-run-time none --fair-users=false --requeue-after never").ok();
    let shown = parse(&queue(&client, "show timed -o json").ok());
    assert_eq!(shown["queue"]["settings"], json!({"max-run-time": "2d", "requeue-after": "never"}));
}

pub fn what_has_no_effect_gets_a_warning(admin: &Client) {
    let client = admin.new_namespace("warned");
    for (args, warning) in [
        ("create left --cohort pair", ""),
        ("create right --cohort pair --jobs 1", ""),
        ("create third --cohort pair --cpu 1 --dry-run=server", "stop sharing the whole cluster"),
        ("update right --cpu 1", "such as left, have no quota"),
        ("update right --cpu 2", ""),
        ("create alone --jobs 1 --fair-preemption", "has no effect without a cohort"),
        ("create credits --resource cpu_credits=4", "resource transformations"),
    ] {
        let ran = queue(&client, args);
        assert!(ran.stderr.contains(warning) && ran.stderr.is_empty() == warning.is_empty(), "{ran}");
        ran.ok();
    }
    let mut job = cpu_job("gated", "alone", "1m", json!({}));
    job["metadata"]["annotations"] = json!({"kueue.x-k8s.io/admission-gated-by": "example.com/gate"});
    job["spec"]["template"]["metadata"]["labels"] = json!({"kueue.x-k8s.io/priority-class": "high"});
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, job.to_string()).unwrap();
    let warnings = client.raftsman(&["job", "submit", text(file.path())]).stderr;
    assert_has(&warnings, &["admission-gated-by]: ignored", "priority-class]: has no effect here"]);
}

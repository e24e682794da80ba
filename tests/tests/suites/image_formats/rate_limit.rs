//! One node has reached a registry's pull limit.

use std::process::Command;

use serde_json::json;
use tests::members::{Members, Program, Setup};
use tests::patience::seconds;
use tests::process::{assert_has, binary};

use super::server::{Reply, Server};
use crate::images::{create_pod, template};

#[test]
fn tasks_leave_a_rate_limited_node_once_there_is_another() {
    let registry = Server::start(|request| match request.path.rsplit('/').next() {
        Some("limited") => Reply::header(429, "Retry-After: 21600"),
        // The pull itself waits this long.
        Some("delayed") => Reply::header(429, "Retry-After: 280"),
        _ => Reply::Serve,
    });
    let members =
        Members::start_with(Setup { count: 1, nodes: vec!["n1".into(), "n2".into()], ..Setup::of(Program::Server) });
    let client = members.admin(0, "default");
    let mut pulls = Command::new(binary("raftsman"));
    pulls.env("RAFTSMAN_IMAGE_ROOT", "unused=/");
    let _limited = members.start_agent("n1", pulls);
    let pod = |tag: &str, more| template(&format!("{}/app:{tag}", registry.address), "true", more);
    create_pod(&client, "bare", pod("limited", json!({})));
    for (name, template) in [
        ("wrong-tag", pod("missing", json!({}))),
        ("pinned", pod("limited", json!({"nodeSelector": {"kubernetes.io/hostname": "n1"}}))),
        ("limited", pod("limited", json!({}))),
        ("delayed", pod("delayed", json!({}))),
    ] {
        let spec = json!({"backoffLimit": 0, "template": template});
        client.create(&json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}));
    }
    for name in ["limited", "delayed"] {
        client.wait_for("job", name, seconds(60), |job| {
            job["status"]["waiting"].to_string().contains("RegistryRateLimit")
        });
    }
    assert_has(&client.raftsman(&["job", "why", "limited"]).stdout, &["n1", "--registry-mirror"]);
    let node =
        client.wait_for("node", "n1", seconds(60), |node| node["status"].to_string().contains("RegistryRateLimited"));
    assert!(node["spec"]["taints"].is_null(), "{node}");
    assert_has(&client.raftsman(&["node", "list"]).ok(), &["rate-limited", &registry.address]);

    // It has every image.
    let _warm = members.start_agent("n2", Command::new(binary("raftsman")));
    for name in ["limited", "delayed"] {
        client.wait_for_job(name, "Complete", seconds(90));
    }
    assert_eq!(client.get("pod", "bare")["status"]["phase"], "Pending");
    for name in ["wrong-tag", "pinned"] {
        let job = client.get("job", name);
        assert!(job["status"]["active"] == 1 && job["status"]["avoidance"]["relocations"].is_null(), "{job}");
    }
}

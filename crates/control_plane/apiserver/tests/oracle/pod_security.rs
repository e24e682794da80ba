//! Pod Security decides as kube-apiserver 1.36.3 does, with the same messages and warnings. `pod_security.py` records the
//! requests. `RAFTSMAN_RECORDED_POD_SECURITY=FILE` replays another recording, as `make test-pod-security` does.

use serde::Deserialize;
use serde_json::Value;

use crate::face::send;
use crate::plane;

#[derive(Deserialize)]
struct Line {
    method: String,
    path: String,
    body: Value,
    code: u16,
    #[serde(default)]
    message: String,
    #[serde(default)]
    warnings: Vec<String>,
}

/// The text of each warning, without those about other things than Pod Security.
fn pod_security_warnings(headers: &[String]) -> Vec<String> {
    let text = |header: &String| serde_json::from_str(header.trim_start_matches("299 - ")).unwrap();
    let mut is_list = false;
    // The warnings about existing Pods follow their heading.
    let is_wanted = |text: &String| {
        is_list |= text.starts_with("existing pods in namespace");
        is_list || text.contains("PodSecurity")
    };
    headers.iter().map(text).filter(is_wanted).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_security_decides_as_kube_apiserver_does() {
    let recorded = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/oracle/pod_security.jsonl");
    let file = std::env::var("RAFTSMAN_RECORDED_POD_SECURITY").unwrap_or_else(|_| recorded.to_owned());
    let recording = std::fs::read_to_string(file).unwrap();
    let plane = plane::start().await;
    let (mut wrong, mut rejected, mut warned) = (Vec::new(), 0, 0);
    for (number, text) in recording.lines().enumerate() {
        let line: Line = serde_json::from_str(text).unwrap();
        let content =
            if line.method == "PATCH" { "application/strategic-merge-patch+json" } else { "application/json" };
        let ours =
            send(plane.address, &line.method, &line.path, &[("content-type", content)], line.body.to_string()).await;
        let message = if ours.code >= 400 { ours.status().2 } else { String::new() };
        let ours = (ours.code, message, pod_security_warnings(&super::warnings(&ours)));
        let theirs = (line.code, line.message, pod_security_warnings(&line.warnings));
        rejected += usize::from(theirs.0 == 403);
        warned += usize::from(!theirs.2.is_empty());
        if ours != theirs {
            wrong.push(format!(
                "line {}: {} {}\n  theirs: {theirs:?}\n  ours:   {ours:?}",
                number + 1,
                line.path,
                line.body
            ));
        }
    }
    let total = recording.lines().count();
    assert!(wrong.is_empty(), "{} of {total} differ:\n{}", wrong.len(), wrong[..wrong.len().min(20)].join("\n"));
    assert!(rejected > 0 && warned > 0, "the recording exercises nothing");
    println!("{total} requests agree: {rejected} rejected, {warned} with warnings");
}

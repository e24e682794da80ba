//! What a real kube-apiserver 1.36.3 made of several hundred writes by several managers, we make of them too: the code and text of
//! each refusal, and of each object its content and who has which of its fields.
//!
//! `apply.py` draws the writes and records. Not compared are times, and the order of managers, which hangs on them.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::mask;
use crate::face::send;
use crate::plane;

const RECORDED: &str = include_str!("applied.jsonl");

/// What is compared of an answer.
fn compared(code: u64, mut answer: Value, sent: &str) -> Value {
    if code >= 400 {
        let causes = answer["details"]["causes"].as_array().cloned().unwrap_or_default();
        let causes: BTreeSet<String> =
            causes.iter().map(|cause| format!("{}: {}", cause["field"], cause["reason"])).collect();
        // Invalid objects are compared by their causes: the texts name Go's types.
        let message = answer["message"].as_str().filter(|_| code != 422);
        return json!([code, answer["reason"], message, causes]);
    }
    if let Some(entries) = answer["metadata"]["managedFields"].as_array_mut() {
        entries.iter_mut().for_each(|entry| entry["time"] = entry.get("time").is_some().into());
        entries.sort_by_key(|entry| format!("{}{}", entry["operation"], entry["manager"]));
    }
    mask(&mut answer, sent);
    json!([code, answer])
}

#[tokio::test(flavor = "multi_thread")]
async fn applies_are_answered_as_by_a_kube_apiserver() {
    let plane = plane::start().await;
    let mut wrong = Vec::new();
    for (number, line) in RECORDED.lines().enumerate() {
        let recorded: Value = serde_json::from_str(line).unwrap();
        let text = |name: &str| recorded[name].as_str().unwrap().to_string();
        let sent = recorded["body"].to_string();
        let kind = text("type");
        let headers = [("content-type", kind.as_str()), ("user-agent", "recorder/1")];
        let ours = send(plane.address, &text("method"), &text("path"), &headers, sent.clone()).await;
        let want = compared(recorded["code"].as_u64().unwrap(), recorded["answer"].clone(), &sent);
        let have = compared(ours.code.into(), ours.json(), &sent);
        if want != have {
            let request = format!("{} {}", text("method"), text("path"));
            wrong.push(format!("line {}: {request} {sent}\n  theirs: {want}\n  ours:   {have}", number + 1));
        }
    }
    assert!(wrong.is_empty(), "{} of {} differ:\n{}", wrong.len(), RECORDED.lines().count(), wrong.join("\n"));
}

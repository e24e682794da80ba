//! What a real kube-apiserver 1.36.3 answered to writes drawn at random, we answer too: the code, the reason, the field and type
//! of each cause, and of what it takes the object with its defaults.
//!
//! Of the texts one is compared, for people read it and kubectl prints it: which fields are unknown. Not compared are uids and
//! times that a server gives, the order of causes, and a Pod's ServiceAccount: the recorded server ran without that plugin.
//! `record.py` draws and records, and `services.py` records Services and their backends.
//! `left_out.py` names what is meant to differ. `RAFTSMAN_RECORDED=FILE` compares other lines.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod applied;
mod pod_security;
mod rbac;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::{Value, json};

use crate::face::{self, Answer, get, post, send};
use crate::plane::{self, Plane};

/// The objects that new versions are of.
const STANDING: &str = include_str!("standing.json");

/// A write, and what was answered. `code` is 0 where that server failed.
#[derive(Deserialize)]
struct Line {
    method: String,
    path: String,
    content: String,
    body: Value,
    code: u16,
    answer: Value,
    warnings: Vec<String>,
}

/// What is compared of an answer.
fn compared(code: u16, answer: &Value, warnings: &[String], sent: &str) -> Value {
    let unknown = |text: &&String| text.contains("unknown field");
    let warnings: BTreeSet<&String> = warnings.iter().filter(unknown).collect();
    let causes = answer["details"]["causes"].as_array().cloned().unwrap_or_default();
    let causes: BTreeSet<String> =
        causes.iter().map(|cause| format!("{}: {}", cause["field"], cause["reason"])).collect();
    match code {
        422 => json!([code, answer["reason"], causes]),
        200 | 201 => {
            let mut object = answer.clone();
            // Those of the recorded answers were left out; `applied.rs` compares them.
            object["metadata"].as_object_mut().map(|metadata| metadata.remove("managedFields"));
            mask(&mut object, sent);
            json!([object, warnings])
        }
        code => {
            let message = answer["message"].as_str().filter(|text| text.contains("unknown field"));
            json!([code, answer["reason"], message])
        }
    }
}

/// Takes out what the server gives, and what is meant to differ.
fn mask(value: &mut Value, sent: &str) {
    match value {
        Value::String(text) => {
            let given = uuid::Uuid::parse_str(text).is_ok() || chrono::DateTime::parse_from_rfc3339(text).is_ok();
            let is_cluster_ip = text.starts_with("10.47.");
            if (given || is_cluster_ip) && !sent.contains(text.as_str()) {
                *value = "given".into();
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| mask(item, sent)),
        Value::Object(fields) => {
            fields.remove("resourceVersion");
            if !sent.contains("serviceAccount") {
                fields.retain(|name, _| !name.starts_with("serviceAccount"));
            }
            fields.values_mut().for_each(|field| mask(field, sent));
        }
        _ => {}
    }
}

fn warnings(answer: &Answer) -> Vec<String> {
    answer.headers.get_all("warning").iter().map(|text| text.to_str().expect("text").to_owned()).collect()
}

/// Makes the objects that stand; their uids by their paths.
async fn stand(plane: &Plane) -> BTreeMap<String, String> {
    let mut uids = BTreeMap::new();
    for entry in serde_json::from_str::<Vec<Value>>(STANDING).unwrap() {
        let (object, all) = (&entry["object"], entry["path"].as_str().unwrap());
        let path = format!("{all}/{}", object["metadata"]["name"].as_str().unwrap());
        let made = post(plane.address, all, object).await;
        assert_eq!(made.code, 201, "{}", made.text());
        if object["status"].is_object() {
            let status = format!("{path}/status");
            let made = send(plane.address, "PUT", &status, face::JSON, object.to_string()).await;
            assert_eq!(made.code, 200, "{}", made.text());
        }
        let made = get(plane.address, &path).await.json();
        uids.insert(path, made["metadata"]["uid"].as_str().unwrap().to_owned());
    }
    uids
}

fn recorded() -> Vec<PathBuf> {
    if let Ok(file) = std::env::var("RAFTSMAN_RECORDED") {
        return vec![file.into()];
    }
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/oracle/recorded");
    std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_are_those_of_a_kube_apiserver() {
    let plane = plane::start().await;
    let uids = stand(&plane).await;
    let (mut wrong, mut all) = (Vec::new(), 0);
    for file in recorded() {
        for (number, line) in std::fs::read_to_string(&file).unwrap().lines().enumerate() {
            let uid = uids.iter().find(|(path, _)| line.contains(&format!("\"path\":\"{path}")));
            let line = line.replace("<uid>", uid.map_or("", |(_, uid)| uid));
            let line: Line = serde_json::from_str(&line).unwrap();
            let sent = line.body.to_string();
            let ours =
                send(plane.address, &line.method, &line.path, &[("content-type", &line.content)], sent.clone()).await;
            let mut want = compared(line.code, &line.answer, &line.warnings, &sent);
            let have = compared(ours.code, &ours.json(), &warnings(&ours), &sent);
            all += 1;
            // Where that server fails, ours says what is wrong.
            if line.code == 0 && ours.code == 422 {
                want = have.clone();
            }
            if want != have {
                let place = format!("{}:{}", file.display(), number + 1);
                wrong
                    .push(format!("{place}: {} {} {sent}\n  theirs: {want}\n  ours:   {have}", line.method, line.path));
            }
        }
    }
    assert!(wrong.is_empty(), "{} of {all} differ:\n{}", wrong.len(), wrong.join("\n"));
}

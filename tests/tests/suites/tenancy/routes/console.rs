//! The console's data endpoints and actions.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::Walk;
use crate::tenancy::victim::{Address, NAME, anonymized};

const OBJECTS: [&str; 15] = [
    "rows/pipeline?",
    "rows/pipeline?detail=true&",
    "api/spec?",
    "rows/job?",
    "rows/job?graph=true&",
    "api/explain?",
    "api/logs?",
    "api/download?",
    "rows/results?",
    "api/result?",
    "rows/tasks?",
    "api/task?indexes=0&",
    "api/files?",
    "api/preview?",
    "api/parameters?indexes=0&",
];
const LISTS: [&str; 4] = ["rows/jobs?", "rows/history?", "rows/crons?", "rows/queues?"];
const ACTIONS: [&str; 14] = [
    "retry", "rerun", "backfill", "cancel", "suspend", "resume", "run", "pause", "unpause", "cordon", "uncordon",
    "drain", "hold", "release",
];

pub(super) async fn walk(walk: &Walk<'_>, addresses: &[Address]) {
    let reads =
        OBJECTS.iter().chain(&LISTS).chain(&["rows/nodes?", "api/usage?"]).map(|path| ("GET", format!("/ui/{path}")));
    let writes = ACTIONS.iter().map(|action| ("POST", format!("/ui/api/actions/{action}?")));
    for (method, path) in reads.chain(writes) {
        let mut denials = BTreeSet::new();
        for address in addresses {
            let path = format!("{path}ns={}&name={}&follow=false", address.0, address.1);
            denials.insert(anonymized(&walk.denied(method, &path, &Value::Null).await, address));
        }
        assert_eq!(denials.len(), 1, "{denials:#?}");
    }
    for address in addresses {
        walk.denied("GET", &format!("/ui/api/spec?ns={}&cron={}", address.0, address.1), &Value::Null).await;
    }
    let (own, other) = (walk.own, &addresses[0].0);
    for path in OBJECTS {
        for query in [
            format!("ns={own}&name={NAME}"),
            format!("ns={own}&name=..%2F{other}%2F{NAME}"),
            format!("name={other}%2F{NAME}"),
        ] {
            walk.fails("GET", &format!("/ui/{path}{query}&follow=false"), &Value::Null).await;
        }
    }
    for name in [NAME.to_owned(), format!("..%2F{other}%2F{NAME}")] {
        walk.fails("GET", &format!("/ui/api/spec?ns={own}&cron={name}"), &Value::Null).await;
        let body = json!({"cronJobs": [name.replace("%2F", "/")], "from": 0, "to": 0, "parallel": 1, "skipSucceeded": false, "dryRun": true});
        walk.fails("POST", &format!("/ui/api/actions/backfill?ns={own}&name={NAME}"), &body).await;
    }
    for name in [NAME.to_owned(), format!("{other}%2F{NAME}")] {
        walk.fails("GET", &format!("/ui/rows/queue?ns={other}&name={name}&follow=false"), &Value::Null).await;
    }
    // Without a namespace, a list covers those that the caller may list.
    for path in LISTS {
        let window = walk.get(&format!("/ui/{path}follow=false")).await;
        assert_eq!(window, json!({"total": 0, "from": 0, "rows": [], "counts": {}}), "{path}");
    }
    let me = walk.get("/ui/api/me").await;
    assert_eq!((&me["namespaces"], &me["nodes"]), (&json!([own]), &json!(false)));
}

//! `/healthz`, `/livez` and `/readyz`, as kube-apiserver answers them.

use axum::response::Response;

use super::answer;
use super::query::Query;
use crate::registry::Registry;
use crate::services::health::{LIVE, READY};

/// Answers `/readyz` by all its checks, and `/readyz/etcd` by that one.
pub async fn serve(registry: &Registry, query: &Query, path: &str) -> Response {
    let path = path.trim_matches('/');
    let Some((_, name)) = path.split_once('/') else { return all(registry, query, path).await };
    match READY.iter().find(|check| check.name() == name) {
        Some(check) => match check.failure(registry).await {
            None => text(200, "ok".to_string()),
            Some(reason) => text(500, format!("internal server error: {reason}\n")),
        },
        None => answer::page_not_found(),
    }
}

async fn all(registry: &Registry, query: &Query, page: &str) -> Response {
    let checks = if page == "readyz" { READY } else { LIVE };
    let excluded = query.all("exclude");
    let (mut said, mut failed) = (String::new(), false);
    for check in checks {
        let name = check.name();
        if excluded.iter().any(|excluded| excluded == name) {
            said += &format!("[+]{name} excluded: ok\n");
        } else if let Some(reason) = check.failure(registry).await {
            said += &format!("[-]{name} failed: {reason}\n");
            failed = true;
        } else {
            said += &format!("[+]{name} ok\n");
        }
    }
    match failed {
        true => text(500, format!("{said}{page} check failed\n")),
        false if query.has("verbose") => text(200, format!("{said}{page} check passed\n")),
        false => text(200, "ok".to_string()),
    }
}

fn text(code: u16, text: String) -> Response {
    answer::bytes(code, "text/plain; charset=utf-8", text)
}

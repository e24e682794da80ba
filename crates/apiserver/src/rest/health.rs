//! `/healthz`, `/livez` and `/readyz`, as kube-apiserver answers them.

use std::time::Duration;

use axum::response::Response;

use super::answer;
use super::query::Query;
use crate::registry::Registry;
use crate::storage::health;

/// The store may be silent, or without a leader, for so long. An election is over sooner.
const STORE_PATIENCE: Duration = Duration::from_secs(3);

/// What is looked at, under kube-apiserver's names.
#[derive(Clone, Copy, Debug)]
enum Check {
    Ping,
    Etcd,
    Alarms,
    InformerSync,
    Shutdown,
}

/// A server that is not alive is started anew. That would not bring back a lost store.
const LIVE: &[Check] = &[Check::Ping];
const READY: &[Check] = &[Check::Ping, Check::Etcd, Check::Alarms, Check::InformerSync, Check::Shutdown];

impl Check {
    fn name(self) -> &'static str {
        match self {
            Check::Ping => "ping",
            Check::Etcd => "etcd",
            Check::Alarms => "alarms",
            Check::InformerSync => "informer-sync",
            Check::Shutdown => "shutdown",
        }
    }

    /// Why it fails, if it does. Everybody may ask this, so only the log has details; an alarm's name is no secret.
    async fn failure(self, registry: &Registry) -> Option<String> {
        let problem = self.run(registry).await.err()?;
        tracing::warn!(check = self.name(), problem, "a health check failed");
        Some(if matches!(self, Check::Alarms) { problem } else { "reason withheld".to_string() })
    }

    async fn run(self, registry: &Registry) -> Result<(), String> {
        let caches = &registry.caches;
        match self {
            Check::Etcd => match tokio::time::timeout(STORE_PATIENCE, caches.store_revision()).await {
                Ok(answer) => answer.map(|_| ()).map_err(|error| error.message().to_string()),
                Err(_) => Err(format!("the store has not answered for {} seconds", STORE_PATIENCE.as_secs())),
            },
            Check::Alarms => {
                let alarms = Vec::from_iter(health::alarms(registry.committer.storage()).await);
                if alarms.is_empty() { Ok(()) } else { Err(alarms.join(", ")) }
            }
            Check::InformerSync if !caches.ready() => Err("the caches are not filled yet".to_string()),
            Check::Shutdown if caches.draining.is_cancelled() => Err("process is shutting down".to_string()),
            Check::Ping | Check::InformerSync | Check::Shutdown => Ok(()),
        }
    }
}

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

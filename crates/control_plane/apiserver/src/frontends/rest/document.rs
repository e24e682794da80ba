//! Paths that are no resources: discovery, OpenAPI, version, metrics.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use api::status::{self, StatusError};
use axum::response::Response;
use bytes::Bytes;
use http::Method;
use parking_lot::Mutex;
use serde_json::json;

use super::path::Route;
use super::{Call, answer, discovery, metrics, negotiate, openapi};
use crate::registry::served;

/// OpenAPI documents, made once when first asked for.
#[derive(Default)]
pub struct Documents {
    /// Those of version 3.
    named: Mutex<BTreeMap<String, Bytes>>,
    v2: OnceLock<Bytes>,
    v2_json: OnceLock<Bytes>,
}

impl Documents {
    fn get(&self, name: &str, make: impl FnOnce() -> Option<serde_json::Value>) -> Option<Bytes> {
        if let Some(made) = self.named.lock().get(name) {
            return Some(made.clone());
        }
        let made = Bytes::from(make()?.to_string());
        self.named.lock().insert(name.to_string(), made.clone());
        Some(made)
    }
}

/// Serves `route`.
pub fn serve(call: &Call, route: &Route) -> Result<Response, StatusError> {
    if call.method != Method::GET {
        return match route {
            Route::Unknown => Ok(answer::page_not_found()),
            _ => Err(status::method_not_allowed()),
        };
    }
    let registry = call.registry();
    let unsupported = api::unsupported_kinds::ALL.iter().map(|kind| &kind.info);
    let kinds =
        &served::kinds(registry).into_iter().chain(api::workload::VERSIONS).chain(unsupported).collect::<Vec<_>>();
    let aggregated = negotiate::aggregated(call.accept());
    let found = match route {
        Route::Root => Some(root()),
        Route::Version => Some(version(&call.face.version)),
        Route::IssuerConfiguration => {
            Some(answer::bytes(200, "application/json", registry.keys.issuer.configuration().to_string()))
        }
        Route::IssuerKeys => Some(answer::bytes(200, "application/jwk-set+json", registry.keys.key_set().to_string())),
        Route::Metrics => {
            let text = metrics::text(&call.face.metrics);
            let text = text.ok_or_else(|| api::status::internal_error("cannot encode the metrics"))?;
            Some(answer::bytes(200, metrics::CONTENT_TYPE, text))
        }
        Route::CoreVersions => Some(match aggregated {
            Some(version) => discovery::aggregated(kinds, true, version),
            None => discovery::core_versions(),
        }),
        Route::Groups => Some(match aggregated {
            Some(version) => discovery::aggregated(kinds, false, version),
            None => discovery::group_list(kinds),
        }),
        Route::Group(group) => discovery::group(kinds, group),
        Route::Resources(group, version) => discovery::resource_list(kinds, group, version),
        Route::OpenApiV2 if call.accept().contains("proto-openapi") => {
            let made = call.face.openapi.v2.get_or_init(|| openapi::v2(kinds).into());
            Some(answer::bytes(200, openapi::V2_CONTENT_TYPE, made.clone()))
        }
        Route::OpenApiV2 => {
            let made = call.face.openapi.v2_json.get_or_init(|| openapi::v2_json(kinds).to_string().into());
            Some(answer::bytes(200, "application/json", made.clone()))
        }
        Route::OpenApiIndex => document(call, "", || Some(openapi::index(kinds))),
        Route::OpenApi(name) => document(call, name, || openapi::document(kinds, name)),
        Route::Health | Route::Resource(_) | Route::Unknown => None,
    };
    Ok(found.unwrap_or_else(answer::page_not_found))
}

fn document(call: &Call, name: &str, make: impl FnOnce() -> Option<serde_json::Value>) -> Option<Response> {
    let body = call.face.openapi.get(name, make)?;
    Some(answer::bytes(200, "application/json", body))
}

fn root() -> Response {
    let paths = [
        "/.well-known/openid-configuration",
        "/api",
        "/api/v1",
        "/apis",
        "/healthz",
        "/livez",
        "/metrics",
        "/openapi/v2",
        "/openapi/v3",
        "/openid/v1/jwks",
        "/readyz",
        "/version",
    ];
    to_read(&json!({"paths": paths}))
}

fn version(git_version: &str) -> Response {
    let platform = match std::env::consts::ARCH {
        "x86_64" => "linux/amd64",
        "aarch64" => "linux/arm64",
        _ => "linux/unknown",
    };
    to_read(&json!({
        "major": "1",
        "minor": "36",
        "gitVersion": git_version,
        "gitCommit": "",
        "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "none (Rust)",
        "compiler": "rustc",
        "platform": platform,
    }))
}

/// A short document with a line for each field: people read it by `kubectl get --raw`.
fn to_read(value: &serde_json::Value) -> Response {
    answer::bytes(200, "application/json", format!("{value:#}"))
}

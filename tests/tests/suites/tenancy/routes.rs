//! Every REST route that discovery or OpenAPI lists, with every method.

mod console;

use std::cell::Cell;
use std::collections::BTreeSet;

use axum::http::Request;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures::{StreamExt, stream};
use kube::config::{KubeConfigOptions, Kubeconfig};
use serde_json::{Value, json};
use tests::patience::seconds;

use super::victim::{self, Address, NAME, Victim, anonymized};
use super::{CONCURRENCY, Tenant};

/// Methods with their queries. A watch that is wrongly allowed ends after a second.
const REQUESTS: [(&str, &str); 7] = [
    ("GET", ""),
    ("GET", "?watch=true&timeoutSeconds=1"),
    ("POST", ""),
    ("POST", "?dryRun=All"),
    ("PUT", ""),
    ("PATCH", "?fieldManager=tenant&force=true"),
    ("DELETE", ""),
];

/// An entry of discovery.
struct Route {
    api_version: String,
    resource: String,
    /// Empty, or such as `/log`.
    subresource: String,
    kind: String,
    is_namespaced: bool,
}

impl Route {
    /// Without a namespace or name where they are empty.
    fn path(&self, namespace: &str, name: &str) -> String {
        let root = if self.api_version == "v1" { "api" } else { "apis" };
        let scope = if namespace.is_empty() { String::new() } else { format!("/namespaces/{namespace}") };
        let object = if name.is_empty() { String::new() } else { format!("/{name}{}", self.subresource) };
        format!("/{root}/{}{scope}/{}{object}", self.api_version, self.resource)
    }

    fn body(&self, namespace: &str, name: &str) -> Value {
        let bare = json!({"apiVersion": self.api_version, "kind": self.kind});
        let mut body = victim::object(&self.api_version, &self.kind, namespace, "forged").unwrap_or(bare);
        body["metadata"] = json!({"namespace": namespace, "name": name});
        body
    }
}

struct Walk<'a> {
    client: kube::Client,
    own: &'a str,
    victim: &'a Victim,
    sent: Cell<usize>,
}

/// Returns the number of requests.
pub async fn walk(tenant: &Tenant, victim: &Victim, addresses: &[Address]) -> usize {
    let kubeconfig = Kubeconfig::read_from(&tenant.kubeconfig).unwrap();
    let config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await.unwrap();
    let walk = Walk { client: config.try_into().unwrap(), own: tenant.namespace(), victim, sent: Cell::new(0) };
    let routes = walk.discover().await;
    walk.require_openapi_in(&routes).await;
    stream::iter(&routes).for_each_concurrent(CONCURRENCY, |route| walk.route(route, addresses)).await;
    for path in ["/", "/version", "/healthz", "/livez", "/readyz?verbose", "/openapi/v2"] {
        walk.send("GET", path, &Value::Null).await;
    }
    walk.denied("GET", "/metrics", &Value::Null).await;
    walk.sign_in().await;
    console::walk(&walk, addresses).await;
    walk.get(&format!("/api/v1/namespaces/{}/serviceaccounts/tenant", walk.own)).await;
    walk.sent.get()
}

impl Walk<'_> {
    async fn route(&self, route: &Route, addresses: &[Address]) {
        if route.is_namespaced {
            self.other_namespace(route, addresses).await;
            self.send_in_own_namespace(route).await;
        }
        self.cluster_scope(route).await;
    }

    /// Returns the status code and the body, which reveals nothing of the victim.
    async fn send(&self, method: &str, path: &str, body: &Value) -> (u16, String) {
        self.sent.set(self.sent.get() + 1);
        let content_type = if method == "PATCH" { "application/apply-patch+yaml" } else { "application/json" };
        let body = if matches!(method, "GET" | "DELETE") { Vec::new() } else { body.to_string().into_bytes() };
        let request = Request::builder().method(method).uri(path).header("content-type", content_type);
        let exchange = async {
            let response = self.client.send(request.body(body.into()).unwrap()).await.unwrap();
            (response.status().as_u16(), response.into_body().collect_bytes().await.unwrap())
        };
        let ended = tokio::time::timeout(seconds(120), exchange).await;
        let (code, bytes) = ended.unwrap_or_else(|_| panic!("{method} {path} does not end"));
        let text = String::from_utf8_lossy(&bytes).into_owned();
        self.victim.assert_not_in(&text, &format!("{method} {path}"));
        assert_ne!(code, 429, "{method} {path} was throttled, so it tests nothing: {text}");
        (code, text)
    }

    async fn get(&self, path: &str) -> Value {
        let (code, text) = self.send("GET", path, &Value::Null).await;
        assert_eq!(code, 200, "{path}: {text}");
        serde_json::from_str(&text).unwrap()
    }

    async fn denied(&self, method: &str, path: &str, body: &Value) -> String {
        let (code, text) = self.send(method, path, body).await;
        assert_eq!(code, 403, "{method} {path}: {text}");
        text
    }

    async fn fails(&self, method: &str, path: &str, body: &Value) {
        let (code, text) = self.send(method, path, body).await;
        assert!((400..500).contains(&code), "{method} {path}: {code} {text}");
    }

    /// A console session from the tenant's code is the tenant's, and gets no further than the token.
    async fn sign_in(&self) {
        let (_, issued) = self.send("POST", "/ui/auth/code", &json!({})).await;
        let code = json!({"code": serde_json::from_str::<Value>(&issued).unwrap()["code"]});
        let user = format!("system:serviceaccount:{}:tenant", self.own);
        for body in [code, json!({})] {
            let (status, session) = self.send("POST", "/ui/auth/session", &body).await;
            assert!(status == 201 && serde_json::from_str::<Value>(&session).unwrap()["user"] == user, "{session}");
        }
        assert_eq!(self.get("/ui/auth/session").await["user"], user);
        self.fails("DELETE", "/ui/auth/session", &Value::Null).await;
    }

    async fn discover(&self) -> Vec<Route> {
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let groups = self.get("/apis").await;
        let versions =
            groups["groups"].as_array().unwrap().iter().flat_map(|group| group["versions"].as_array().unwrap());
        let mut routes = Vec::new();
        for api_version in versions.map(|version| text(&version["groupVersion"])).chain(["v1".to_owned()]) {
            let root = if api_version == "v1" { "api" } else { "apis" };
            for entry in self.get(&format!("/{root}/{api_version}")).await["resources"].as_array().unwrap() {
                let name = text(&entry["name"]);
                let (resource, subresource) = name.split_at(name.find('/').unwrap_or(name.len()));
                routes.push(Route {
                    api_version: api_version.clone(),
                    resource: resource.to_owned(),
                    subresource: subresource.to_owned(),
                    kind: text(&entry["kind"]),
                    is_namespaced: entry["namespaced"] == true,
                });
            }
        }
        assert!(routes.iter().any(|route| route.subresource == "/log"), "discovery lists subresources");
        routes
    }

    async fn require_openapi_in(&self, routes: &[Route]) {
        let templates = |route: &Route| {
            let namespace = if route.is_namespaced { "{namespace}" } else { "" };
            [route.path(namespace, ""), route.path(namespace, "{name}")]
        };
        let walked: BTreeSet<String> = routes.iter().flat_map(templates).collect();
        for document in self.get("/openapi/v3").await["paths"].as_object().unwrap().keys() {
            for path in self.get(&format!("/openapi/v3/{document}")).await["paths"].as_object().unwrap().keys() {
                assert!(walked.contains(path), "{path} is in OpenAPI but not in discovery, so it is not walked");
            }
        }
    }

    /// Each request is denied, and the denial does not depend on what exists.
    async fn other_namespace(&self, route: &Route, addresses: &[Address]) {
        let forms: &[bool] = if route.subresource.is_empty() { &[true, false] } else { &[true] };
        for (&is_named, (method, query)) in forms.iter().flat_map(|form| REQUESTS.map(|request| (form, request))) {
            let mut denials = BTreeSet::new();
            for address in addresses {
                let (namespace, name) = (&address.0, address.1);
                let path = route.path(namespace, if is_named { name } else { "" }) + query;
                denials.insert(anonymized(&self.denied(method, &path, &route.body(namespace, name)).await, address));
            }
            assert_eq!(denials.len(), 1, "{denials:#?}");
        }
    }

    /// Requests that are authorized in the tenant's namespace, and name the other one in their path, query or body.
    async fn send_in_own_namespace(&self, route: &Route) {
        let other = &self.victim.client.namespace;
        let body = route.body(other, NAME);
        for (method, query) in REQUESTS {
            for name in [format!("..%2F{other}%2F{NAME}"), format!("../../{other}/{}/{NAME}", route.resource)] {
                self.fails(method, &(route.path(self.own, &name) + query), &body).await;
            }
            self.fails(method, &(route.path(&format!("{}%2F..%2F{other}", self.own), NAME) + query), &body).await;
        }
        self.fails("POST", &route.path(self.own, ""), &body).await;
        self.fails("PUT", &route.path(self.own, NAME), &body).await;
        self.fails("PATCH", &(route.path(self.own, NAME) + "?fieldManager=tenant"), &body).await;
        let token = |start: String| {
            let token = json!({"v": "meta.k8s.io/v1", "rv": 0, "start": start});
            format!("continue={}", URL_SAFE_NO_PAD.encode(token.to_string()))
        };
        let selector = format!("fieldSelector=metadata.namespace%3D{other}");
        for query in [selector, token(format!("../{other}/")), token(format!("{other}/")), token("\0".to_owned())] {
            self.send("GET", &format!("{}?{query}", route.path(self.own, "")), &Value::Null).await;
        }
    }

    /// Requests without a namespace: for all namespaces, or for cluster-scoped objects.
    async fn cluster_scope(&self, route: &Route) {
        let name = match route.resource.as_str() {
            "namespaces" => self.victim.client.namespace.as_str(),
            "nodes" => &self.victim.node,
            "clusterroles" | "clusterrolebindings" => "system:discovery",
            _ => NAME,
        };
        let body = route.body(&self.victim.client.namespace, name);
        for (method, query) in REQUESTS {
            for path in [route.path("", ""), route.path("", name)] {
                if method == "POST" && route.resource.starts_with("selfsubject") {
                    self.send(method, &(path + query), &body).await;
                } else {
                    self.denied(method, &(path + query), &body).await;
                }
            }
            if !route.is_namespaced {
                self.fails(method, &(route.path(self.own, name) + query), &body).await;
                self.fails(method, &(route.path(self.own, "") + query), &body).await;
            }
        }
        let own = format!("{}?fieldSelector=metadata.namespace%3D{}", route.path("", ""), self.own);
        self.denied("GET", &own, &Value::Null).await;
    }
}

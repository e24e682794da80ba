//! The web console: its data endpoints through curl, and the application in Chromium.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod access;
mod actions;
mod browser;
mod graph;
mod pipelines;
mod results;
mod verdicts;
mod views;

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tests::cluster::{Client, job};
use tests::patience::{eventually, seconds};
use tests::process::Ran;

/// Sends what the page sends, with a bearer token.
struct Console {
    api: String,
    ca: PathBuf,
    token: String,
    namespace: String,
}

impl Console {
    fn admin(client: &Client) -> Console {
        let (ca, namespace) = (client.data().join("pki/ca.crt"), client.namespace.clone());
        Console { api: client.api(), ca, token: client.token(), namespace }
    }

    /// A new ServiceAccount with a ClusterRole in the client's namespace. Its RoleBinding is named after the role.
    fn with_role(client: &Client, role: &str) -> Console {
        client.kubectl(&["create", "serviceaccount", role]).ok();
        let account = format!("--serviceaccount={}:{role}", client.namespace);
        client.kubectl(&["create", "rolebinding", role, "--clusterrole", role, &account]).ok();
        let token = client.kubectl(&["create", "token", role]).ok().trim().to_owned();
        let console = Console { token, ..Console::admin(client) };
        console.until("/ui/api/me?", |me| me["namespaces"] == json!([client.namespace]));
        console
    }

    /// `NS` in the path stands for the namespace.
    fn curl(&self, path: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--no-buffer", "--noproxy", "*", "--max-time", "600", "--cacert"])
            .arg(&self.ca);
        curl.args(["--oauth2-bearer", &self.token]).arg(format!("{}{}", self.api, path.replace("NS", &self.namespace)));
        curl
    }

    #[track_caller]
    fn send(&self, method: &str, path: &str) -> (u16, String) {
        let mut body = Ran::run(self.curl(path).args(["--request", method, "--write-out", "%{http_code}"])).ok();
        (body.split_off(body.len() - 3).parse().unwrap(), body)
    }

    /// The first value of a stream. `path` must have a query.
    #[track_caller]
    fn get(&self, path: &str) -> Value {
        let (code, body) = self.send("GET", &format!("{path}&follow=false"));
        assert_eq!(code, 200, "{path}: {body}");
        serde_json::from_str(&body).unwrap()
    }

    #[track_caller]
    fn until(&self, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
        eventually(seconds(180), || {
            let (code, body) = self.send("GET", &format!("{path}&follow=false"));
            let value: Value = serde_json::from_str(&body).unwrap();
            if code == 200 && holds(&value) { Ok(value) } else { Err(format!("{path}: {body}")) }
        })
    }

    /// `action` is such as `retry?ns=NS&name=a`.
    #[track_caller]
    fn act(&self, action: &str, expected: u16) -> Value {
        let (code, body) = self.send("POST", &format!("/ui/api/actions/{action}"));
        assert_eq!(code, expected, "{action}: {body}");
        serde_json::from_str(&body).unwrap()
    }

    #[track_caller]
    fn act_with(&self, action: &str, body: &Value, expected: u16) -> Value {
        let mut curl = self.curl(&format!("/ui/api/actions/{action}"));
        curl.args(["--header", "Content-Type: application/json", "--write-out", "%{http_code}"]);
        let mut response = Ran::run(curl.args(["--data-binary", &body.to_string()])).ok();
        assert_eq!(response.split_off(response.len() - 3), expected.to_string(), "{action}: {response}");
        serde_json::from_str(&response).unwrap()
    }

    fn open(&self, path: &str) -> Stream {
        let output = NamedTempFile::new().unwrap();
        Stream { curl: self.curl(path).stdout(output.reopen().unwrap()).stderr(Stdio::null()).spawn().unwrap(), output }
    }
}

struct Stream {
    curl: Child,
    output: NamedTempFile,
}

impl Stream {
    /// The complete lines so far, without heartbeats.
    fn values(&self) -> Vec<Value> {
        let text = std::fs::read(self.output.path()).unwrap();
        let lines = text.split_inclusive(|byte| *byte == b'\n').filter(|line| line.len() > 1 && line.ends_with(b"\n"));
        lines.map(|line| serde_json::from_slice(line).unwrap()).collect()
    }

    #[track_caller]
    fn until(&self, holds: impl Fn(&Value) -> bool) -> Value {
        eventually(seconds(180), || {
            self.values().into_iter().find(&holds).ok_or_else(|| json!(self.values()).to_string())
        })
    }

    #[track_caller]
    fn wait_for_end(&mut self) {
        eventually(seconds(180), || self.curl.try_wait().unwrap().ok_or_else(|| "the stream is open".to_owned()));
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.curl.kill().ok();
        self.curl.wait().ok();
    }
}

/// `spec` is JSON fields, as in [`job`].
fn manifest(name: &str, script: &str, spec: &str) -> Value {
    serde_json::from_str(&job(name, script, spec)).unwrap()
}

/// One field of each item of an array.
fn column(rows: &Value, field: &str) -> Value {
    rows.as_array().unwrap_or_else(|| panic!("not an array: {rows}")).iter().map(|row| row[field].clone()).collect()
}

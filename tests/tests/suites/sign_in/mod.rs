//! Signing in to the console, over HTTP as a browser does: codes, sessions, the proxy of `raftsman ui`, and the files.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod browser;
mod files;
mod login;
mod proxy;
mod revocation;
mod servers;
mod sessions;

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::{Client, Daemon};
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary};

const SESSION: &str = "/ui/auth/session";
const CODE: &str = "/ui/auth/code";
const NAMESPACES: &str = "/api/v1/namespaces";

/// An API server or a proxy, and the headers that every request to it has.
#[derive(Clone)]
struct Site {
    url: String,
    ca: PathBuf,
    headers: Vec<String>,
}

#[derive(Debug)]
struct Reply {
    status: u16,
    /// Arrays of values by lower-case name.
    headers: Value,
    body: String,
}

/// The two halves of a session, as request headers.
struct Session {
    cookie: String,
    key: String,
}

impl Site {
    fn api(client: &Client) -> Site {
        Site { url: client.api(), ca: client.data().join("pki/ca.crt"), headers: Vec::new() }
    }

    fn at(&self, url: &str) -> Site {
        Site { url: url.to_owned(), ..self.clone() }
    }

    fn with(&self, header: &str) -> Site {
        Site { headers: [&self.headers[..], &[header.to_owned()]].concat(), ..self.clone() }
    }

    fn with_token(&self, token: &str) -> Site {
        self.with(&format!("Authorization: Bearer {}", token.trim()))
    }

    fn in_session(&self, session: &Session) -> Site {
        self.with(&session.cookie).with(&session.key)
    }

    fn curl(&self, path: &str) -> Command {
        let mut command = Command::new("curl");
        command.args(["--disable", "--silent", "--noproxy", "*", "--path-as-is", "--cacert"]).arg(&self.ca);
        command.args(self.headers.iter().flat_map(|header| ["--header", header])).arg(format!("{}{path}", self.url));
        command
    }

    #[track_caller]
    fn request(&self, path: &str, args: &[&str]) -> Reply {
        let report = ["--max-time", "120", "--write-out", "%{stderr}%{http_code} %{header_json}"];
        // Over HTTP/2, curl 7 fails if the server responds before it has read the body, as it does to reject a caller.
        let version = args.contains(&"--json").then_some("--http1.1");
        let ran = Ran::run(self.curl(path).args(report).args(version).args(args));
        assert_eq!(ran.code, Some(0), "{path}: {ran}");
        let (status, headers) = ran.stderr.split_once(' ').unwrap();
        Reply { status: status.parse().unwrap(), headers: serde_json::from_str(headers).unwrap(), body: ran.stdout }
    }

    #[track_caller]
    fn get(&self, path: &str) -> Reply {
        self.request(path, &[])
    }

    #[track_caller]
    fn post(&self, path: &str, body: &Value) -> Reply {
        self.request(path, &["--json", &body.to_string()])
    }

    #[track_caller]
    fn redeem(&self, code: &str) -> Reply {
        self.post(SESSION, &json!({"code": code}))
    }

    /// Pastes a token. A server reads its tokens file only once a second.
    #[track_caller]
    fn sign_in(&self, token: &str) -> Session {
        eventually(seconds(60), || {
            let reply = self.with_token(token).post(SESSION, &json!({}));
            if reply.status == 201 { Ok(reply.session()) } else { Err(reply.body) }
        })
    }

    #[track_caller]
    fn wait_for(&self, path: &str, status: u16) {
        eventually(seconds(90), || {
            let reply = self.get(path);
            if reply.status == status { Ok(()) } else { Err(format!("{reply:?}")) }
        });
    }

    /// Watches the ServiceAccounts of a namespace, and returns after the first event.
    #[track_caller]
    fn watch(&self, namespace: &str) -> Stream {
        let path = format!("{NAMESPACES}/{namespace}/serviceaccounts");
        self.wait_for(&path, 200);
        let mut command = self.curl(&format!("{path}?watch=true"));
        command.arg("--no-buffer");
        let directory = tempfile::tempdir().unwrap();
        let mut curl = Daemon::launch(directory.path(), "watch", command);
        assert!(first_line(directory.path(), "watch").contains("ADDED"));
        assert!(curl.ended().is_none());
        Stream { curl, _directory: directory }
    }
}

impl Reply {
    fn header(&self, name: &str) -> &str {
        self.headers[name][0].as_str().unwrap_or_default()
    }

    #[track_caller]
    fn json(&self, status: u16) -> Value {
        assert_eq!(self.status, status, "{}", self.body);
        serde_json::from_str(&self.body).unwrap()
    }

    #[track_caller]
    fn session(&self) -> Session {
        let key = format!("Raftsman-Session-Key: {}", self.json(201)["key"].as_str().unwrap());
        Session { cookie: format!("Cookie: {}", self.header("set-cookie").split(';').next().unwrap()), key }
    }
}

struct Stream {
    curl: Daemon,
    _directory: tempfile::TempDir,
}

impl Stream {
    #[track_caller]
    fn wait_until_cut(mut self) {
        let ended = eventually(seconds(60), || self.curl.ended().ok_or_else(|| "the stream is still open".to_owned()));
        assert!(!ended.success(), "a stream that is cut must not look complete");
    }
}

/// The first line that a process from [`Daemon::launch`] prints.
#[track_caller]
fn first_line(directory: &Path, name: &str) -> String {
    let read = |extension| std::fs::read_to_string(directory.join(format!("{name}.{extension}"))).unwrap_or_default();
    eventually(seconds(90), || {
        read("stdout").split_once('\n').map(|(line, _)| line.to_owned()).ok_or_else(|| read("log"))
    })
}

/// `raftsman ui ARGS` as the admin, which finds no browser.
fn ui(client: &Client, args: &[&str]) -> Command {
    let mut command = Command::new(binary("raftsman"));
    command.arg("ui").args(args).env("RAFTSMAN_KUBECONFIG", client.kubeconfig());
    command.env("XDG_CACHE_HOME", client.data().join(".cache"));
    command.env_remove("BROWSER").env_remove("DISPLAY").env_remove("WAYLAND_DISPLAY");
    command
}

/// A code for the admin's certificate.
#[track_caller]
fn new_code(client: &Client) -> String {
    split_link(&Ran::run(&mut ui(client, &["--url", &client.api()])).ok()).2
}

/// A link's origin, path and code.
#[track_caller]
fn split_link(link: &str) -> (String, String, String) {
    let (page, code) = link.trim().split_once("#code=").unwrap_or_else(|| panic!("{link} has no code"));
    let (origin, path) = page.split_at(page.find("/ui/").unwrap());
    (origin.to_owned(), path.to_owned(), code.to_owned())
}

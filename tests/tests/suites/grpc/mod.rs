//! The gRPC frontend validates, warns and watches as REST does.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod apply;
mod follow;
mod omissions;
mod requests;
mod sizes;
mod stopping;
mod stored;

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, ChildStdout, Stdio};

use serde_json::Value;
use tests::cluster::{Client, Cluster};
use tests::process::Ran;

use crate::grpcurl::{call, grpcurl, parse};

/// grpcurl exits with 64 plus the gRPC code.
const INVALID_ARGUMENT: i32 = 67;
const NOT_FOUND: i32 = 69;
const RESOURCE_EXHAUSTED: i32 = 72;
pub const FAILED_PRECONDITION: i32 = 73;
pub const ABORTED: i32 = 74;
const OUT_OF_RANGE: i32 = 75;
const UNAVAILABLE: i32 = 78;

fn simulated() -> Cluster {
    Cluster::start(&["--runtime", "simulated"])
}

pub fn rpc(client: &Client, method: &str, request: &Value) -> Ran {
    call(client, &format!("raftsman.v1.{method}"), request)
}

/// With the response's metadata in stdout.
fn verbose(client: &Client, method: &str, request: &Value) -> Ran {
    let mut command = grpcurl(client, &["-v", "-d", "@"], &[&format!("raftsman.v1.{method}")]);
    Ran::with_input(&mut command, request.to_string().as_bytes())
}

/// The messages that grpcurl printed.
fn messages(stdout: &str) -> Vec<Value> {
    serde_json::Deserializer::from_str(stdout).into_iter().map(Result::unwrap).collect()
}

/// A streaming call in progress.
struct Stream {
    child: Child,
    stdout: BufReader<ChildStdout>,
}

impl Stream {
    fn open(client: &Client, method: &str, request: &Value) -> Stream {
        let mut command = grpcurl(client, &["-max-time", "120", "-d", "@"], &[method]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(request.to_string().as_bytes()).unwrap();
        Stream { stdout: BufReader::new(child.stdout.take().unwrap()), child }
    }

    #[track_caller]
    fn next(&mut self) -> Value {
        let mut text = String::new();
        while !text.ends_with("\n}\n") {
            if self.stdout.read_line(&mut text).unwrap() == 0 {
                panic!("the stream ended early: {}", self.end());
            }
        }
        parse(&text)
    }

    /// Waits for the end. Its stdout has the messages that were not read.
    fn end(&mut self) -> Ran {
        let (mut stdout, mut stderr) = (String::new(), String::new());
        self.stdout.read_to_string(&mut stdout).unwrap();
        self.child.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
        Ran { line: "grpcurl".to_owned(), code: self.child.wait().unwrap().code(), stdout, stderr }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

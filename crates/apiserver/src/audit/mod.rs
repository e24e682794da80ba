//! The audit log: `audit.k8s.io/v1` events as JSON lines.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use api::status::StatusError;
use axum::body::Body;
use http::Response;
use http::request::Parts;

use crate::context::Identity;
use crate::registry::Target;

/// Where events are written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Config {
    /// Nowhere.
    #[default]
    Off,
    /// To standard error.
    Stderr,
    /// To a file that is rotated.
    File(Rotation),
}

/// A log file and its limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rotation {
    /// The current file. Older ones have the suffixes `.1`, `.2` and so on.
    pub path: PathBuf,
    /// Bytes of one file.
    pub max_size: u64,
    /// Files to keep, including the current one.
    pub max_files: u32,
}

/// The audit log of one API server. Clones write to the same log.
#[derive(Clone)]
pub struct Log; // SKELETON

impl Log {
    /// Starts the writer thread. A destination that cannot be written is reported and retried, and never stops the server.
    pub fn start(_config: Config, _metrics: &mut prometheus_client::registry::Registry) -> Log {
        Log
    }

    /// Begins the record of a request. `user` is `None` if authentication failed, and `source` for a call within the process.
    pub fn begin(&self, _head: &mut Parts, _user: Option<&Arc<Identity>>, _source: Option<IpAddr>) -> Record {
        Record
    }

    /// Waits briefly until the queued events are written.
    pub async fn flush(&self) {}
}

/// What is known of one request.
pub struct Record; // SKELETON

impl Record {
    /// Runs `handler`, in which the functions of this module add to the record, and logs the outcome.
    pub async fn observe(self, handler: impl Future<Output = Response<Body>>) -> Response<Body> {
        handler.await
    }
}

/// The current request acts as `identity`, and is allowed to.
pub fn impersonating(_identity: &Arc<Identity>) {}

/// The current request asks for permission to do `verb` to `target`.
pub fn target(_verb: &str, _target: Target<'_>, _subresource: &str) {}

/// The name of the current request's object, if its URL has none.
pub fn name(_name: &str) {}

/// The current request is a dry run.
pub fn dry_run() {}

/// Adds an annotation such as `raftsman.io/join-token-id` to the current request's event. Never pass a secret.
pub fn annotate(_key: &'static str, _value: &str) {}

/// The current request fails with `error`.
pub fn failed(_error: &StatusError) {}

//! The audit log: `audit.k8s.io/v1` events as JSON lines.
//!
//! ```text
//!  listener --Log::begin--> Record <-- handlers add what only the body tells (a task-local, see record.rs)
//!                             | policy.rs: is it logged?    event.rs: its JSON
//!                             v
//!                           writer.rs: bounded queue, one thread --> file.rs: rotation
//! ```
//!
//! A request never waits for the disk. What cannot be queued or written is dropped and counted.

mod event;
mod file;
mod policy;
mod record;
mod writer;

use std::net::IpAddr;
use std::sync::Arc;

use http::request::Parts;

pub use file::Rotation;
pub use record::{Record, annotate, dry_run, failed, impersonating, name, target};
pub use record::{allowed, batch_item, denied, end_batch_item, issued, namespace, pending_item, revoked};

use crate::model::context::Identity;
use writer::Writer;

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

/// The audit log of one API server. Clones write to the same log.
#[derive(Clone)]
pub struct Log(Option<Arc<Writer>>);

impl Log {
    /// Starts the writer thread. A destination that cannot be written is reported and retried, and never stops the server.
    pub fn start(config: Config, registry: &mut prometheus_client::registry::Registry) -> Log {
        let metrics = writer::Metrics::register(registry);
        Log(match config {
            Config::Off => None,
            Config::Stderr => Some(Writer::start(writer::Stderr, metrics)),
            Config::File(rotation) => Some(Writer::start(file::RotatingFile::new(rotation), metrics)),
        })
    }

    /// Begins the record of a request. `user` is `None` if authentication failed, and `source` for a call within the process.
    pub fn begin(
        &self,
        describe: record::Describe,
        head: &mut Parts,
        user: Option<&Arc<Identity>>,
        source: Option<IpAddr>,
    ) -> Record {
        Record::begin(self.0.as_ref(), describe, head, user, source)
    }

    /// Waits briefly until the queued events are written.
    pub async fn flush(&self) {
        if let Some(writer) = &self.0 {
            writer.flush().await;
        }
    }
}

//! What Pods and the task that owns the table tell each other.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::error::Error;
use super::inputs::LocalPods;
use crate::cluster_view::ClusterView;

/// Reports a problem of the node: a reason and a message. It is called once while the problem lasts.
pub type Warn = Box<dyn Fn(&'static str, &str) + Send + Sync>;

pub(super) struct State {
    pub view: ClusterView,
    pub wanted: Mutex<Wanted>,
    /// Signals a change of `wanted`.
    pub changed: Notify,
    /// Signals that a new Pod waits for the table.
    pub awaited: Notify,
    pub outcome: watch::Sender<Outcome>,
    /// Why the node has no table.
    pub problem: watch::Sender<Option<String>>,
}

#[derive(Clone, Default)]
pub(super) struct Wanted {
    pub pods: LocalPods,
    /// Grows with each change, and with each Pod that waits.
    pub version: u64,
}

/// The result of the last attempt to bring the table up to date.
#[derive(Default)]
pub(super) struct Outcome {
    /// The [`Wanted::version`] that it was for.
    pub version: u64,
    pub error: Option<Error>,
    /// After an error: the addresses of the Pods for which an older table was made, if that is still in place.
    pub older_table: Option<BTreeSet<Ipv4Addr>>,
}

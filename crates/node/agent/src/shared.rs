//! The node's services that workers, probes and the resource monitor all use.

use std::sync::{Arc, OnceLock};

use chrono::{DateTime, Utc};
use client::Client;
use proto::core_v1::Pod;
use tokio::sync::watch;

use crate::containers::Containers;
use crate::events::Teller;
use crate::log_spool::Uploader;
use crate::metrics::Metrics;
use crate::node::allocation::Allocation;
use crate::node::fitness::Fitness;
use crate::node::residents::{Residents, Seat};
use crate::node::state::State;
use crate::report::Reporter;
use crate::silence::Renewals;
use crate::types::is_terminal;

/// What all workers of a process share.
pub struct Shared {
    pub client: Client,
    pub allocation: Allocation,
    pub fitness: Arc<Fitness>,
    pub containers: Containers,
    pub reporter: Arc<Reporter>,
    pub logs: Arc<Uploader>,
    pub teller: Teller,
    pub metrics: Arc<Metrics>,
    pub renewals: Arc<Renewals>,
    pub residents: Arc<Residents>,
    pub node: watch::Receiver<State>,
    /// When this data directory took the node over from another agent, if it ever did.
    pub took_over_at: OnceLock<DateTime<Utc>>,
}

impl Shared {
    /// `None`: nobody turns out a simulated Pod, or one that has ended.
    pub fn seat(&self, uid: &str, pod: &Pod) -> Option<Seat> {
        let has_ended = pod.status.as_ref().is_some_and(|status| is_terminal(&status.phase));
        (!self.containers.runtime.is_simulated() && !has_ended).then(|| self.residents.take_in(uid, pod))
    }
}

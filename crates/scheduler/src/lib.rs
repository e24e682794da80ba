//! The scheduler: gives each waiting Pod a node.
//!
//! ```text
//!  Pods, Nodes --watch--> cluster (nodes and what is placed on them)   \
//!                         pending (who waits, in lines of equal Pods)  /--> decide::pass --> act: one Commit of many
//!                             ^                                                                  binds, then events
//!                             +---------------- binds that failed --------------------------------------+
//! ```
//!
//! `cluster` and `pending` follow every change of Pods and Nodes. A placement counts as soon as it is decided, so a pass
//! needn't wait until the one before is committed. Of several schedulers only the one that has the claim `scheduler` decides;
//! its writes carry that claim, and the store refuses them once another scheduler has it. `filter` says which nodes take a Pod,
//! `score` which of them takes it best. What Pods ask about each other is a `rule`. The `census` counts whom each rule is about, and
//! `surroundings` is what comes of it for one Pod. `storage` follows claims and volumes, and `volume_needs` restricts the
//! nodes of a Pod that has claims.

pub mod act;
pub mod census;
pub mod class;
pub mod cluster;
pub mod decide;
pub mod diagnosis;
pub mod domains;
pub mod filter;
pub mod marks;
mod metrics;
pub mod node;
pub mod pending;
pub mod pod;
pub mod pool;
pub mod resources;
pub mod rule;
pub mod score;
mod service;
pub mod spread;
pub mod storage;
pub mod surroundings;
pub mod volume_needs;

use client::{Client, SharedRegistry};
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;

/// The claim that the active scheduler holds.
pub const CLAIM: &str = "scheduler";

/// What a scheduler needs.
pub struct Config {
    pub client: Client,
    /// Who we are, for people: `hostname` or a member's name.
    pub holder: String,
    /// While true, the claim is taken from whoever has it.
    pub prefer: watch::Receiver<bool>,
    /// Where metrics are kept.
    pub metrics: SharedRegistry,
    /// Told when this scheduler knows all Pods and Nodes, whether it leads or not.
    pub ready: Option<oneshot::Sender<()>>,
}

/// Schedules until `shutdown`, then gives the claim up.
pub async fn run(config: Config, shutdown: impl Future<Output = ()> + Send + 'static) {
    let stop = CancellationToken::new();
    let service = service::Service::start(config, stop.clone());
    tokio::spawn(async move {
        shutdown.await;
        stop.cancel();
    });
    service.run().await;
}

#[cfg(test)]
mod pass_tests;
#[cfg(test)]
mod rules_tests;
#[cfg(test)]
mod volume_tests;

//! The scheduler: assigns pending Pods to nodes. See docs/internals/scheduler.md.
//!
//! ```text
//!  informers --> Scheduler: cluster (nodes, Pods, holds) --> pass: reservations, decide, report --> act: Commits, events
//!                           pending (queues)                       (all on one `trial`)              |
//!                              ^                                                                     |
//!                              +---------------------------- failed writes --------------------------+
//! ```
//!
//! [`scheduler::Scheduler`] is a pure state machine, and `service` runs it. Only the holder of the leader lock decides. Its
//! writes carry a fencing token, so the store rejects them once another scheduler leads.

pub mod act;
pub mod backfill;
pub mod census;
pub mod class;
pub mod cluster;
pub mod decide;
pub mod diagnosis;
pub mod domains;
pub mod filter;
pub mod fit_index;
pub mod gang;
pub mod gang_marks;
pub mod gang_state;
pub mod gang_writes;
pub mod holds;
pub mod marks;
mod metrics;
pub mod node;
pub mod pace;
pub mod pass;
pub mod pending;
pub mod pod;
pub mod pool;
pub mod preempt;
pub mod preempt_plan;
pub mod ranking;
pub mod report;
pub mod reservations;
pub mod reserve;
pub mod resources;
pub mod round;
pub mod rule;
pub mod scheduler;
pub mod score;
mod service;
pub mod settings;
pub mod spread;
pub mod stalls;
mod steps;
pub mod storage;
pub mod surroundings;
pub mod trial;
pub mod volume_needs;

use client::{Client, SharedRegistry};
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;

pub use crate::score::Strategy;
pub use crate::settings::Settings;

/// The name of the leader lock.
pub const CLAIM: &str = "scheduler";

/// What a scheduler needs.
pub struct Config {
    pub client: Client,
    /// Who we are, for people: `hostname` or a member's name.
    pub holder: String,
    /// While true, the claim is taken from whoever has it.
    pub prefer: watch::Receiver<bool>,
    pub settings: Settings,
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
mod property_tests;
#[cfg(test)]
mod reservation_tests;
#[cfg(test)]
mod rules_tests;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod volume_tests;

//! The scheduler: assigns pending Pods to nodes. See docs/internals/scheduler.md.
//!
//! ```text
//!  informers --> Scheduler: cluster (nodes, Pods, holds) --> pass: reservations, decide, report --> act: Commits, events
//!                           pending (queues)                       (all on one `trial`)              |
//!                              ^                                                                     |
//!                              +---------------------------- failed writes --------------------------+
//! ```
//!
//! `Scheduler` is a pure state machine, and `service` runs it. Only the holder of the leader lock decides. Its
//! writes carry a fencing token, so the store rejects them once another scheduler leads.

mod decide;
mod gang;
mod metrics;
mod model;
mod pace;
mod pass;
mod placement;
mod preempt;
mod report;
mod reservations;
mod scheduler;
mod service;
mod settings;
mod state;
mod steps;
mod writes;

use tokio_util::sync::CancellationToken;

pub use crate::service::Config;
pub use crate::settings::{Settings, Strategy};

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
mod testing;
#[cfg(test)]
mod tests;

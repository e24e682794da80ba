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
mod link;
mod metrics;
mod model;
mod pace;
mod pass;
mod placement;
mod preempt;
mod published;
mod queued;
mod report;
mod reservations;
mod scheduler;
mod service;
mod settings;
mod state;
mod steps;
mod writes;

use tokio_util::sync::CancellationToken;

pub use crate::link::Link;
pub use crate::queued::{Admission, describe};
use crate::service::Service;
pub use crate::service::{Config, Mode};
pub use crate::settings::{Settings, Strategy};

/// Schedules until `shutdown`, then releases the leader lock.
pub async fn run(mut config: Config, shutdown: impl Future<Output = ()> + Send + 'static) {
    let (stop, metrics, ready) =
        (CancellationToken::new(), metrics::Metrics::register(&config.metrics), config.ready.take());
    cancel_at(&stop, shutdown);
    if let Mode::Alone(settings) = config.mode {
        tokio::spawn(stop.clone().run_until_cancelled_owned(published::publish(config.client.clone(), settings)));
    }
    if let Mode::Member(settings) | Mode::Alone(settings) = config.mode {
        return Service::start(&config, tokio::sync::watch::channel(settings).1, metrics, stop).run(ready).await;
    }
    // Nobody may be waiting for it any more.
    ready.map(|ready| ready.send(()));
    while stop.run_until_cancelled(config.link.until(true)).await.is_some()
        && let Some(settings) = stop.run_until_cancelled(published::follow(config.client.clone())).await
    {
        let (term, link) = (stop.child_token(), config.link.clone());
        cancel_at(&term, async move { link.until(false).await });
        Service::start(&config, settings, metrics.clone(), term).run(None).await;
    }
}

fn cancel_at(token: &CancellationToken, moment: impl Future<Output = ()> + Send + 'static) {
    let token = token.clone();
    tokio::spawn(async move {
        moment.await;
        token.cancel();
    });
}

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

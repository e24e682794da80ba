//! Decides which queued workloads get quota and which must return it, with Kueue's semantics.
//!
//! ```text
//!  queues, flavors, cohorts --set_*--> +--------+
//!  Jobs and bare Pods ---------set---> | Engine | --decide(now)--> Grant, Evict, Wait
//!                                      +--------+
//! ```
//!
//! The engine does no I/O and reads no clock. It is incremental: a change marks its queue, and `decide` looks only at the
//! cohorts of marked queues. docs/internals/queues.md describes the algorithms.

mod admit;
mod amount;
mod charge;
mod configure;
mod fit;
mod layout;
mod minima;
mod notice;
mod preempt;
mod rank;
mod report;
mod reservation;
mod room;
mod search;
mod spec;
mod state;
mod track;
mod trial;
mod workload;

pub use amount::{Amounts, Name, capacity_of, quantity};
pub use charge::{ANNOTATION as CHARGE_ANNOTATION, Charge};
pub use notice::{Notice, reason};
pub use report::{Explanation, QueueReport, Shortage, Usage};
pub use state::{Changed, Decision, Engine};
pub use workload::{Admitted, Id, Order, REQUEUED, Shape, Waiting, Workload};

#[cfg(test)]
mod tests;

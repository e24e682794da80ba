//! Webhooks: their management, and the delivery of their events.
//!
//! ```text
//!  Commit that ends a Job, or gives up a scheduled time --(webhook_event)--+
//!                                                                          v
//!  CronJobs and Jobs in the watch cache --(late, stuck)----------------> outbox in the store
//!                                                                          | (causes: one alert for each)
//!  the server that holds the leader lock (dispatch):  one queue per receiver --(format, send)--> HTTP POST
//! ```
//!
//! An event leaves the outbox only after its receivers have accepted it, it is counted as dropped, or a later failure has made it
//! obsolete (order). So a new leader may send an event again, with the same id, but loses none.

mod causes;
mod credentials;
mod dispatch;
mod format;
mod headers;
mod late;
mod leader;
pub mod manage;
mod metrics;
mod order;
mod outbox;
mod queue;
mod send;
mod settings;
mod stall;
mod stuck;
pub mod webhook_event;

pub use credentials::resealed;
pub use leader::run;
pub use metrics::Metrics;

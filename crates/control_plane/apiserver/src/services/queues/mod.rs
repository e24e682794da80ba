//! What is computed about queues when somebody asks: usage, positions, causes and expected starts.
//!
//! ```text
//!  watch cache --> snapshot ---------------------> report  QueueService, the console's Queues view
//!                     |  \--> visibility API         ^
//!                     v                              |
//!  history -> run_times --> outlook <-> forecast ----+---> place   `job why`, a Job in the console
//! ```
//!
//! Nothing is stored or kept between requests. A request scans the cache's pointers to all Jobs and Pods, and decodes only
//! the admitted ones and the head of one cohort. Decisions are those of [`queueing::Engine`], as in the queue controller.

mod forecast;
mod outlook;
mod place;
mod policies;
mod reader;
mod report;
mod run_times;
mod snapshot;
mod tasks;

use api::status::{self, StatusError};

pub(crate) use place::Places;
pub(crate) use report::{details, list};
pub(crate) use snapshot::{Member, Snapshot};

/// Runs `work` outside the runtime's worker threads, where a deep backlog would delay Raft.
pub(crate) async fn compute<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StatusError> + Send + 'static,
) -> Result<T, StatusError> {
    let span = tracing::debug_span!("queues");
    threads::blocking(move || span.in_scope(work)).await.map_err(status::internal_error)?
}

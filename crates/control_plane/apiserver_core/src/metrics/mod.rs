//! What the API server counts and measures, under Kubernetes' names where it has them.
//!
//! Handlers and services record into [`Metrics`]; `services::gauges` reads the caches at each scrape. Both use the
//! registry that the API server's caller passes in, which the controllers of the same process may share.

mod requests;
mod store;
pub mod watches;

use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::encoding::prometheus_text;
use prometheus_client::registry::Registry;

pub use requests::{Call, Requests};
pub use store::Store;
pub use transport::rpc::{Rpcs, count as count_rpc};
pub use watches::{Watch, Watches};

/// Where a process keeps its metrics; what is registered stays until the process ends.
pub type SharedRegistry = Arc<Mutex<Registry>>;

/// The media type of [`text`].
pub const CONTENT_TYPE: &str = prometheus_text::CONTENT_TYPE;

/// Handles of everything that is counted while it happens; clones write to the same.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    pub requests: Requests,
    pub rpcs: Rpcs,
    pub watches: Watches,
    pub store: Store,
}

impl Metrics {
    /// Handles that `registry` knows.
    pub fn register(registry: &mut Registry) -> Self {
        let rpcs = Rpcs::of(&[proto::FILE_DESCRIPTOR_SET, tonic_health::pb::FILE_DESCRIPTOR_SET]);
        let metrics = Metrics { rpcs, ..Metrics::default() };
        metrics.requests.register(registry);
        metrics.rpcs.register(registry);
        metrics.watches.register(registry);
        metrics.store.register(registry);
        metrics
    }
}

/// Everything of `registry` in Prometheus' text format; `None` if a family can't be written.
pub fn text(registry: &SharedRegistry) -> Option<String> {
    let mut text = String::new();
    prometheus_text::encode(&mut text, &registry.lock()).ok()?;
    Some(text)
}

//! The typed client of the API: what controllers, the scheduler, agents and the CLI see of the system.
//!
//! [`Client`] has one method a verb, generic over the kinds; [`informer`] keeps a local copy, [`queue`] the keys that wait for
//! reconcile, [`election`] wins and holds a claim, [`recorder`] writes events, [`commit`] is the one atomic write path.

mod certificate;
mod certificates;
pub mod client;
pub mod commit;
pub mod config;
mod create;
mod credentials;
mod discovery;
pub mod election;
mod encryption;
pub mod error;
mod explain;
mod failover;
mod file_peers;
pub mod files;
mod foreign;
mod handoff;
mod history;
pub mod in_cluster;
pub mod informer;
mod join;
mod keys;
pub mod kubeconfig;
mod list;
pub mod network_view;
mod object;
pub mod output;
pub mod peers;
pub mod pod_files;
pub mod queue;
mod queues;
pub mod recorder;
mod reload;
pub mod resource;
mod retry;
mod scan;
pub mod server_cache;
pub mod servers;
mod tasks;
mod token;
mod usage;
mod users;
pub mod version;
mod warnings;
pub mod watch;
mod webhooks;
mod wire;

pub use api;
pub use client::{Client, ListOptions, Page};
pub use commit::{Fence, Group, GroupResult, Precondition, Write};
pub use config::{Config, Identity};
pub use error::Error;
pub use handoff::Handoff;
pub use informer::Informer;
pub use object::Storable;
pub use queue::{QueueMetrics, WorkQueue};
pub use recorder::{EventDraft, Recorder};
pub use resource::Resource;

/// Where a process keeps its metrics; what is registered stays until the process ends.
pub type SharedRegistry = std::sync::Arc<parking_lot::Mutex<prometheus_client::registry::Registry>>;

//! What the suites under `tests/` share: real processes of ours, real clients, and patience.

pub mod bucket;
pub mod certificates;
pub mod cluster;
pub mod connection;
pub mod dice;
pub mod docker;
pub mod exposition;
pub mod fields;
pub mod generated;
pub mod hearing;
pub mod history;
pub mod image;
pub mod job_history;
pub mod jobs;
pub mod joining;
pub mod members;
pub mod netns;
pub mod node_faults;
pub mod objects;
pub mod patience;
pub mod peers;
pub mod placement;
pub mod pod_network;
pub mod prerequisites;
pub mod process;
pub mod queue_audit;
pub mod queue_fixture;
pub mod queues;
pub mod quotas;
pub mod registry;
pub mod runs;
pub mod sim;
pub mod simulated;
pub mod small_disk;
pub mod snapshots;
pub mod store_client;
pub mod team;
pub mod tokens;
pub mod traffic;
pub mod turn;
pub mod uv;
mod waiting;
pub mod watching;
pub mod webhooks;

// Only their features are needed; see Cargo.toml.
use {either as _, fail as _, hyper_rustls as _, strum as _};

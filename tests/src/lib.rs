//! What the suites under `tests/` share: real processes of ours, real clients, and patience.

pub mod cluster;
pub mod connection;
pub mod dice;
pub mod docker;
pub mod exposition;
pub mod generated;
pub mod history;
pub mod image;
pub mod members;
pub mod netns;
pub mod objects;
pub mod patience;
pub mod peers;
pub mod pod_network;
pub mod process;
pub mod registry;
pub mod runs;
pub mod sim;
pub mod simulated;
pub mod small_disk;
pub mod store_client;
pub mod team;
pub mod tokens;
pub mod traffic;
pub mod turn;
mod waiting;
pub mod watching;

// Only their features are needed; see Cargo.toml.
use {either as _, fail as _, hyper_rustls as _, strum as _};

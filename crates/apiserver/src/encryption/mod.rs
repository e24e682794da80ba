//! Encryption of Secrets at rest.
// SKELETON
#![allow(dead_code)]

mod record;
mod value;

use std::sync::Arc;

pub use record::{DATA_KEYS, DataKeys, PREFIX};
pub use value::is_encrypted;

use crate::registry::Registry;

/// The store key that records who has confirmed a copy of the cluster key.
pub const RECOVERY_KEY: &str = "/registry/raftsman.io/recovery-key";

/// This server cannot read the cluster's Secrets.
#[derive(Clone, Debug, thiserror::Error)]
#[error("wrong cluster key")]
pub struct KeyError;

pub(crate) async fn initialize(_registry: &Registry, _encrypt_new_cluster: bool) {}

pub(crate) async fn run(_registry: Arc<Registry>) -> KeyError {
    std::future::pending().await
}

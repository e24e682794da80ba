//! Certificates of a cluster.

pub mod records;
mod state;

use std::sync::Arc;

pub use state::{Adopted, Certificates, Directory, Local};

use crate::registry::Registry;

/// Bytes of a request to `CertificateService`.
pub const REQUEST_MAX: usize = 16 << 10;

pub(crate) async fn run(_registry: Arc<Registry>) {} // SKELETON

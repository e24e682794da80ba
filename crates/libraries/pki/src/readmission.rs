//! What `certificate readmit` and the API server share.

use serde::{Deserialize, Serialize};

/// The format of [`READMISSION_FILE`].
pub const FORMAT: u32 = 1;
/// A [`Readmission`] in a server's PKI directory, which waits there until the cluster has a quorum.
pub const READMISSION_FILE: &str = "readmit.json";
/// The longest readmission, in seconds.
pub const READMISSION_MAX: i64 = 30 * 86_400;

/// Permission for nodes to exchange an expired certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Readmission {
    pub format: u32,
    pub until: i64,
    /// Empty means all.
    pub nodes: Vec<String>,
}

//! The versions that this release reports.

/// The Kubernetes minor version that the API follows.
pub const KUBERNETES_VERSION: &str = "v1.36.0";

/// `v1.36.0+raftsman.0.1.0`: what `/version` answers as gitVersion.
pub fn git_version() -> String {
    format!("{KUBERNETES_VERSION}+raftsman.{}", env!("CARGO_PKG_VERSION"))
}

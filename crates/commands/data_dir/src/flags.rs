//! Flags about certificates, which both the daemons and the commands have.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

/// Which etcd cluster, and how to reach it. Flags of `apiserver` and `server`.
#[derive(Clone, Debug, Args)]
pub struct StoreFlags {
    /// Comma-separated client URLs of an external store: an etcd cluster, or `raftsman store` members
    #[arg(long, value_name = "URL", value_delimiter = ',', env = "RAFTSMAN_STORE_ENDPOINTS")]
    pub store_endpoints: Vec<String>,
    /// CA certificate for verifying the external store [default: from --pki-dir]
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_STORE_CA")]
    pub store_ca: Option<PathBuf>,
    /// Client certificate for the external store
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_STORE_CERT", requires = "store_key")]
    pub store_cert: Option<PathBuf>,
    /// Private key of --store-cert
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_STORE_KEY", requires = "store_cert")]
    pub store_key: Option<PathBuf>,
}

/// Parses a certificate lifetime.
pub fn lifetime(text: &str) -> Result<Duration, Box<dyn std::error::Error + Send + Sync>> {
    Ok(pki::check_lifetime(pacing::duration::parse(text)?)?)
}

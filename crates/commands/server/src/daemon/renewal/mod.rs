//! Keeps a daemon's certificates valid. It only rewrites files: listeners and clients reload them by themselves.

mod monitor;
pub mod node;
pub mod server;

use std::time::Duration;

use data_dir::flags::lifetime;
use pki::Settings;

/// Flags of `server` and `dev`.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct CertificateFlags {
    /// Lifetime of new certificates in the whole cluster, from 20s to 1825d [default: unchanged; 90d in a new cluster, 365d for dev]
    #[arg(long, value_name = "DURATION", env = "RAFTSMAN_CERTIFICATE_LIFETIME", value_parser = lifetime)]
    pub certificate_lifetime: Option<Duration>,
    /// Extra DNS name or IP address for the API certificates, such as that of a load balancer; it applies to every server
    /// (repeatable)
    #[arg(long, value_name = "NAME", env = "RAFTSMAN_TLS_SAN", value_delimiter = ',', value_parser = pki::check_name)]
    pub tls_san: Vec<String>,
}

impl CertificateFlags {
    /// The settings of a new cluster.
    pub fn settings(&self) -> Settings {
        let lifetime = self.certificate_lifetime.unwrap_or(Settings::default().lifetime);
        Settings { lifetime, names: self.tls_san.clone() }
    }
}

//! The flag that holds the cluster version back.

use clap::Args;

/// Shared by `server`, `store` and `apiserver`.
#[derive(Clone, Copy, Debug, Args)]
pub struct VersionFlags {
    /// Upper limit for the cluster version, so that an upgrade can be rolled back [default: the highest supported]
    #[arg(long, value_name = "VERSION", env = "RAFTSMAN_MAX_CLUSTER_VERSION")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(proto::CLUSTER_VERSION)))]
    pub max_cluster_version: Option<u32>,
}

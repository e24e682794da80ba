//! The flag that holds the cluster version back.

use clap::Args;
use proto::{BASELINE_CLUSTER_VERSION, BASELINE_RELEASE, CLUSTER_VERSION};

/// Shared by `server`, `store` and `apiserver`.
#[derive(Clone, Copy, Debug, Args)]
pub struct VersionFlags {
    /// Upper limit for the cluster version, so that an upgrade can be rolled back [default: the highest supported]
    #[arg(long, value_name = "VERSION", env = "RAFTSMAN_MAX_CLUSTER_VERSION")]
    #[arg(value_parser = parse)]
    pub max_cluster_version: Option<u32>,
}

#[derive(Debug, PartialEq, thiserror::Error)]
enum Invalid {
    #[error("expected a number from {BASELINE_CLUSTER_VERSION} to {CLUSTER_VERSION}")]
    Unknown,
    #[error(
        "this release needs cluster version {BASELINE_CLUSTER_VERSION} or higher. Remove the flag, and either upgrade every \
         server to {BASELINE_RELEASE} first, or stop all servers before you start this release; no data was changed"
    )]
    BelowBaseline,
}

fn parse(text: &str) -> Result<u32, Invalid> {
    match text.parse() {
        Ok(version @ BASELINE_CLUSTER_VERSION..=CLUSTER_VERSION) => Ok(version),
        Ok(1..BASELINE_CLUSTER_VERSION) => Err(Invalid::BelowBaseline),
        _ => Err(Invalid::Unknown),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_versions_of_this_release_and_the_previous_one_are_accepted() {
        assert_eq!(["5", "6"].map(parse), [Ok(5), Ok(6)]);
        assert_eq!(["1", "4"].map(parse), [Err(Invalid::BelowBaseline), Err(Invalid::BelowBaseline)]);
        assert!(["0", "7", "0.5.0", ""].iter().all(|text| parse(text) == Err(Invalid::Unknown)));
    }
}

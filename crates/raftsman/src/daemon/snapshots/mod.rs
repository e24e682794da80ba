//! Scheduled snapshots.

use std::path::Path;

use transport::Line;

use super::components::Components;
use crate::failure::Failure;
use crate::pki::member::MemberFiles;

/// The flags of `raftsman server` for scheduled snapshots.
#[derive(Clone, Debug, clap::Args)]
pub struct SnapshotFlags {} // SKELETON

/// The checked flags.
pub struct Settings {} // SKELETON

impl SnapshotFlags {
    /// `None` if this server takes no snapshots. `has_store` is false with `--store-endpoints`.
    pub fn settings(
        &self,
        _data_dir: &Path,
        _files: Option<&MemberFiles>,
        _has_store: bool,
    ) -> Result<Option<Settings>, Failure> {
        Ok(None) // SKELETON
    }
}

/// Starts the schedule on the server `name`, whose own store is behind `store`.
pub async fn start(
    _components: &mut Components,
    _settings: Settings,
    _name: &str,
    _store: Line,
    _metrics: &apiserver::SharedRegistry,
) -> Result<(), Failure> {
    Ok(()) // SKELETON
}

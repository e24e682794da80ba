//! The container runtime, which only the executable embeds.

use std::path::PathBuf;

use exit_code::Failure;

/// Returns the path of `raftsman-runtime`.
pub type RuntimeBinary = fn() -> Result<PathBuf, Failure>;

//! How `raftsman-runtime extract` and `pack` fail. With 1, another attempt may succeed.

/// Another attempt would fail in the same way.
pub const REJECTED: u8 = 2;
/// Likewise, because a collected path is missing or leaves the volume.
pub const BAD_PATH: u8 = 3;
/// Another attempt needs more disk space.
pub const DISK_FULL: u8 = 4;
/// A partial archive is valid, but lacks entries that exceed the limits.
pub const OMITTED: u8 = 5;
/// Results are valid, but a collected path has no files, or a symlink leads to a directory that is not collected.
pub const HAS_GAPS: u8 = 6;

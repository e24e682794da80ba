//! How much an archive may hold, and how much it held.

use std::path::PathBuf;

use crate::error::Error;

/// The files, directories and symlinks of one bundle.
pub const ENTRIES_MAX: u64 = 200_000;

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub entries: u64,
    /// When writing, the size of the archive. When extracting, that of the files, including holes.
    pub bytes: u64,
}

impl Limits {
    pub const BUNDLE: Limits = Limits { entries: ENTRIES_MAX, bytes: 5 << 30 };
    pub const CHECKPOINT: Limits = Limits { entries: ENTRIES_MAX, bytes: 30 << 30 };
    pub const NONE: Limits = Limits { entries: u64::MAX, bytes: u64::MAX };

    pub fn check(self, entries: u64, bytes: u64) -> Result<(), Error> {
        if entries > self.entries {
            return Err(Error::TooManyEntries(self.entries));
        }
        if bytes > self.bytes { Err(Error::TooLarge(self.bytes)) } else { Ok(()) }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub entries: u64,
    /// The entries that are not directories.
    pub files: u64,
    /// The size of their content.
    pub bytes: u64,
    /// The first 100 FIFOs, sockets and devices that the writer left out.
    pub skipped: Vec<PathBuf>,
}

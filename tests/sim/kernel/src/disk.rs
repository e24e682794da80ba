//! Remembers what each file held at its last fsync, so that a power loss can drop the rest.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use walkdir::WalkDir;

use crate::protocol::Rng;
use crate::sandbox::TEMP_DIR;

/// Larger files are assumed to change only by appending.
const MAX_OVERWRITTEN_BYTES: u64 = 16 << 10;

/// A file at one moment.
pub struct Version {
    /// Device and inode. tmpfs does not reuse inode numbers.
    file: (u64, u64),
    number: u64,
    length: u64,
    modified: SystemTime,
    /// Empty for a large file.
    content: Vec<u8>,
}

#[derive(Default)]
pub struct Disks {
    durable: BTreeMap<(u64, u64), Version>,
    last_number: u64,
}

impl Disks {
    pub fn version(&mut self, path: &Path) -> io::Result<Version> {
        let metadata = fs::metadata(path)?;
        let (file, length, modified) = ((metadata.dev(), metadata.ino()), metadata.len(), metadata.modified()?);
        let content = if metadata.is_file() && length <= MAX_OVERWRITTEN_BYTES { fs::read(path)? } else { Vec::new() };
        self.last_number += 1;
        Ok(Version { file, number: self.last_number, length, modified, content })
    }

    /// Overlapping fsyncs may end in any order.
    pub fn synced(&mut self, version: Version) {
        if self.durable.get(&version.file).is_none_or(|known| known.number < version.number) {
            self.durable.insert(version.file, version);
        }
    }

    pub fn sync_all(&mut self, directory: &Path) -> io::Result<()> {
        files(directory)?.iter().try_for_each(|path| self.version(path).map(|version| self.synced(version)))
    }

    /// Each file loses all of its unsynced writes (in half of all cases), some, or none.
    pub fn lose_power(&mut self, directory: &Path, rng: &mut Rng) -> io::Result<()> {
        for path in files(directory)? {
            let (current, outcome, cut) = (self.version(&path)?, rng.below(4), rng.next());
            let (length, content) =
                self.durable.get(&current.file).map_or((0, &[][..]), |old| (old.length, &old.content));
            let is_overwritten = current.length <= MAX_OVERWRITTEN_BYTES && !current.content.starts_with(content);
            if outcome == 1 && is_overwritten && current.length != length {
                // It was truncated and written again, and only the truncation has reached the disk.
                fs::write(&path, [])?;
            } else if outcome != 0 && is_overwritten {
                fs::write(&path, content)?;
            } else if outcome != 0 && current.length > length {
                let kept = if outcome == 1 { cut % (current.length - length) } else { 0 };
                File::options().write(true).open(&path)?.set_len(length + kept)?;
            }
            // A write here has set the mtime from the real clock.
            File::open(&path)?.set_modified(current.modified)?;
        }
        self.sync_all(directory)
    }
}

/// Whether the script has mounted a disk at `directory`.
pub fn is_mounted(directory: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).ok().map(|metadata| metadata.dev());
    directory
        .parent()
        .is_some_and(|parent| parent.starts_with(TEMP_DIR) && directory.is_dir() && device(directory) != device(parent))
}

fn files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let directory = match directory.canonicalize() {
        Ok(directory) if directory.starts_with(TEMP_DIR) => directory,
        Ok(_) => return Err(io::Error::other(format!("{} is not a temporary directory", directory.display()))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let entries: Vec<_> = WalkDir::new(directory).sort_by_file_name().into_iter().collect::<Result<_, _>>()?;
    Ok(entries.into_iter().filter(|entry| entry.file_type().is_file()).map(walkdir::DirEntry::into_path).collect())
}

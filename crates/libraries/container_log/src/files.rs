//! The log files of one run, in its directory or packed.

use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};

use shim::output::{Extent, Stored};

use super::archived::Archived;
use super::packed::Ending;

#[derive(Clone)]
pub enum Files {
    Directory(PathBuf),
    Packed(Arc<Archived>),
}

/// Only the shim writes the log. On a broken disk, no exit record follows its end.
fn has_lost_shim(dir: &std::path::Path) -> bool {
    let start = shim::record::Start::read(dir).ok().flatten();
    start.is_some_and(|start| matches!(fs::exists(format!("/proc/{}", start.shim_pid)), Ok(false)))
}

impl Files {
    /// Ascending.
    pub fn numbers(&self) -> io::Result<Vec<u64>> {
        match self {
            Files::Directory(dir) => shim::output::numbers(dir),
            Files::Packed(packed) => Ok(packed.numbers()),
        }
    }

    /// `None`: the file does not exist.
    pub fn open(&self, number: u64) -> io::Result<Option<File>> {
        match self {
            Files::Directory(dir) => Ok(Stored::open(dir, number)?.map(File::Disk)),
            Files::Packed(packed) => {
                let file = |range| File::Packed { log: packed.clone(), number, range };
                Ok(packed.range(number).map(file))
            }
        }
    }

    pub fn has_ended(&self) -> bool {
        match self {
            Files::Directory(dir) => dir.join("exit").exists() || !dir.exists() || has_lost_shim(dir),
            Files::Packed(_) => true,
        }
    }

    /// Whether the archive's size limit has removed a part.
    pub fn is_cut(&self) -> bool {
        matches!(self, Files::Packed(packed) if packed.is_cut())
    }

    pub fn ending(&self) -> Ending {
        match self {
            Files::Directory(dir) => Ending::read(dir),
            Files::Packed(packed) => packed.ending(),
        }
    }
}

/// An open log file.
pub enum File {
    Disk(Stored),
    Packed { log: Arc<Archived>, number: u64, range: std::ops::Range<u64> },
}

impl File {
    /// The first offset that can be read.
    pub fn start(&self) -> u64 {
        match self {
            File::Disk(_) => 0,
            File::Packed { range, .. } => range.start,
        }
    }

    pub fn end(&self) -> io::Result<u64> {
        match self {
            File::Disk(file) => file.end(),
            File::Packed { range, .. } => Ok(range.end),
        }
    }

    /// Its extent, if it is full, and the length of the line with it.
    pub fn extent(&self) -> io::Result<Option<(Extent, usize)>> {
        let mut last = [0; Extent::BYTES_MAX];
        let from = self.end()?.saturating_sub(last.len() as u64).max(self.start());
        let length = self.read_at(&mut last, from)?;
        Ok(Extent::at_end(&last[..length]))
    }

    pub fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        match self {
            File::Disk(file) => file.read_at(buffer, offset),
            File::Packed { log, number, .. } => log.read_at(*number, buffer, offset),
        }
    }
}

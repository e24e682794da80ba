//! The log files of one run, in its directory or packed.

use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};

use super::packed::{Ending, Packed};

#[derive(Clone)]
pub enum Files {
    Directory(PathBuf),
    Packed(Arc<Packed>),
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
            Files::Directory(dir) => match fs::File::open(shim::output::path(dir, number)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                opened => opened.map(|file| Some(File::Disk(file))),
            },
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

    /// Whether the archive's size limit has removed the beginning.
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
    Disk(fs::File),
    Packed { log: Arc<Packed>, number: u64, range: std::ops::Range<u64> },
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
            File::Disk(file) => Ok(file.metadata()?.len()),
            File::Packed { range, .. } => Ok(range.end),
        }
    }

    pub fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        match self {
            File::Disk(file) => file.read_at(buffer, offset),
            File::Packed { log, number, .. } => log.read_at(*number, buffer, offset),
        }
    }
}

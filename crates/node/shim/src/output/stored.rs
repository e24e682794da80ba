//! Finds and opens the output files of a container start, compressed or not.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::compressed::Compressed;

const PREFIX: &str = "output.";
const COMPRESSED: &str = ".zst";

/// The output file of this number, while it is not compressed.
pub fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{PREFIX}{number}"))
}

/// The same once it is compressed.
pub fn compressed_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{PREFIX}{number}{COMPRESSED}"))
}

/// The numbers of the output files that are there, ascending.
pub fn numbers(dir: &Path) -> io::Result<Vec<u64>> {
    let mut numbers: Vec<u64> = list(dir)?.into_iter().map(|(number, _)| number).collect();
    numbers.dedup();
    Ok(numbers)
}

/// Their paths. A shim that was killed may have left one file in both forms.
pub fn paths(dir: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(list(dir)?.into_iter().map(|(_, path)| path).collect())
}

fn list(dir: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let numbered = |entry: fs::DirEntry| {
        let name = entry.file_name();
        let rest = name.to_str()?.strip_prefix(PREFIX)?;
        Some((rest.strip_suffix(COMPRESSED).unwrap_or(rest).parse().ok()?, entry.path()))
    };
    let mut files: Vec<(u64, PathBuf)> = entries.flatten().filter_map(numbered).collect();
    files.sort_unstable();
    Ok(files)
}

/// An open output file. Offsets are those of its records, so they stay valid when it is compressed.
pub enum Stored {
    Plain(File),
    Compressed(Compressed),
}

impl Stored {
    /// `None`: the file does not exist.
    pub fn open(dir: &Path, number: u64) -> io::Result<Option<Stored>> {
        let open = |path: PathBuf| match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => opened.map(Some),
        };
        // In this order, because the compressed file exists before the other one is removed.
        if let Some(file) = open(path(dir, number))? {
            return Ok(Some(Stored::Plain(file)));
        }
        Ok(open(compressed_path(dir, number))?.map(|file| Stored::Compressed(Compressed::new(file))))
    }

    pub fn end(&self) -> io::Result<u64> {
        match self {
            Stored::Plain(file) => Ok(file.metadata()?.len()),
            Stored::Compressed(file) => file.end(),
        }
    }

    pub fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        match self {
            Stored::Plain(file) => file.read_at(buffer, offset),
            Stored::Compressed(file) => file.read_at(buffer, offset),
        }
    }
}

//! A log file with rotation by size: `audit.log` becomes `audit.log.1`, which becomes `audit.log.2`.

use std::fs::{self, DirBuilder, File, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::PathBuf;

use super::writer::Sink;

/// A log file and its limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rotation {
    /// The current file. Older ones have the suffixes `.1`, `.2` and so on.
    pub path: PathBuf,
    /// Bytes of one file.
    pub max_size: u64,
    /// Files to keep, including the current one.
    pub max_files: u32,
}

pub(super) struct RotatingFile {
    rotation: Rotation,
    file: Option<File>,
}

impl Sink for RotatingFile {
    fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        self.try_append(lines).map_err(|error| {
            self.file = None;
            io::Error::new(error.kind(), format!("{}: {error}", self.rotation.path.display()))
        })
    }
}

impl RotatingFile {
    pub fn new(rotation: Rotation) -> RotatingFile {
        RotatingFile { rotation, file: None }
    }

    fn try_append(&mut self, lines: &[u8]) -> io::Result<()> {
        let (mut file, mut size) = self.current()?;
        // A pipe, a device or a link such as /dev/stdout is not ours to rename.
        let is_full = size > 0 && size + lines.len() as u64 > self.rotation.max_size;
        if is_full && fs::symlink_metadata(&self.rotation.path)?.is_file() {
            self.rotate()?;
            (file, size) = self.current()?;
        }
        if let Err(error) = file.write_all(lines) {
            // A full disk may have taken half a line.
            file.set_len(size).ok();
            return Err(error);
        }
        self.file = Some(file);
        Ok(())
    }

    /// The file that the path names now, and its size. Another program may have moved or deleted the previous one.
    fn current(&mut self) -> io::Result<(File, u64)> {
        let inode = |metadata: &Metadata| (metadata.dev(), metadata.ino());
        if let (Some(file), Ok(named)) = (self.file.take(), fs::metadata(&self.rotation.path))
            && inode(&file.metadata()?) == inode(&named)
        {
            return Ok((file, named.len()));
        }
        let path = &self.rotation.path;
        if let Some(directory) = path.parent() {
            DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        }
        let mut file = File::options().append(true).create(true).mode(0o600).open(path)?;
        let (size, mut last) = (file.metadata()?.len(), [b'\n']);
        if size > 0 {
            File::open(path).and_then(|file| file.read_exact_at(&mut last, size - 1)).ok();
        }
        if last == [b'\n'] {
            return Ok((file, size));
        }
        // A power failure cut the last line short. It must not spoil the next one.
        file.write_all(b"\n")?;
        Ok((file, size + 1))
    }

    fn rotate(&self) -> io::Result<()> {
        let kept = self.rotation.max_files.max(2) - 1;
        // More than the oldest are left over if the limit has been lowered.
        for surplus in (kept..).map(|age| self.older(age)).take_while(|path| path.exists()) {
            fs::remove_file(surplus)?;
        }
        for age in (1..kept).rev().filter(|age| self.older(*age).exists()) {
            fs::rename(self.older(age), self.older(age + 1))?;
        }
        fs::rename(&self.rotation.path, self.older(1))
    }

    fn older(&self, age: u32) -> PathBuf {
        let mut path = self.rotation.path.clone().into_os_string();
        path.push(format!(".{age}"));
        path.into()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn log(directory: &Path, max_files: u32) -> RotatingFile {
        RotatingFile::new(Rotation { path: directory.join("log"), max_size: 4, max_files })
    }

    fn contents(directory: &Path) -> Vec<String> {
        let mut paths: Vec<PathBuf> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
        paths.sort();
        paths.iter().map(|path| fs::read_to_string(path).unwrap()).collect()
    }

    #[test]
    fn the_newest_files_are_kept_also_after_the_limit_is_lowered() {
        let directory = tempfile::tempdir().unwrap();
        let mut file = log(directory.path(), 4);
        (1..=9).for_each(|number| file.append(format!("{number}\n").as_bytes()).unwrap());
        assert_eq!(contents(directory.path()), ["9\n", "7\n8\n", "5\n6\n", "3\n4\n"]);
        log(directory.path(), 2).append(b"larger than a file\n").unwrap();
        assert_eq!(contents(directory.path()), ["larger than a file\n", "9\n"]);
    }

    #[test]
    fn a_torn_line_is_ended_and_a_deleted_directory_is_made_again() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("audit");
        fs::create_dir(&directory).unwrap();
        fs::write(directory.join("log"), "{").unwrap();
        let mut file = log(&directory, 2);
        file.append(b"1\n").unwrap();
        assert_eq!(contents(&directory), ["{\n1\n"]);
        fs::remove_dir_all(&directory).unwrap();
        file.append(b"2\n").unwrap();
        assert_eq!(contents(&directory), ["2\n"]);
        assert_eq!(fs::metadata(directory.join("log")).unwrap().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_link_is_written_through_and_never_renamed() {
        let directory = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("target", directory.path().join("log")).unwrap();
        let mut file = log(directory.path(), 2);
        (0..3).for_each(|_| file.append(b"1\n").unwrap());
        assert_eq!(contents(directory.path()), ["1\n1\n1\n"; 2]);
    }
}

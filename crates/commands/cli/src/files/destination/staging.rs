//! The file operations that take a download from the staging area to its place.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use file_tree::Error as Io;

use crate::files::receipt::{self, stamp};

/// A new directory appears at once, with all its files. A symlink at the target is replaced, never followed.
pub fn move_into(path: &Path, target: &Path) -> Result<(), Io> {
    if is_directory(path) && is_directory(target) {
        let metadata = path.metadata().map_err(Io::reading(path))?;
        file_tree::children(path)?.iter().try_for_each(|child| move_into(&path.join(child), &target.join(child)))?;
        receipt::copy_mtime(&metadata, target);
        return Ok(());
    }
    if !stamp(target).is_empty() {
        if is_same(path, target)? {
            return Ok(());
        }
        if is_directory(path) {
            fs::remove_file(target).map_err(Io::writing(target))?;
        }
    }
    fs::rename(path, target).map_err(Io::writing(target))
}

/// Returns an empty directory, which the caller fills and renames to `staged`.
pub fn begin_staging(staged: &Path) -> Result<PathBuf, Io> {
    let unfinished = staged.with_extension("part");
    clear(staged).and_then(|()| clear(&unfinished))?;
    fs::create_dir_all(&unfinished).map_err(Io::writing(&unfinished))?;
    Ok(unfinished)
}

/// Removes a directory of the staging area, if it exists.
pub fn clear(path: &Path) -> Result<(), Io> {
    if is_directory(path) { fs::remove_dir_all(path).map_err(Io::writing(path)) } else { Ok(()) }
}

pub fn is_directory(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|metadata| metadata.is_dir())
}

/// Whether both are directories, symlinks with one target, or files with one content.
pub fn is_same(staged: &Path, other: &Path) -> Result<bool, Io> {
    let compare = || -> io::Result<bool> {
        let (first, second) = (staged.symlink_metadata()?, other.symlink_metadata()?);
        if first.is_symlink() && second.is_symlink() {
            return Ok(staged.read_link()? == other.read_link()?);
        }
        if !first.is_file() || !second.is_file() || first.len() != second.len() {
            return Ok(first.is_dir() && second.is_dir());
        }
        let (mut first, mut second) = (File::open(staged)?, File::open(other)?);
        let (mut expected, mut found) = (vec![0; 64 << 10], vec![0; 64 << 10]);
        loop {
            let length = first.read(&mut expected)?;
            second.read_exact(&mut found[..length])?;
            if length == 0 || expected[..length] != found[..length] {
                return Ok(length == 0);
            }
        }
    };
    compare().map_err(Io::reading(other))
}

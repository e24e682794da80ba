//! Tells whether a complete directory has survived a power failure, without making a Pod wait for the disk.
//!
//! A marker holds the ID of the boot in which its directory was written, and is valid during that boot. After the file system
//! has been synced, a suffix makes it valid for good.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use shim::process::boot_id;

pub const MARKER: &str = "complete";
const SYNCED: &str = " synced";

pub fn write(directory: &Path) -> io::Result<()> {
    fs::write(directory.join(MARKER), boot_id()?)
}

pub fn is_valid(directory: &Path) -> io::Result<bool> {
    match fs::read(directory.join(MARKER)) {
        Ok(text) => Ok(text.ends_with(SYNCED.as_bytes()) || text == boot_id()?.as_bytes()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// Makes these directories, which are on one file system, valid after a reboot. Blocking.
pub fn sync(directories: impl Iterator<Item = PathBuf>) -> io::Result<()> {
    let boot = boot_id()?;
    // They stay open, so that a directory which is replaced during the sync is not marked.
    let open = |directory: PathBuf| File::options().read(true).append(true).open(directory.join(MARKER)).ok();
    let is_unsynced = |marker: &File| io::read_to_string(marker).is_ok_and(|text| text == boot);
    let markers: Vec<File> = directories.filter_map(open).filter(is_unsynced).collect();
    markers.first().map(nix::unistd::syncfs).transpose()?;
    markers.into_iter().try_for_each(|mut marker| marker.write_all(SYNCED.as_bytes()))
}

/// Like [`sync`], for a valid directory that has not changed since the caller synced its file system.
pub fn set_synced(directory: &Path) -> io::Result<()> {
    File::options().append(true).open(directory.join(MARKER))?.write_all(SYNCED.as_bytes())
}

/// Durably limits a valid directory to this boot, before it is written again. Blocking.
pub fn set_unsynced(directory: &Path) -> io::Result<()> {
    let (path, boot) = (directory.join(MARKER), boot_id()?);
    if fs::read(&path)? == boot.as_bytes() {
        return Ok(());
    }
    // In place, so that it is valid at every step and needs no free space.
    let mut marker = File::options().write(true).open(path)?;
    marker.write_all(boot.as_bytes())?;
    marker.set_len(boot.len() as u64)?;
    marker.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_synced_directory_is_valid_after_a_reboot() {
        for is_synced in [false, true] {
            let directory = tempfile::tempdir_in("/dev/shm").unwrap();
            let (path, marker) = (directory.path(), directory.path().join(MARKER));
            assert!(!is_valid(path).unwrap());
            write(path).unwrap();
            sync(is_synced.then(|| path.to_owned()).into_iter()).unwrap();
            assert!(is_valid(path).unwrap());
            fs::write(&marker, fs::read_to_string(&marker).unwrap().replace(&boot_id().unwrap(), "earlier")).unwrap();
            sync([path.to_owned()].into_iter()).unwrap();
            assert_eq!(is_valid(path).unwrap(), is_synced, "a sync after the reboot repairs nothing");
        }
    }
}

//! `fsGroup`: gives a group read and write access to every file of a volume.
//!
//! Other Pods may be changing the volume meanwhile. Each file is therefore opened once, without following a symlink or
//! crossing a mount point, and changed through that descriptor.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, OpenHow, ResolveFlag, openat2};
use nix::unistd::{Gid, fchownat};
use serde::{Deserialize, Serialize};

const FILE_BITS: u32 = 0o660;
/// With setgid, new files inherit the group.
const DIRECTORY_BITS: u32 = 0o2770;
/// Each level of the walk holds a descriptor.
const DEPTH_MAX: usize = 512;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct FsGroup {
    pub gid: u32,
    /// `fsGroupChangePolicy: OnRootMismatch`.
    pub skips_matching_root: bool,
}

/// A directory on the path of the walk.
struct Level {
    directory: File,
    remaining: Vec<OsString>,
}

impl Level {
    fn read(directory: File) -> io::Result<Level> {
        let names = fs::read_dir(path_of(&directory))?.map(|entry| Ok(entry?.file_name()));
        Ok(Level { remaining: names.collect::<io::Result<_>>()?, directory })
    }
}

/// Changes all that it can, and returns the first error. The root is changed last, so that `OnRootMismatch` repeats an
/// interrupted walk.
pub fn apply(volume: &Path, group: FsGroup) -> io::Result<()> {
    let root = File::options().read(true).custom_flags(libc::O_PATH | libc::O_DIRECTORY).open(volume)?;
    if group.skips_matching_root && is_applied(&root.metadata()?, group.gid) {
        return Ok(());
    }
    let mut levels = vec![Level::read(root)?];
    let mut result = Ok(());
    loop {
        let depth = levels.len();
        let Some(level) = levels.last_mut() else { return result };
        let step = if let Some(name) = level.remaining.pop() {
            visit(&level.directory, &name, group.gid, depth).map(|below| levels.extend(below))
        } else {
            levels.pop().map_or(Ok(()), |level| change(&level.directory, group.gid))
        };
        result = result.and(step);
    }
}

/// Changes a file, or returns a directory to descend into.
fn visit(parent: &File, name: &OsStr, gid: u32, depth: usize) -> io::Result<Option<Level>> {
    let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC);
    let file = match openat2(parent, name, how.resolve(ResolveFlag::RESOLVE_NO_XDEV)) {
        Err(Errno::ENOENT | Errno::EXDEV) => return Ok(None),
        opened => File::from(opened?),
    };
    if !file.metadata()?.is_dir() {
        return change(&file, gid).map(|()| None);
    }
    if depth >= DEPTH_MAX {
        return Err(io::Error::other(format!("directories are nested more than {DEPTH_MAX} levels deep")));
    }
    Level::read(file).map(Some)
}

fn change(file: &File, gid: u32) -> io::Result<()> {
    let metadata = file.metadata()?;
    if is_applied(&metadata, gid) {
        return Ok(());
    }
    fchownat(file, "", None, Some(Gid::from_raw(gid)), AtFlags::AT_EMPTY_PATH)?;
    if metadata.is_symlink() {
        return Ok(());
    }
    fs::set_permissions(path_of(file), Permissions::from_mode(metadata.mode() | required_bits(&metadata)))
}

fn is_applied(metadata: &Metadata, gid: u32) -> bool {
    let bits = required_bits(metadata);
    metadata.gid() == gid && metadata.mode() & bits == bits
}

fn required_bits(metadata: &Metadata) -> u32 {
    if metadata.is_dir() { DIRECTORY_BITS } else { FILE_BITS }
}

fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn group_and_mode(path: &Path) -> (u32, u32) {
        let metadata = fs::symlink_metadata(path).unwrap();
        (metadata.gid(), metadata.mode() & 0o7777)
    }

    #[test]
    fn the_group_gets_every_file_and_no_symlink_is_followed() {
        assert!(nix::unistd::geteuid().is_root(), "this test changes the group of files: run it as root");
        let scratch = tempfile::tempdir().unwrap();
        let (volume, outside) = (scratch.path().join("volume"), scratch.path().join("outside"));
        let (directory, file) = (volume.join("db"), volume.join("db/table"));
        fs::create_dir_all(&directory).unwrap();
        for (path, mode) in [(&file, 0o400), (&outside, 0o600)] {
            fs::write(path, "").unwrap();
            fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
        }
        fs::set_permissions(&directory, Permissions::from_mode(0o700)).unwrap();
        symlink(&outside, volume.join("to-file")).unwrap();
        symlink(scratch.path(), volume.join("to-directory")).unwrap();

        let lazy = FsGroup { gid: 2000, skips_matching_root: true };
        apply(&volume, lazy).unwrap();
        assert_eq!([&directory, &file].map(|path| group_and_mode(path)), [(2000, 0o2770), (2000, 0o660)]);
        assert_eq!(group_and_mode(&outside), (0, 0o600));

        fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
        apply(&volume, lazy).unwrap();
        assert_eq!(group_and_mode(&file), (2000, 0o600), "the root matches");
        apply(&volume, FsGroup { skips_matching_root: false, ..lazy }).unwrap();
        assert_eq!(group_and_mode(&file), (2000, 0o660));
    }
}

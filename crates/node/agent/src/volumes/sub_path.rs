//! A place inside of a volume that a container mounts instead of the whole (`subPath`).
//!
//! A container of the Pod can write the volume, and so put a link there that leads to the node's files. No link that leads out of the
//! volume is followed: by the kernel's word, for a look of ours could be out of date at once. The same is asked again when the place
//! is mounted.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, open, openat, openat2};
use nix::sys::stat::{Mode, fchmod, fstat, mkdirat};

/// The texts reveal nothing about the node's files outside the volume.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum Error {
    #[error("it does not exist, and is not created in a read-only volume")]
    Missing,
    #[error("it leads through a dangling symlink")]
    Dangling,
    #[error("it leads through a symlink that is absolute or leaves the volume")]
    Escapes,
    #[error("{}", .0.desc())]
    Other(Errno),
}

/// Checks that `inside` can be mounted.
pub fn prepare(volume: &Path, inside: &str, may_create: bool) -> Result<(), Error> {
    let root = || open(volume, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty());
    let find = |path: &Path| beneath(root()?, path).map(drop);
    let is_dangling = |path: &Path| {
        let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC);
        find(path).is_err()
            && root().and_then(|root| openat2(root, path, how.resolve(ResolveFlag::RESOLVE_BENEATH))).is_ok()
    };
    let result = if may_create { make(volume, inside) } else { find(Path::new(inside)) };
    result.map_err(|errno| match errno {
        Errno::ENOENT if Path::new(inside).ancestors().any(is_dangling) => Error::Dangling,
        Errno::ENOENT if !may_create => Error::Missing,
        Errno::EROFS => Error::Missing,
        Errno::EXDEV => Error::Escapes,
        other => Error::Other(other),
    })
}

/// Makes the folders that are missing on the way to `inside`, each as open as the volume itself.
fn make(volume: &Path, inside: &str) -> Result<(), Errno> {
    let volume = open(volume, OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty())?;
    let mode = Mode::from_bits_truncate(fstat(&volume)?.st_mode);
    let mut way = PathBuf::new();
    let mut folder = beneath(&volume, Path::new("."))?;
    for part in Path::new(inside) {
        way.push(part);
        folder = match beneath(&volume, &way) {
            Err(Errno::ENOENT) => match mkdirat(&folder, part, mode) {
                // Another Pod of the same claim was faster.
                Err(Errno::EEXIST) => beneath(&volume, &way)?,
                created => {
                    created?;
                    let flags = OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
                    let made = openat(&folder, part, flags, Mode::empty())?;
                    // The umask has taken away from it.
                    fchmod(&made, mode)?;
                    made
                }
            },
            found => found?,
        };
    }
    Ok(())
}

/// A file's text, of files with variables no longer than those may be.
const TEXT_BYTES_MAX: u64 = 64 << 10;

/// Reads a file of a volume that containers write.
pub fn read(volume: &Path, way: &str) -> io::Result<String> {
    let volume = open(volume, OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty())?;
    // A FIFO would let the reader wait for ever.
    let flags = OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
    let file = File::from(openat2(volume, way, OpenHow::new().flags(flags).resolve(ResolveFlag::RESOLVE_BENEATH))?);
    if !file.metadata()?.is_file() {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let mut text = String::new();
    file.take(TEXT_BYTES_MAX).read_to_string(&mut text)?;
    Ok(text)
}

fn beneath(volume: impl AsFd, way: &Path) -> Result<OwnedFd, Errno> {
    let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(ResolveFlag::RESOLVE_BENEATH);
    openat2(volume, way, how)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn folders_are_made_and_no_link_leads_out() {
        let scene = tempfile::tempdir().unwrap();
        let volume = scene.path().join("volume");
        fs::create_dir(&volume).unwrap();
        fs::set_permissions(&volume, fs::Permissions::from_mode(0o777)).unwrap();
        make(&volume, "a/b").unwrap();
        assert_eq!(fs::metadata(volume.join("a/b")).unwrap().permissions().mode() & 0o777, 0o777);
        symlink("a", volume.join("inside")).unwrap();
        make(&volume, "inside/c").unwrap();
        assert!(volume.join("a/c").is_dir());
        fs::write(volume.join("file"), "").unwrap();
        make(&volume, "file").unwrap();
        symlink(scene.path(), volume.join("absolute")).unwrap();
        symlink("..", volume.join("upwards")).unwrap();
        symlink("nowhere", volume.join("dangling")).unwrap();
        for inside in ["absolute", "absolute/x", "upwards/x", "../x", "a/../../x", "dangling/x", "file/x"] {
            assert!(make(&volume, inside).is_err(), "{inside}");
        }
        for may_create in [false, true] {
            assert_eq!(prepare(&volume, "inside/c", may_create), Ok(()));
            assert_eq!(prepare(&volume, "absolute/x", may_create), Err(Error::Escapes));
            assert_eq!(prepare(&volume, "dangling/x", may_create), Err(Error::Dangling));
            assert_eq!(prepare(&volume, "file/x", may_create), Err(Error::Other(Errno::ENOTDIR)));
        }
        assert_eq!(prepare(&volume, "inside/new/x", false), Err(Error::Missing));
        assert!(!volume.join("a/new").exists());
        assert_eq!(fs::read_dir(scene.path()).unwrap().count(), 1, "nothing was made outside");
    }
}

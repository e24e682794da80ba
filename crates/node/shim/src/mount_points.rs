//! Mount points on the host, for containers whose root is the host's own. The last container that uses one removes it.
//!
//! Removing a mount point detaches its mounts in all containers, which may belong to other agents. So the state is on the inode:
//!
//! | State | Meaning |
//! |---|---|
//! | The sticky bit, where only the owner may write | A runtime may have created it, so containers lock it. The bit has no other effect there, and `mkdir` sets it atomically |
//! | On a directory, also the setuid bit | A runtime did create it. Linux ignores that bit on directories, so users have no reason to set it |
//! | An OFD read lock | A container uses it. Its first process holds the lock until `execve`, and its shim from before that |
//! | `flock` | Somebody is taking the read lock, or is testing it in order to remove the mount point |
//!
//! Each container lists the paths in its directory before it creates or uses them, so the agent can clean up after a killed shim.

use std::ffi::OsStr;
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

pub const MARK: u32 = libc::S_ISVTX;
const LIST: &str = "mount-points";
/// An `flock` that lasts longer is a program's own, on its working directory.
const FLOCK_TIMEOUT_MS: u32 = 2000;

pub fn is_marked(mode: u32) -> bool {
    mode & (MARK | 0o022) == MARK && [libc::S_IFDIR, libc::S_IFREG].contains(&(mode & libc::S_IFMT))
}

/// Whether it may be removed or unmarked.
pub fn is_temporary(mode: u32) -> bool {
    is_marked(mode) && (mode & libc::S_IFMT == libc::S_IFREG || mode & libc::S_ISUID != 0)
}

/// Completes the mark of a new directory.
pub fn make_temporary(path: &Path) -> io::Result<()> {
    let Some(file) = lock(path)? else { return Ok(()) };
    let about = file.metadata()?;
    if about.is_dir() { file.set_permissions(Permissions::from_mode(about.mode() | libc::S_ISUID)) } else { Ok(()) }
}

/// Leaves a temporary mount point to the user, for good.
pub fn keep(file: &File) -> io::Result<()> {
    flock(file);
    file.set_permissions(Permissions::from_mode(file.metadata()?.mode() & !(MARK | libc::S_ISUID)))
}

/// Adds a path to the list of the container in `dir`.
pub fn record(dir: &Path, path: &Path) -> io::Result<()> {
    let mut list = File::options().append(true).create(true).open(dir.join(LIST))?;
    list.write_all(&[path.as_os_str().as_bytes(), b"\0"].concat())
}

pub fn recorded(dir: &Path) -> Vec<PathBuf> {
    let list = fs::read(dir.join(LIST)).unwrap_or_default();
    let paths = list.split_inclusive(|byte| *byte == 0).filter_map(|path| path.strip_suffix(b"\0"));
    let mut paths: Vec<PathBuf> = paths.map(|path| OsStr::from_bytes(path).into()).collect();
    paths.dedup();
    paths
}

/// Keeps a marked mount point while the returned file is open. It may have been removed just before.
pub fn hold(path: &Path) -> io::Result<Option<File>> {
    let Some(file) = lock(path)? else { return Ok(None) };
    ofd_lock(&file, libc::F_OFD_SETLK, libc::F_RDLCK)?;
    file.unlock()?;
    Ok(Some(file))
}

/// Removes the mount points of an ended container and their parents, as far as they are marked, unused and empty.
pub fn release(dir: &Path) -> io::Result<()> {
    let mut result = Ok(());
    for path in recorded(dir).iter().flat_map(|path| path.ancestors()) {
        if let Err(error) = remove_if_unused(path)
            && ![io::ErrorKind::NotFound, io::ErrorKind::DirectoryNotEmpty].contains(&error.kind())
        {
            result = Err(io::Error::new(error.kind(), format!("{}: {error}", path.display())));
        }
    }
    result
}

fn remove_if_unused(path: &Path) -> io::Result<()> {
    let Some((parent, name)) = path.parent().zip(path.file_name()) else { return Ok(()) };
    // Through a descriptor, so that nobody can swap in a symlink to another directory after the checks.
    let parent = File::options().read(true).custom_flags(libc::O_PATH).open(parent)?;
    let path = Path::new(&format!("/proc/self/fd/{}", parent.as_raw_fd())).join(name);
    let Some(file) = lock(&path)? else { return Ok(()) };
    let (locked, now) = (file.metadata()?, path.symlink_metadata()?);
    let is_ours = locked.ino() == now.ino() && is_temporary(now.mode());
    match is_ours && ofd_lock(&file, libc::F_OFD_GETLK, libc::F_WRLCK)? == libc::F_UNLCK {
        true if now.is_dir() && !has_user_files(&path)? => fs::remove_dir(path),
        true if now.is_file() && now.len() == 0 => fs::remove_file(path),
        true => keep(&file),
        false => Ok(()),
    }
}

fn has_user_files(directory: &Path) -> io::Result<bool> {
    Ok(fs::read_dir(directory)?.flatten().any(|entry| entry.metadata().is_ok_and(|about| !is_marked(about.mode()))))
}

/// Opens a path and takes its `flock`. `None` if it is missing or not marked.
fn lock(path: &Path) -> io::Result<Option<File>> {
    if !path.symlink_metadata().is_ok_and(|about| is_marked(about.mode())) {
        return Ok(None);
    }
    let file = match File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    flock(&file);
    Ok(Some(file))
}

fn flock(file: &File) {
    for _ in (0..FLOCK_TIMEOUT_MS).take_while(|_| matches!(file.try_lock(), Err(TryLockError::WouldBlock))) {
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// For `F_OFD_GETLK`, returns the type of a conflicting lock.
fn ofd_lock(file: &File, command: i32, kind: i32) -> io::Result<i32> {
    let mut lock = libc::flock { l_type: kind as i16, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 };
    // SAFETY: both commands take a pointer to this structure.
    match unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(lock.l_type.into()),
    }
}

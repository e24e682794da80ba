//! Files that each container has for itself, such as `/etc/hosts`. They lie in the folder of its start, and each is mounted alone.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::launch::Mount;

/// A container may have made such a file as long as it liked. We don't write more than this to replace it.
const REPLACED_MAX: u64 = 16 << 20;

/// Makes the file that the container will find at `target`.
pub fn write(dir: &Path, target: &str, text: &str) -> io::Result<Mount> {
    let source = source(dir, target);
    fs::write(&source, text)?;
    Ok(Mount::read_write(source, target))
}

/// Changes such a file under a running container. Its mount holds on to the file, so another one can't take its place.
///
/// All is written in one piece. Blank lines cover what is left of the old text before they are cut off, so nobody reads half a line of it.
/// A container can lease its own files. Who opens such a file waits for most of a minute, unless he does not want to.
pub fn rewrite(dir: &Path, target: &str, text: &str) -> io::Result<()> {
    let mut file = match File::options().write(true).custom_flags(libc::O_NONBLOCK).open(source(dir, target)) {
        // The container has just ended.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => file?,
    };
    let before = usize::try_from(file.metadata()?.len().min(REPLACED_MAX)).unwrap_or(usize::MAX);
    let mut bytes = text.as_bytes().to_vec();
    bytes.resize(bytes.len().max(before), b'\n');
    file.write_all(&bytes)?;
    file.set_len(text.len() as u64)
}

fn source(dir: &Path, target: &str) -> PathBuf {
    dir.join(target.trim_start_matches('/').replace('/', "-"))
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd;
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn a_file_that_is_mounted_changes_in_place() {
        let dir = tempfile::tempdir().unwrap();
        let mount = write(dir.path(), "/etc/hosts", "one\n").unwrap();
        // As a mount does, this knows the file and not its name.
        let held = dir.path().join("held");
        fs::hard_link(&mount.source, &held).unwrap();
        for text in ["one\ntwo\nthree\n", "four\n"] {
            rewrite(dir.path(), "/etc/hosts", text).unwrap();
            assert_eq!(fs::read_to_string(&held).unwrap(), text);
        }
        rewrite(dir.path(), "/etc/other", "").unwrap();
    }

    #[test]
    fn a_file_that_a_container_has_leased_is_not_waited_for() {
        let dir = tempfile::tempdir().unwrap();
        let mount = write(dir.path(), "/etc/hosts", "one\n").unwrap();
        let held = File::options().read(true).write(true).open(mount.source).unwrap();
        // SAFETY: no pointers. The kernel tells the holder by a signal that ends him, if he does not ignore it.
        let leased = unsafe {
            libc::signal(libc::SIGIO, libc::SIG_IGN);
            libc::fcntl(held.as_raw_fd(), libc::F_SETLEASE, libc::F_WRLCK)
        };
        assert_eq!(leased, 0);
        let begun = Instant::now();
        assert_eq!(rewrite(dir.path(), "/etc/hosts", "two\n").unwrap_err().kind(), io::ErrorKind::WouldBlock);
        assert!(begun.elapsed() < Duration::from_secs(10));
    }
}

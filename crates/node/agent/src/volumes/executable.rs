//! Closes a file that a container may execute.
//!
//! A process that another thread spawns has a copy of every descriptor until its own `execve`. While a copy is open for writing,
//! executing the file fails with `ETXTBSY`. A retry in the runtime would not cover a file that the container's shell executes.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::time::Duration;

use nix::fcntl::{FcntlArg, fcntl};

const TIMEOUT_MS: u32 = 10_000;

/// Closes a written file. If its final `mode` is executable, also waits until all inherited copies are closed.
pub fn close(file: File, mode: u32) -> io::Result<()> {
    let lock = |kind: i32| libc::flock { l_type: kind as i16, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 };
    // This lock ends with the last copy. Unlike with `flock`, a container cannot take one through its read-only mount.
    if mode & 0o111 == 0 || fcntl(&file, FcntlArg::F_OFD_SETLK(&lock(libc::F_WRLCK))).is_err() {
        return Ok(());
    }
    let reader = File::open(format!("/proc/self/fd/{}", file.as_raw_fd()))?;
    drop(file);
    for _ in 0..TIMEOUT_MS {
        let mut conflict = lock(libc::F_RDLCK);
        fcntl(&reader, FcntlArg::F_OFD_GETLK(&mut conflict))?;
        if i32::from(conflict.l_type) == libc::F_UNLCK {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    Err(io::ErrorKind::ExecutableFileBusy.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closing_waits_for_a_child_that_has_the_descriptor() {
        let (file, path) = tempfile::NamedTempFile::new().unwrap().into_parts();
        let (script, copy) = ("sleep 0.2; echo last", file.try_clone().unwrap());
        let mut child = std::process::Command::new("sh").args(["-c", script]).stdout(copy).spawn().unwrap();
        close(file, 0o755).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "last\n");
        child.wait().unwrap();
    }
}

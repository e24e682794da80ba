//! Starts a shim with `posix_spawn`.
//!
//! `std::process::Command` can pass further descriptors only in `pre_exec`, for which it forks. Copying the page tables of an
//! agent, which may also be a server, costs more than the container itself.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io::{self, PipeReader};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use nix::errno::Errno;
use nix::spawn::{PosixSpawnAttr, PosixSpawnFileActions, PosixSpawnFlags, posix_spawn};
use nix::sys::signal::SigSet;
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::Pid;

/// The shim's name in messages and process lists. Its path is only a file descriptor's number.
pub const SHIM: &str = "raftsman-shim";

pub struct Shim {
    pid: Pid,
    pub stdout: PipeReader,
}

impl Shim {
    /// Runs `program` for the container in `dir`, without an environment. `inherited` keep their numbers.
    pub fn spawn(program: &Path, dir: &Path, stdin: File, stderr: File, inherited: &[RawFd]) -> io::Result<Shim> {
        let (stdout, writer) = io::pipe()?;
        let mut actions = PosixSpawnFileActions::init()?;
        let streams = [stdin.as_raw_fd(), writer.as_raw_fd(), stderr.as_raw_fd()].into_iter().zip(0..);
        // Duplicating a descriptor onto itself clears its close-on-exec flag, in the child only.
        for (from, to) in streams.chain(inherited.iter().map(|descriptor| (*descriptor, *descriptor))) {
            actions.add_dup2(from, to)?;
        }
        let mut attributes = PosixSpawnAttr::init()?;
        attributes.set_sigmask(&SigSet::empty())?;
        attributes.set_flags(PosixSpawnFlags::POSIX_SPAWN_SETSIGMASK)?;
        let arguments = [CString::new(SHIM)?, CString::new(dir.as_os_str().as_bytes())?];
        let pid = posix_spawn(program, &actions, &attributes, &arguments, &[] as &[&CStr])?;
        Ok(Shim { pid, stdout })
    }

    /// Reaps the shim, and describes how it ended.
    pub fn wait(self) -> io::Result<String> {
        loop {
            match waitpid(self.pid, None) {
                Ok(WaitStatus::Exited(_, code)) => return Ok(format!("exit status: {code}")),
                Ok(WaitStatus::Signaled(_, signal, _)) => return Ok(format!("signal: {} ({signal})", signal as i32)),
                Ok(_) | Err(Errno::EINTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}

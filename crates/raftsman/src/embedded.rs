//! The container runtime, which includes the shim. It is embedded in this executable, and runs from a sealed memory file.
//!
//! A running shim keeps its memory file alive, so it outlives the agent and an upgrade of the executable.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::sync::OnceLock;

use exit_code::Failure;
use pentacle::SealOptions;

#[derive(Debug, thiserror::Error)]
#[error("cannot create an executable memory file for raftsman-runtime: {0}; the sysctl vm.memfd_noexec must be 0 or 1")]
pub struct Error(io::Error);

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::failed(error)
    }
}

/// The path of `raftsman-runtime`, valid while this process runs.
pub fn runtime() -> Result<PathBuf, Error> {
    static FILE: OnceLock<File> = OnceLock::new();
    let file = match FILE.get() {
        Some(file) => file,
        None => {
            let mut binary = include_bytes!(concat!(env!("RAFTSMAN_HELPERS"), "/raftsman-runtime")).as_slice();
            let options = SealOptions::new().executable(true).memfd_name(c"raftsman-shim-and-runtime");
            let sealed = options.copy_and_seal(&mut binary).map_err(Error)?;
            FILE.get_or_init(|| sealed)
        }
    };
    // Not /proc/self: other processes use this path too.
    Ok(format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd()).into())
}

//! The shim and the container runtime. Both are embedded in this executable and run from sealed memory files.
//!
//! A running shim keeps its memory file alive, so it outlives the agent and an upgrade of the executable.

use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::sync::OnceLock;

use exit_code::Failure;
use pentacle::SealOptions;

#[derive(Debug, thiserror::Error)]
#[error(
    "cannot create an executable memory file for {}: {source}; the sysctl vm.memfd_noexec must be 0 or 1",
    name.to_string_lossy()
)]
pub struct Error {
    name: &'static CStr,
    source: io::Error,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::failed(error)
    }
}

/// The path of `raftsman-shim`, valid while this process runs.
pub fn shim() -> Result<PathBuf, Error> {
    static FILE: OnceLock<File> = OnceLock::new();
    path(&FILE, c"raftsman-shim", include_bytes!(concat!(env!("RAFTSMAN_HELPERS"), "/raftsman-shim")))
}

/// The path of `raftsman-runtime`, valid while this process runs.
pub fn runtime() -> Result<PathBuf, Error> {
    static FILE: OnceLock<File> = OnceLock::new();
    path(&FILE, c"raftsman-runtime", include_bytes!(concat!(env!("RAFTSMAN_HELPERS"), "/raftsman-runtime")))
}

fn path(cell: &OnceLock<File>, name: &'static CStr, mut binary: &[u8]) -> Result<PathBuf, Error> {
    let file = match cell.get() {
        Some(file) => file,
        None => {
            let sealed = SealOptions::new().executable(true).memfd_name(name).copy_and_seal(&mut binary);
            let sealed = sealed.map_err(|source| Error { name, source })?;
            cell.get_or_init(|| sealed)
        }
    };
    // Not /proc/self: the shim runs the runtime by this path too.
    Ok(format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd()).into())
}

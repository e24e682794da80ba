//! The files by which an agent and a container's shim know each other. The agent and the shim (`supervisor` in the crate `runtime`)
//! both write and read them with this library. It uses only std, libc and zstd, because each container has a shim in memory.
//!
//! Each start of a container has a folder of its own:
//!
//! | file | written by | when |
//! |---|---|---|
//! | `lock` | agent | locked before the shim exists; the shim inherits the lock and holds it while it lives |
//! | `run/spec` | agent | before the shim is started; what the shim holds its container to |
//! | `run` | agent | before the shim is started; a link into memory, to `config.json`: what the container is, as an OCI runtime reads it |
//! | `control` | shim | a FIFO, before `start`; takes the agent's orders, see [`control`] |
//! | `stdin` | agent | a FIFO, where the container has a stdin: who attaches writes to it |
//! | `mount-points` | runtime | before it creates or uses a temporary mount point on the host, see [`mount_points`] |
//! | `start` | shim | durable before the container's program runs |
//! | `output.N` | shim | what the container prints; N grows by one when a file is full, which then becomes `output.N.zst` |
//! | `run/usage` | shim | after each sample that differs: the memory and CPU time so far |
//! | `run/freezes` | shim | when it freezes or thaws the container, see [`freezes`] |
//! | `termination-log` | container | its last words; like its output, they are durable before `exit` |
//! | `interruption` | agent | durable before the agent stops the container on its own initiative |
//! | `exit` | shim | durable, last of all, when no process of the container is left and its persistent volumes are synced |
//! | `log-run` | agent | after the start, in a Job's Pod: describes the run to the log archive. Renamed to `log-run.done` after the upload |
//!
//! Beside them `raftsman-runtime` keeps the container's root (`root`, `work`), and in `run` its own `state`.
//!
//! So with the lock free, no `start` means that nothing ever ran. `start` without `exit` means that the shim was killed, and the
//! container with it. `exit` without `start` means that the container failed while it was made, for example on a bad mount path.
//!
//! All shims of a node read one more file: `lease`, see [`renewal`].

pub mod clock;
pub mod control;
pub mod disk;
pub mod exit_codes;
pub mod fork_server;
pub mod freezer;
pub mod freezes;
pub mod mount_points;
pub mod oom;
pub mod output;
pub mod peak;
pub mod process;
pub mod record;
pub mod renewal;
pub mod socket;
pub mod spec;

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::path::Path;

/// Takes the lock that says "a shim lives here"; `None`: one does.
pub fn try_lock(dir: &Path) -> io::Result<Option<File>> {
    let path = dir.join("lock");
    let file = match OpenOptions::new().create(true).truncate(false).write(true).open(&path) {
        Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => File::open(&path).map_err(|_| error)?,
        opened => opened?,
    };
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

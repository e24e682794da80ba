//! Finds out from its records whether a container has ended, or waits until it has.

use std::io;
use std::os::fd::{FromRawFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

use images::tree;
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;
use shim::{clock, process, record, try_lock};
use tokio::io::unix::AsyncFd;

use super::error::RuntimeError;
use super::exits;
use super::leftovers::{self, Trash};
use super::settings::Settings;
use crate::types::{Exit, Run, StartId};

/// How often a shim is looked at that has its lock but no start record yet.
const STARTING_POLL: Duration = Duration::from_millis(20);

/// What became of a start that a former agent made; `None`: it was never made.
pub async fn recover_start(
    dir: &Path,
    id: &StartId,
    trash: &Trash,
    settings: Settings,
) -> Result<Option<Run>, RuntimeError> {
    let failed = RuntimeError::at(dir);
    loop {
        // The lock first: a shim writes its records before it lets go.
        let lock = try_lock(dir).map_err(&failed)?;
        if let Some(exit) = exits::read(dir, settings).map_err(&failed)? {
            clear(dir, id, trash).await;
            return Ok(Some(Run::Exited(exit.into())));
        }
        match (lock, record::Start::read(dir).map_err(&failed)?) {
            (None, Some(started)) => return Ok(Some(Run::from(&started))),
            (None, None) => tokio::time::sleep(STARTING_POLL).await,
            (Some(_), Some(started)) => {
                let exit = lost(&started);
                unless_read_only(exit.write(dir)).map_err(failed)?;
                clear(dir, id, trash).await;
                return Ok(Some(Run::Exited(exit.into())));
            }
            (Some(_), None) => {
                clear(dir, id, trash).await;
                unless_read_only(tree::remove(dir)).map_err(failed)?;
                return Ok(None);
            }
        }
    }
}

/// For a write without which the next agent comes to the same conclusion.
fn unless_read_only(written: io::Result<()>) -> io::Result<()> {
    written.or_else(|error| if error.kind() == io::ErrorKind::ReadOnlyFilesystem { Ok(()) } else { Err(error) })
}

/// Clears a start that has ended. The kernel may take seconds over its control group; meanwhile this agent has other things to do.
async fn clear(dir: &Path, id: &StartId, trash: &Trash) {
    let (dir, id, trash) = (dir.to_owned(), id.clone(), trash.clone());
    let work = move || leftovers::clear(&dir, &id, &trash);
    threads::blocking(work).await.expect("moving files does not panic");
}

/// The end of a container whose exit code nobody saw. The caller records it, so that it is told alike for ever.
fn lost(started: &record::Start) -> record::Exit {
    started.kill_abandoned();
    let (code, signal, reason, message) = match started.is_of_this_boot() {
        true => {
            let message = "the container was killed because its shim was killed";
            (137, libc::SIGKILL, "ContainerStatusUnknown", message)
        }
        // As containerd tells it.
        false => (255, 0, "Unknown", "the node rebooted while the container was running"),
    };
    record::Exit {
        code,
        signal,
        started_ns: started.started_ns,
        finished_ns: clock::wall_ns(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        ..record::Exit::default()
    }
}

/// Sleeps until the shim is gone, and reads what it left. `remember` gets the start record first.
pub async fn wait_for_end(
    dir: &Path,
    settings: Settings,
    remember: impl FnOnce(record::Start),
) -> Result<Exit, RuntimeError> {
    let failed = RuntimeError::at(dir);
    let missing = || RuntimeError::Shim { path: dir.to_owned(), problem: "the container was never started".to_owned() };
    let started = record::Start::read(dir).map_err(&failed)?.ok_or_else(missing)?;
    remember(started.clone());
    if let Some(handle) = open_process(started.shim_pid).map_err(&failed)?
        // The pid could have become another's before it was opened, but not after.
        && process::start_of(started.shim_pid) == Some(started.shim_start)
    {
        // SAFETY: the descriptor is owned by what is registered, and stays open until that is dropped.
        let registered = unsafe { AsyncFd::register(handle) };
        let handle = registered.map_err(|error| failed(error.into()))?;
        handle.readable().await.map_err(&failed)?.retain_ready();
        // Takes it off the process table. A shim of a former agent is no child: that fails and changes nothing.
        let _ = waitpid(Pid::from_raw(started.shim_pid), Some(WaitPidFlag::WNOHANG));
    }
    match exits::read(dir, settings).map_err(&failed)? {
        Some(exit) => Ok(exit.into()),
        None => {
            let exit = lost(&started);
            exit.write(dir).map_err(failed)?;
            Ok(exit.into())
        }
    }
}

/// A descriptor that becomes readable when the process ends; `None`: there is no such process.
fn open_process(pid: i32) -> io::Result<Option<OwnedFd>> {
    // SAFETY: no pointers; the new descriptor is ours alone (and close-on-exec by definition).
    let fd = unsafe { libc::syscall(libc::SYS_pidfd_open, pid, libc::PIDFD_NONBLOCK) };
    match i32::try_from(fd) {
        // SAFETY: as above.
        Ok(fd) if fd >= 0 => Ok(Some(unsafe { OwnedFd::from_raw_fd(fd) })),
        _ => match io::Error::last_os_error() {
            error if error.raw_os_error() == Some(libc::ESRCH) => Ok(None),
            error => Err(error),
        },
    }
}

//! Makes a process that is a child of the shim, in the PID namespace of its container.
//!
//! The maker and its other children stay outside. Through them, a container could reach the node's files.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::path::Path;

use libcontainer::namespaces::Namespaces;
use libcontainer::oci_spec::runtime::{LinuxNamespaceType, Spec};
use nix::sched::{CloneFlags, setns};

use crate::create::whole;

/// Makes the process, and gives its pid. The new process runs `work`, then it ends.
pub fn make(spec: &Spec, work: impl FnOnce()) -> Result<i32, String> {
    let namespaces = spec.linux().as_ref().and_then(|linux| linux.namespaces().as_ref());
    let namespaces = Namespaces::try_from(namespaces).map_err(|error| whole(&error))?;
    let made = match namespaces.get(LinuxNamespaceType::Pid).map_err(|error| whole(&error))? {
        None => sibling(0, work),
        Some(own) => match own.path() {
            None => sibling(libc::CLONE_NEWPID, work),
            Some(shared) => sibling_in(shared, work),
        },
    };
    made.map_err(|error| format!("cannot create the container's init process: {error}"))
}

/// As `fork`, but the new process is a child of this one's parent.
pub fn sibling(flags: i32, work: impl FnOnce()) -> io::Result<i32> {
    // SAFETY: no pointers. This program has one thread, so the new process may do anything.
    match unsafe { libc::syscall(libc::SYS_clone, flags | libc::CLONE_PARENT, 0, 0, 0, 0) } {
        -1 => Err(io::Error::last_os_error()),
        0 => {
            work();
            // SAFETY: it ends the new process only.
            unsafe { libc::_exit(1) }
        }
        pid => i32::try_from(pid).map_err(io::Error::other),
    }
}

/// The same in a PID namespace that is there already. A process that enters one stays outside, and only what it makes later is inside. So a
/// helper enters, makes the process, tells its pid, and ends.
fn sibling_in(namespace: &Path, work: impl FnOnce()) -> io::Result<i32> {
    let namespace = File::open(namespace)?;
    let (told, mut tell) = io::pipe()?;
    let line = tell.as_raw_fd();
    sibling(0, || {
        let inside = || {
            // Only the helper tells, so its death is the line's end.
            // SAFETY: nothing in the new process uses it.
            drop(unsafe { OwnedFd::from_raw_fd(line) });
            work();
        };
        let made =
            setns(namespace, CloneFlags::CLONE_NEWPID).map_err(io::Error::from).and_then(|()| sibling(0, inside));
        let _ = writeln!(tell, "{}", made.map_or_else(|error| error.to_string(), |pid| pid.to_string()));
    })?;
    drop(tell);
    let mut answer = String::new();
    BufReader::new(told).read_line(&mut answer)?;
    answer.trim().parse().map_err(|_| io::Error::other(format!("cannot create it in its namespace: {}", answer.trim())))
}

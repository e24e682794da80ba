//! Forks a shim for each request of the agent. [`shim::fork_server`] describes the protocol.

use std::ffi::OsStr;
use std::io::{self, Write};
use std::os::fd::{AsRawFd, FromRawFd, IntoRawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::path::Path;

use shim::fork_server::{FIRST_NAMESPACE, SHIM};
use shim::socket;

use crate::{forked, process, supervisor};

/// Serves the socket on stdin until the agent closes it.
pub fn serve() -> io::Result<()> {
    forked::set_title("raftsman-fork", b"");
    // A fork must not unwind into the frames of its parent, whose descriptors it no longer has.
    std::panic::set_hook(Box::new(|panic| {
        let _ = writeln!(io::stderr(), "{panic}");
        std::process::exit(101)
    }));
    // A signal from the agent's terminal must not reach a shim that is being forked.
    supervisor::leave_the_agent();
    // SAFETY: nothing else in this program uses stdin.
    let requests = unsafe { UnixStream::from_raw_fd(0) };
    while let Some(line) = socket::receive(&requests, &mut [0])?.1.pop().map(UnixStream::from) {
        // The agent sees a shim that fails this early by the end of its socket.
        if let Err(error) = process::sibling(0, || drop(become_shim(&line))) {
            let _ = (&line).write_all(&(-error.raw_os_error().unwrap_or(libc::EIO)).to_ne_bytes());
        }
    }
    Ok(())
}

/// Returns only if it fails before it has its container.
fn become_shim(mut line: &UnixStream) -> io::Result<()> {
    // While a shim has the server's socket open, the agent would not notice that the server has died.
    nix::unistd::close(0)?;
    line.write_all(&std::process::id().to_ne_bytes())?;
    let mut path = [0; libc::PATH_MAX as usize];
    let (length, received) = socket::receive(line, &mut path)?;
    let received = Vec::from_iter(received.into_iter().map(IntoRawFd::into_raw_fd));
    let [lock, errors, ref namespaces @ ..] = received[..] else { return Err(io::ErrorKind::UnexpectedEof.into()) };
    // SAFETY: this process exits without returning to the server's loop.
    unsafe { forked::keep_only(&[&[lock, line.as_raw_fd(), errors], namespaces].concat()) }?;
    forked::set_title(SHIM, &path[..length]);
    let namespaces = Vec::from_iter((FIRST_NAMESPACE..).take(namespaces.len()));
    supervisor::run(Path::new(OsStr::from_bytes(&path[..length])), &namespaces)
}

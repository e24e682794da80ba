//! The Linux calls that std lacks.

use std::ffi::OsStr;
use std::fmt::Display;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use socket2::{Domain, SockAddr, Socket, Type};

/// The real time after which a process that neither waits nor ends counts as stuck.
pub const WATCHDOG: Duration = Duration::from_secs(300);

pub fn check(result: impl Into<i64>) -> io::Result<i32> {
    match result.into() {
        ..0 => Err(io::Error::last_os_error()),
        value => Ok(value as i32),
    }
}

pub fn context(what: impl Display) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{what}: {error}"))
}

pub fn exit_code(status: ExitStatus) -> u8 {
    status.code().unwrap_or(128 + status.signal().unwrap_or(0)) as u8
}

pub fn abstract_address(name: &[u8]) -> io::Result<SockAddr> {
    SockAddr::unix(OsStr::from_bytes(&[&[0], name].concat()))
}

pub fn bind(kind: Type, name: &[u8]) -> io::Result<Socket> {
    let socket = Socket::new(Domain::UNIX, kind.nonblocking(), None)?;
    socket.bind(&abstract_address(name)?)?;
    Ok(socket)
}

pub fn listen(kind: Type, name: &[u8]) -> io::Result<Socket> {
    let socket = bind(kind, name)?;
    socket.listen(128)?;
    Ok(socket)
}

/// Waits in real time, and returns the index of the first readable descriptor.
pub fn wait_readable<const N: usize>(descriptors: [RawFd; N]) -> io::Result<usize> {
    let mut polled = descriptors.map(|fd| libc::pollfd { fd, events: libc::POLLIN, revents: 0 });
    // SAFETY: the array has that length.
    check(unsafe { libc::poll(polled.as_mut_ptr(), N as _, WATCHDOG.as_millis() as _) })?;
    polled.iter().position(|polled| polled.revents != 0).ok_or(io::ErrorKind::TimedOut.into())
}

/// A descriptor that is readable once the process has ended and closed its files.
pub fn pidfd(pid: i32) -> io::Result<OwnedFd> {
    // SAFETY: the call returns a new descriptor.
    unsafe { Ok(OwnedFd::from_raw_fd(check(libc::syscall(libc::SYS_pidfd_open, pid, 0))?)) }
}

/// Duplicates a descriptor of another process.
pub fn duplicate(pidfd: &OwnedFd, fd: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: the call returns a new descriptor.
    unsafe { Ok(OwnedFd::from_raw_fd(check(libc::syscall(libc::SYS_pidfd_getfd, pidfd.as_raw_fd(), fd, 0))?)) }
}

/// An edge-triggered epoll that is never waited for.
pub struct Epoll(OwnedFd);

impl Epoll {
    pub fn new() -> io::Result<Epoll> {
        // SAFETY: the call returns a new descriptor.
        unsafe { Ok(Epoll(OwnedFd::from_raw_fd(check(libc::epoll_create1(libc::EPOLL_CLOEXEC))?))) }
    }

    pub fn add(&self, fd: &impl AsRawFd, token: u64) -> io::Result<()> {
        let mut event =
            libc::epoll_event { events: (libc::EPOLLIN | libc::EPOLLOUT | libc::EPOLLET) as u32, u64: token };
        // SAFETY: the event outlives the call.
        check(unsafe { libc::epoll_ctl(self.0.as_raw_fd(), libc::EPOLL_CTL_ADD, fd.as_raw_fd(), &mut event) }).map(drop)
    }

    /// The tokens and event masks since the last call, sorted.
    pub fn events(&self) -> io::Result<Vec<(u64, i32)>> {
        let (mut all, mut events) = (Vec::new(), [libc::epoll_event { events: 0, u64: 0 }; 32]);
        loop {
            // SAFETY: the array has that length.
            let count = unsafe { libc::epoll_wait(self.0.as_raw_fd(), events.as_mut_ptr(), events.len() as _, 0) };
            all.extend(events[..check(count)? as usize].iter().map(|event| (event.u64, event.events as i32)));
            if (count as usize) < events.len() {
                all.sort_unstable();
                return Ok(all);
            }
        }
    }
}

//! SIGTERM to the shim itself, which is how an init system shuts the machine down. It stops the container, and is remembered.
//!
//! The container's processes may get their own SIGTERM at the same moment and exit with 0. A handler runs before the shim can
//! see that exit.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// The control FIFO, and the line that stops the container.
static STOP: OnceLock<(File, String)> = OnceLock::new();
static WAS_REQUESTED: AtomicBool = AtomicBool::new(false);

/// Takes SIGTERM over from the signalfd `signals`. One that is pending is handled now.
pub fn handle(signals: &OwnedFd, control: &File, grace_ms: u64) -> io::Result<()> {
    let control = control.try_clone()?;
    STOP.get_or_init(|| (control, format!("stop {grace_ms}\n")));
    let only = |signal| {
        // SAFETY: sigemptyset initializes the set.
        unsafe {
            let mut set: libc::sigset_t = std::mem::zeroed();
            libc::sigemptyset(&raw mut set);
            libc::sigaddset(&raw mut set, signal);
            set
        }
    };
    // SAFETY: the sets outlive the calls, and the handler is async-signal-safe.
    let has_failed = unsafe {
        libc::signalfd(signals.as_raw_fd(), &only(libc::SIGCHLD), 0) < 0
            || libc::signal(libc::SIGTERM, on_sigterm as *const () as libc::sighandler_t) == libc::SIG_ERR
            || libc::sigprocmask(libc::SIG_UNBLOCK, &only(libc::SIGTERM), std::ptr::null_mut()) < 0
    };
    if has_failed { Err(io::Error::last_os_error()) } else { Ok(()) }
}

pub fn was_requested() -> bool {
    WAS_REQUESTED.load(Ordering::SeqCst)
}

extern "C" fn on_sigterm(_: libc::c_int) {
    WAS_REQUESTED.store(true, Ordering::SeqCst);
    if let Some((control, line)) = STOP.get() {
        // SAFETY: the line is valid for its length. The interrupted code may still need its errno.
        unsafe {
            let errno = *libc::__errno_location();
            libc::write(control.as_raw_fd(), line.as_ptr().cast(), line.len());
            *libc::__errno_location() = errno;
        }
    }
}

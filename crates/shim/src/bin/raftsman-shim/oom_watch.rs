//! Kills the whole container when one of its processes is OOM-killed on cgroup v1, which has no `memory.oom.group`.
//!
//! Otherwise a script would go on with a truncated result, and a worker pool would wait forever for its dead worker.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::{AsRawFd, FromRawFd};
use std::path::Path;
use std::thread;
use std::time::Duration;

use shim::{control, oom};

/// The kernel sends no notification when the whole node runs out of memory, so the counter is also polled.
const POLL_MS: i32 = 1000;
/// A notification comes before the kill. After one, the counter is polled this many times at the short interval.
const QUICK_POLLS: u32 = 200;
const QUICK_POLL_MS: i32 = 1;

/// Watches `events` in a thread until the shim exits. Does nothing on cgroup v2 or for a container without a cgroup.
pub fn start(dir: &Path, events: &Path) -> io::Result<()> {
    if !events.ends_with("memory.oom_control") || !events.exists() {
        return Ok(());
    }
    let (dir, events) = (dir.to_owned(), events.to_owned());
    let watch = move || {
        // Polling alone works too, only later.
        let notifications = subscribe(&events).ok();
        let mut quick_polls = 0;
        while !oom::has_killed(&events) {
            let is_notified = wait(notifications.as_ref(), if quick_polls > 0 { QUICK_POLL_MS } else { POLL_MS });
            quick_polls = if is_notified { QUICK_POLLS } else { quick_polls.saturating_sub(1) };
        }
        if let Err(error) = control::send_stop(&dir, Duration::ZERO) {
            crate::log(&format!("cannot kill the container after an OOM kill: {error}"));
        }
    };
    thread::Builder::new().spawn(watch).map(drop)
}

/// An eventfd that becomes readable when the cgroup runs out of memory.
fn subscribe(events: &Path) -> io::Result<File> {
    // SAFETY: no pointers.
    let descriptor = unsafe { libc::eventfd(0, libc::EFD_CLOEXEC) };
    if descriptor < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is new, and nothing else owns it.
    let notifications = unsafe { File::from_raw_fd(descriptor) };
    let watched = File::open(events)?;
    fs::write(events.with_file_name("cgroup.event_control"), format!("{descriptor} {}", watched.as_raw_fd()))?;
    Ok(notifications)
}

/// Returns whether a notification came within the timeout.
fn wait(notifications: Option<&File>, timeout_ms: i32) -> bool {
    // poll ignores a negative descriptor.
    let mut polled = libc::pollfd { fd: notifications.map_or(-1, File::as_raw_fd), events: libc::POLLIN, revents: 0 };
    // SAFETY: the list has one element.
    let is_ready = unsafe { libc::poll(&raw mut polled, 1, timeout_ms) } > 0;
    is_ready && notifications.is_some_and(|mut file| file.read(&mut [0; 8]).is_ok())
}

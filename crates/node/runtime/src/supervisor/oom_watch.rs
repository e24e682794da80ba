//! Kills the whole container when one of its processes is OOM-killed on cgroup v1, which has no `memory.oom.group`.
//!
//! Otherwise a script would go on with a truncated result, and a worker pool would wait forever for its dead worker.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::{AsRawFd, FromRawFd};
use std::path::Path;

use shim::oom;
use shim::spec::Spec;

/// The kernel sends no notification when the whole node runs out of memory, so the counter is also polled.
const POLL_NS: u64 = 1_000_000_000;
/// A notification comes before the kill. After one, the counter is polled this many times at the short interval.
const QUICK_POLLS: u32 = 200;
const QUICK_POLL_NS: u64 = 1_000_000;

pub struct OomWatch<'a> {
    events: &'a Path,
    /// Without them, polling finds the kill later.
    pub notifications: Option<File>,
    quick_polls: u32,
    /// The time of the next poll, on the boot clock.
    pub due_ns: u64,
}

impl OomWatch<'_> {
    /// `None` on cgroup v2, or for a container without a cgroup.
    pub fn start(spec: &Spec) -> Option<OomWatch<'_>> {
        let is_needed =
            |events: &&Path| spec.oom_group == Some(true) && events.ends_with("memory.oom_control") && events.exists();
        let events = spec.memory_events.as_deref().filter(is_needed)?;
        Some(OomWatch { events, notifications: subscribe(events).ok(), quick_polls: 0, due_ns: 0 })
    }

    /// Polls the counter if that is due.
    pub fn finds_kill(&mut self, now_ns: u64) -> bool {
        let is_notified = self.notifications.as_ref().is_some_and(|mut file| file.read(&mut [0; 8]).is_ok());
        if !is_notified && now_ns < self.due_ns {
            return false;
        }
        self.quick_polls = if is_notified { QUICK_POLLS } else { self.quick_polls.saturating_sub(1) };
        self.due_ns = now_ns + if self.quick_polls > 0 { QUICK_POLL_NS } else { POLL_NS };
        oom::has_killed(self.events)
    }
}

/// An eventfd that becomes readable when the cgroup runs out of memory.
fn subscribe(events: &Path) -> io::Result<File> {
    // SAFETY: no pointers.
    let descriptor = unsafe { libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK) };
    if descriptor < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is new, and nothing else owns it.
    let notifications = unsafe { File::from_raw_fd(descriptor) };
    let watched = File::open(events)?;
    fs::write(events.with_file_name("cgroup.event_control"), format!("{descriptor} {}", watched.as_raw_fd()))?;
    Ok(notifications)
}

//! The kernel's cgroup freezer, in both versions of cgroups.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use crate::disk::read_text;

/// The control file on cgroup v1.
pub const V1: &str = "freezer.state";
/// The control file on cgroup v2.
pub const V2: &str = "cgroup.freeze";

/// A container that the kernel has not frozen within this time is killed. A process in an uninterruptible sleep can prevent it.
pub const CONFIRM_WITHIN: Duration = Duration::from_secs(10);

/// The freezer of one cgroup and its descendants, named by its control file.
#[derive(Clone, Copy)]
pub struct Freezer<'a>(pub &'a Path);

impl Freezer<'_> {
    /// Whether it can freeze this process. The kernel reports an empty cgroup as frozen too.
    pub fn controls(self, pid: i32) -> bool {
        self.0.exists() && self.members().contains(&pid)
    }

    /// Returns whether all processes are frozen. Call it again until they are.
    pub fn freeze(self) -> io::Result<bool> {
        self.write("FROZEN", "1")?;
        if self.is_v1() {
            return Ok(read_text(self.0)?.trim() == "FROZEN");
        }
        let events = read_text(&self.0.with_file_name("cgroup.events"))?;
        Ok(events.lines().any(|line| line == "frozen 1"))
    }

    pub fn thaw(self) -> io::Result<()> {
        self.write("THAWED", "0")
    }

    /// Kills all processes without letting them run again. On cgroup v1 a frozen process dies only when it is thawed.
    pub fn kill(self) {
        for pid in self.members() {
            // SAFETY: no pointers.
            unsafe { libc::kill(pid, libc::SIGKILL) };
        }
        // A privileged container may have made cgroups in its own.
        let entries = self.0.parent().and_then(|group| fs::read_dir(group).ok()).into_iter().flatten().flatten();
        for child in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
            Freezer(&child.path().join(if self.is_v1() { V1 } else { V2 })).kill();
        }
        // It fails only if the cgroup is gone.
        let _ = self.thaw();
    }

    fn is_v1(self) -> bool {
        self.0.ends_with(V1)
    }

    fn write(self, v1: &str, v2: &str) -> io::Result<()> {
        let value = if self.is_v1() { v1 } else { v2 };
        File::options().write(true).open(self.0)?.write_all(value.as_bytes())
    }

    /// A process of another PID namespace is listed as 0, which to `kill` is the caller's own process group.
    fn members(self) -> Vec<i32> {
        let listed = read_text(&self.0.with_file_name("cgroup.procs")).unwrap_or_default();
        listed.lines().filter_map(|line| line.parse().ok()).filter(|pid| *pid > 1).collect()
    }
}

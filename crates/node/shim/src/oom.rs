//! The kernel's count of the processes that it has killed in a container for lack of memory.

use std::path::Path;

use crate::disk;

/// Whether a process of the cgroup was OOM-killed. `events` is its `memory.events` (v2) or `memory.oom_control` (v1).
pub fn has_killed(events: &Path) -> bool {
    let is_kill = |line: &str| line.strip_prefix("oom_kill ").is_some_and(|count| count.trim() != "0");
    disk::read_text(events).is_ok_and(|text| text.lines().any(is_kill))
}

//! The node's settings that apply to every container.

use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Settings {
    /// An OOM kill ends only the process that the kernel chose, and the exit code decides whether the container has failed.
    pub single_process_oom_kill: bool,
    /// The soft limit on open files. The agent's hard limit caps it.
    pub open_files: u64,
    /// The program's bytes in one segment of a log.
    pub log_max_bytes: u64,
    /// The segments kept for each run of a container: the first, and the last ones.
    pub log_max_files: u64,
    /// How long a container may stay frozen before it is killed. Zero: self-fencing stops containers with signals.
    pub freeze_timeout: Duration,
}

impl Settings {
    pub const DEFAULT: Settings = Settings {
        single_process_oom_kill: false,
        // Enough for servers, and still quick for programs that close every possible descriptor.
        open_files: 65_536,
        log_max_bytes: 10 << 20,
        log_max_files: 10,
        freeze_timeout: Duration::from_secs(12 * 3600),
    };
}

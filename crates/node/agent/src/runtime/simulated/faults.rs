//! The faults of a simulated node's host. A test writes them as JSON to the file that `SIMULATED_FAULTS` names.

use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use serde::Deserialize;

/// How often a running container reads the file.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Faults {
    /// New containers exit with 1 almost at once.
    pub fails_pods: bool,
    /// No container can be created.
    pub fails_starts: bool,
    /// The UIDs of Pods whose running containers exit with 1.
    pub failed_pods: Vec<String>,
    /// In order of time.
    pub outages: Vec<Outage>,
}

/// The host went down at this time of the boot clock.
#[derive(Clone, Copy, Deserialize)]
pub struct Outage {
    pub at: Duration,
    pub is_clean: bool,
}

impl Faults {
    pub fn read() -> Option<Faults> {
        static PATH: LazyLock<Option<PathBuf>> = LazyLock::new(|| std::env::var_os("SIMULATED_FAULTS").map(Into::into));
        serde_json::from_slice(&std::fs::read(PATH.as_ref()?).ok()?).ok()
    }
}

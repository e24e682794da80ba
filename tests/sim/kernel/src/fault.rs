//! The faults that a script requests from the kernel, each as one line of JSON. The crate `tests` includes this file.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The abstract Unix socket that accepts `(machine, Fault)`. It responds with one byte when the fault is in effect.
pub const SOCKET: &str = "faults";

/// `tests::sim::Machine` documents each.
#[derive(Debug, Serialize, Deserialize)]
pub enum Fault {
    Block { to: PathBuf },
    Unblock { to: PathBuf },
    Delay { to: PathBuf, max: Duration },
    Isolate,
    ResetConnections,
    HealNetwork,
    ClockOffset { millis: i64 },
    SlowDisk { max: Duration },
    HangDisk,
    RepairDisk,
    StallThreads { max: Duration },
    PowerOffAtSync { nth: Option<u32> },
    PowerOff,
    SyncDisk,
}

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
    Firewall(Option<Firewall>),
    ResetConnections,
    HealNetwork,
    ClockOffset { millis: i64 },
    SlowDisk { max: Duration },
    HangDisk,
    RepairDisk,
    ReadOnlyDisk(bool),
    StallThreads { max: Duration },
    PowerOffAtSync { nth: Option<u32> },
    PowerOff,
    SyncDisk,
}

/// A packet filter on one machine. It does not apply to the machine's connections to itself.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Firewall {
    pub rule: Rule,
    pub direction: Direction,
    /// Only the connections to this port; `None` is all.
    pub port: Option<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Rule {
    /// The connections that are opened in this direction hang, including established ones.
    Drop,
    /// They are refused, and established ones are reset at their next packet.
    Reject,
    /// They are refused, but established ones work.
    RejectNew,
    /// Whoever has opened a connection, it stalls at the first larger write in this direction, as with a wrong MTU.
    DropLargerThan(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Direction {
    Inbound,
    Outbound,
}

//! The FIFO `control`, over which the agent tells a shim what to do: lines `stop MILLISECONDS`, `thaw FROZEN_NS TENURE` and `end-input`.

use std::ffi::CString;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

/// The grace period of an ephemeral container. An interactive shell ignores SIGTERM, and must not delay the Pod's result for long.
pub const EPHEMERAL_GRACE: Duration = Duration::from_secs(1);
/// Of a line that does not end.
const PENDING_BYTES_MAX: usize = 4096;

/// What a shim is told.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Order {
    /// To end the container, and how long it may take, in milliseconds.
    Stop(u64),
    /// To end the freeze that began at this time of the boot clock, unless the Lease has lapsed since the agent decided in `tenure`.
    Thaw { frozen_at: Duration, tenure: u64 },
    /// To end the container's stdin.
    EndInput,
}

/// The shim's end. It is open for both directions, so that it has no end when a writer leaves.
pub fn open(dir: &Path) -> io::Result<File> {
    let path = dir.join("control");
    let name = CString::new(path.as_os_str().as_bytes())?;
    // SAFETY: the path is a C string.
    if unsafe { libc::mkfifo(name.as_ptr(), 0o600) } != 0 {
        let error = io::Error::last_os_error();
        if error.kind() != io::ErrorKind::AlreadyExists {
            return Err(error);
        }
    }
    OpenOptions::new().read(true).write(true).custom_flags(libc::O_NONBLOCK).open(path)
}

/// Takes the orders of all whole lines; what else they say is passed over.
pub fn read_orders(control: &mut File, pending: &mut Vec<u8>, mut take: impl FnMut(Order)) {
    let mut bytes = [0; 256];
    while let Ok(length @ 1..) = control.read(&mut bytes) {
        pending.extend_from_slice(&bytes[..length]);
    }
    while let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
        let line = String::from_utf8_lossy(&pending[..end]).into_owned();
        pending.drain(..=end);
        if let Some(grace_ms) = line.strip_prefix("stop ").and_then(|ms| ms.trim().parse().ok()) {
            take(Order::Stop(grace_ms));
        } else if let Some(thaw) = parse_thaw(&line) {
            take(thaw);
        } else if line == "end-input" {
            take(Order::EndInput);
        }
    }
    if pending.len() > PENDING_BYTES_MAX {
        pending.clear();
    }
}

fn parse_thaw(line: &str) -> Option<Order> {
    let (frozen_ns, tenure) = line.strip_prefix("thaw ")?.split_once(' ')?;
    Some(Order::Thaw { frozen_at: Duration::from_nanos(frozen_ns.parse().ok()?), tenure: tenure.parse().ok()? })
}

/// Sends [`Order::Thaw`].
pub fn send_thaw(dir: &Path, frozen_at: Duration, tenure: u64) -> io::Result<()> {
    send(dir, &format!("thaw {} {tenure}\n", frozen_at.as_nanos()))
}

/// Tells the shim to stop its container.
pub fn send_stop(dir: &Path, grace: Duration) -> io::Result<()> {
    send(dir, &format!("stop {}\n", grace.as_millis()))
}

/// Tells the shim that the container's stdin ends with what was written to it.
pub fn send_end_of_input(dir: &Path) -> io::Result<()> {
    send(dir, "end-input\n")
}

/// A shim that is gone needs no order.
fn send(dir: &Path, line: &str) -> io::Result<()> {
    match OpenOptions::new().write(true).custom_flags(libc::O_NONBLOCK).open(dir.join("control")) {
        Ok(mut control) => control.write_all(line.as_bytes()),
        Err(error) if error.raw_os_error() == Some(libc::ENXIO) => Ok(()),
        Err(error) => Err(error),
    }
}

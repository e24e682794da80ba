//! Whether the pull of an image is held up by its registry or the disk. Requests are retried for minutes, so a pull's result comes too late.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::http::{Cause, Problem};

#[derive(Clone, Debug, PartialEq)]
pub enum StallKind {
    RateLimit,
    /// Also a timeout or a server error.
    Unreachable,
    /// A layer could not be unpacked, and the disk was nearly full.
    DiskFull,
}

/// A failure that says nothing about the image, and that another node may not have.
#[derive(Clone, Debug, PartialEq)]
pub struct Stall {
    /// As the image's name has it, even if a mirror was asked too.
    pub registry: String,
    pub kind: StallKind,
    pub message: String,
    first: Instant,
    latest: Instant,
}

impl Stall {
    /// For how long no request has succeeded.
    pub fn duration(&self) -> Duration {
        self.first.elapsed()
    }

    /// How long ago the latest request failed.
    pub fn age(&self) -> Duration {
        self.latest.elapsed()
    }
}

/// Shared by all pulls of one image with the same credentials.
pub struct Progress {
    registry: String,
    stall: Mutex<Option<Stall>>,
}

impl Progress {
    pub fn new(registry: &str) -> Progress {
        Progress { registry: registry.to_owned(), stall: Mutex::default() }
    }

    pub fn stall(&self) -> Option<Stall> {
        self.stall.lock().clone()
    }

    pub fn advanced(&self) {
        *self.stall.lock() = None;
    }

    pub fn failed(&self, problem: &Problem) {
        match problem.cause {
            Cause::Lasting => self.advanced(),
            Cause::Throttled(_) => self.stalled(StallKind::RateLimit, &problem.message),
            Cause::Unreachable | Cause::Timeout | Cause::Transient => {
                self.stalled(StallKind::Unreachable, &problem.message)
            }
        }
    }

    pub fn stalled(&self, kind: StallKind, message: &str) {
        let latest = Instant::now();
        let mut stall = self.stall.lock();
        let first = stall.as_ref().map_or(latest, |stall| stall.first);
        *stall = Some(Stall { registry: self.registry.clone(), kind, message: message.to_owned(), first, latest });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn received_data_or_a_missing_tag_ends_a_stall() {
        let progress = Progress::new("docker.io");
        let after = |cause| {
            progress.failed(&Problem { message: String::new(), cause });
            progress.stall().map(|stall| stall.kind)
        };
        assert_eq!(after(Cause::Unreachable), Some(StallKind::Unreachable));
        assert_eq!(after(Cause::Lasting), None);
        assert_eq!(after(Cause::Throttled(None)), Some(StallKind::RateLimit));
        progress.advanced();
        assert_eq!(progress.stall(), None);
    }
}

//! The queue in which an entry waits for its upload.

use super::entry::{Entry, Shape};

/// The uploads of each queue do not wait for those of the other.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Queue {
    /// Many in one request.
    Small,
    /// One at a time.
    Large,
}

impl Entry {
    /// `None` if it is stored.
    pub(super) fn queue(&self) -> Option<Queue> {
        (!self.is_stored).then_some(if self.shape == Shape::Small { Queue::Small } else { Queue::Large })
    }
}

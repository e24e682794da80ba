//! The state of a Pod's file transfers.

use std::time::{Duration, Instant};

use api::cause::{CauseType, Diagnosis};
use tokio_util::task::AbortOnDropHandle;

use crate::files::{Error, Status};

/// A shorter transfer costs no status update.
pub(super) const TICK: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
pub(super) const MESSAGE_MAX: usize = 1024;

#[derive(Default)]
pub(super) enum Fetch {
    #[default]
    NotStarted,
    Running(Box<(AbortOnDropHandle<Result<(), Error>>, Throttled)>),
    Done,
}

/// Limits the status updates of a transfer.
#[derive(Default)]
pub(super) struct Throttled {
    pub status: Status,
    shown: Diagnosis,
    shown_at: Option<Instant>,
}

impl Throttled {
    /// The message to report now. The start and the end of a problem are not delayed.
    pub fn message(&mut self) -> Diagnosis {
        let latest = self.status.message();
        let is_due = self.shown_at.is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL);
        if is_due || latest.has(CauseType::TransferRetrying) != self.shown.has(CauseType::TransferRetrying) {
            (self.shown, self.shown_at) = (shortened(latest), Some(Instant::now()));
        }
        self.shown.clone()
    }
}

pub(super) fn shortened(why: Diagnosis) -> Diagnosis {
    why.reworded(|message| api::text::line(message, MESSAGE_MAX))
}

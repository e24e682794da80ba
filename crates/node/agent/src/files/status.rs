//! What a transfer is doing, as a message for the Pod's status.

use std::sync::Arc;

use api::cause::{CauseType, Diagnosis};
use api::why::files::RETRYING;
use parking_lot::Mutex;
use transfer::Progress;

use super::error::Error;

/// Clones share the message.
#[derive(Clone, Default)]
pub struct Status(Arc<Mutex<Diagnosis>>);

impl Status {
    pub fn message(&self) -> Diagnosis {
        self.0.lock().clone()
    }

    pub fn set(&self, message: impl Into<Diagnosis>) {
        *self.0.lock() = message.into();
    }

    pub(super) fn progress(&self, Progress { done, total, retrying }: Progress) {
        let [done, total] = [done, total].map(|bytes| bytes as f64 / f64::from(1 << 20));
        self.set(match retrying {
            Some(cause) => Diagnosis::new(format!("{RETRYING}{cause}"), CauseType::TransferRetrying),
            None => format!("{done:.1} of {total:.1} MiB").into(),
        });
    }

    pub(super) fn failed(&self, error: &Error) {
        self.set(error.diagnosis().reworded(|error| format!("{RETRYING}{error}")).with(CauseType::TransferRetrying));
    }
}

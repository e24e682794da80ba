//! `deadlineSignal` of a Job or Pod: a signal that announces a time limit.

use proto::core_v1::DeadlineSignal;

use crate::field::{Errors, Path};
use crate::validate::{one_of, pod_spec};

/// The signals that can be sent. A program can handle each, and none means that it has crashed.
pub const SIGNALS: &[&str] =
    &["SIGHUP", "SIGINT", "SIGQUIT", "SIGUSR1", "SIGUSR2", "SIGALRM", "SIGTERM", "SIGCONT", "SIGURG", "SIGXCPU"];

/// The reason of the event, and of a Pod whose container exited with 0 after the signal.
pub const SIGNALED: &str = "DeadlineSignaled";

pub(crate) fn validate(signal: Option<&DeadlineSignal>, at: &Path<'_>, errors: &mut Errors) {
    let Some(DeadlineSignal { signal, seconds_before }) = signal else { return };
    one_of(signal, SIGNALS, &at.child("signal"), errors);
    pod_spec::deadline(Some(*seconds_before), &at.child("secondsBefore"), errors);
}

//! `deadlineSignal` of a Job or Pod: a signal that announces a time limit.

/// The signals that can be sent. A program can handle each, and none means that it has crashed.
pub const SIGNALS: &[&str] =
    &["SIGHUP", "SIGINT", "SIGQUIT", "SIGUSR1", "SIGUSR2", "SIGALRM", "SIGTERM", "SIGCONT", "SIGURG", "SIGXCPU"];

/// The reason of the event, and of a Pod whose container exited with 0 after the signal.
pub const SIGNALED: &str = crate::why::reason::DEADLINE_SIGNALED;

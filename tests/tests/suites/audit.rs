//! The audit log, as an operator reads it.

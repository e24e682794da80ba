//! Secrets encrypted at rest, and the recovery key.

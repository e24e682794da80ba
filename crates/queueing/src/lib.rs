//! Decides which queued workloads get quota.

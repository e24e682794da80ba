//! `docs/reference/metrics.md`.

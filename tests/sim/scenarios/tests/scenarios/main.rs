//! Scripted tests that run the real executable in simulated time. See docs/internals/simulation.md.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod broken_nodes;
mod control_plane;
mod cron_day;
mod operations;
mod regressions;
mod rules;
mod simulator;
mod store;

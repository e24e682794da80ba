//! Scripted tests that run the real executable in simulated time. See docs/internals/simulation.md.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]


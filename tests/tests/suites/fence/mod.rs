//! Self-fencing of real containers, on nodes that are cut off or whose agents die.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod freezing;
mod ground;
mod nodes;
mod signals;

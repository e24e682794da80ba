//! `job exec`, `job attach` and `job forward`, and what `job run -it` and `--forward` share with them.
//!
//! ```text
//!  exec ───────────────────────┐
//!  attach ──▶ shell ───────────┼──▶ task ──▶ container ──▶ pod_stream
//!  forward ──▶ ports, tunnel ──┘    finds    one run of it
//! ```
//!
//! After a lost connection, `exec` fails, `attach` returns to the same container, and `forward` to the same task.

pub mod attach;
pub mod container;
mod detach_keys;
pub mod exec;
pub mod forward;
pub mod ports;
pub mod relay;
pub mod shell;
mod stdin;
mod target;
pub mod task;
pub mod time_limit;
pub mod tty;
mod tunnel;

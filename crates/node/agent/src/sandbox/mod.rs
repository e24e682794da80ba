//! The Pod sandbox: what a Pod's containers share, from before the first one starts until the last one has exited.
//!
//! ```text
//!             volumes --> IPC namespace --> network namespace, address --> firewall --> DNS --> containers
//!  set-up     each step is idempotent, and a failed one is retried
//!  recovery   from each provider's own records
//!  drain      after the last container has exited, until the Pod's TCP data is delivered
//!  teardown   when the Pod has ended, and for every recorded Pod that no longer exists
//! ```
//!
//! The providers do not know each other. [`Sandboxes`] passes values between them.

mod drain;
mod error;
mod ipc;
mod namespace;
mod node;
mod pod;
mod providers;

pub use drain::{Drain, State as DrainState};
pub use error::Error;
pub use pod::{Sandbox, SandboxStatus, Upkeep};
pub use providers::{Config, Sandboxes};

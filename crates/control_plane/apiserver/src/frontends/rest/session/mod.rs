//! Upgraded connections: `pods/exec`, `attach` and `portforward`, and watches and logs over a WebSocket.
//!
//! ```text
//!  client ── upgrade ──▶ wire ──┬── command: exec, attach ── streams ──▶ one session of the agent
//!                               ├── forward: portforward ── spdy ──────▶ one for each connection
//!                               └── relay ◀── watch events, logs
//! ```
//!
//! Clients speak WebSocket, or SPDY if they are older. kubectl's port-forward speaks SPDY within a WebSocket.

mod abandoned;
mod command;
mod forward;
mod relay;
mod socket;
mod spdy;
mod streams;
mod upgrade;
mod wire;

pub use command::{attach, exec};
pub use forward::forward;
pub use relay::{Relay, log};

/// The subresources of a Pod that are sessions.
pub const SUBRESOURCES: [&str; 3] = ["exec", "attach", "portforward"];
/// So many sessions may be open on one server. Their connections no longer count among those that speak HTTP.
pub const SESSIONS_MAX: usize = 1000;
/// The same for watches and logs over a WebSocket, which must not use up the sessions.
pub const RELAYS_MAX: usize = 2000;

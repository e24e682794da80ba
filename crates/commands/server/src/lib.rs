//! The daemons as a library: [`run`] runs the one that a [`Config`] describes. `tests/in_process.rs` is an example.
//!
//! Whatever is process-wide is left to the caller: the allocator, logging, signals, limits, the umask, the embedded binaries,
//! and restarting or exiting.

pub mod backup;
mod daemon;

pub use daemon::address_change::Advertised;
pub use daemon::agent::{AgentArgs, PrepareNode};
pub use daemon::apiserver::{ApiserverArgs, endpoint};
pub use daemon::config::Config;
pub use daemon::controllers::ControllersArgs;
pub use daemon::dev::DevArgs;
pub use daemon::flags::LogFormat;
pub use daemon::join::pinned;
pub use daemon::lifecycle::{Exit, Hooks, run};
pub use daemon::needs;
pub use daemon::peers::Servers;
pub use daemon::ready::Ready;
pub use daemon::registries::RegistryArgs;
pub use daemon::scheduler::SchedulerArgs;
pub use daemon::server::ServerArgs;
pub use daemon::store::StoreArgs;

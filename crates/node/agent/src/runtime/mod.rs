//! What runs containers. A runtime knows starts of containers, not Pods' rules: which start comes when is the worker's.

mod beginning;
mod bundle;
mod cgroup;
mod checkpoint;
mod devices;
mod ends;
pub mod enforcement;
mod error;
pub mod exec;
mod exits;
mod fencing;
mod folder;
mod interface;
mod known;
pub mod last_words;
mod leftovers;
pub(crate) mod listing;
mod mount_points;
mod namespaces;
mod own_files;
pub mod process;
mod programs;
mod seccomp;
mod settings;
mod shutdown;
pub mod simulated;

pub use cgroup::Usage;
pub use error::RuntimeError;
pub use interface::{Deadline, Runtime, Start};
pub(crate) use leftovers::{LOG_RUN, LOG_RUN_DONE};
pub use settings::Settings;
pub use shutdown::{end, shut_down};

//! Daemons: each command's flags, and how it starts the components of a cluster.
//!
//! ```text
//!   dev = member + agent          server = member
//!   member = store -> apiserver -> controllers, scheduler     (stopped in the reverse order)
//! ```
//!
//! A component never knows which command started it: it gets a config, its listener and a signal to stop.

pub mod address_change;
pub mod agent;
pub mod apiserver;
mod blobs;
mod bound_store;
mod components;
pub mod config;
pub mod controllers;
mod data_lock;
pub mod dev;
mod dev_console;
mod dns;
pub mod flags;
mod group;
mod history;
mod host_name;
mod identity;
mod job_files;
pub mod join;
pub mod known_members;
pub mod lifecycle;
mod listen;
mod log_archive;
mod member;
mod memory;
mod metrics;
pub mod needs;
mod network;
pub mod peers;
mod pod_defaults;
mod process;
pub mod ready;
pub mod registries;
mod remote;
pub mod renewal;
mod requests;
mod restart;
pub mod scheduler;
mod scheduler_flags;
pub mod server;
mod shared_settings;
mod sizes;
mod snapshots;
pub mod store;
mod version;

//! The node's DNS process, which is also the proxy behind the `kubernetes` Service.

mod accept;
mod drops;
mod forwards;
mod limits;
mod listeners;
mod process;
mod proxy;
mod queue;
mod records;
#[cfg(test)]
mod records_tests;
mod resolver;
mod shared;

pub use process::main;

pub use super::control::PROCESS_NAME;

//! The API port and its protocols. They translate requests into calls of the registry and the services, and contain no rules.

pub(crate) mod backends;
pub(crate) mod connection;
pub mod console;
pub(crate) mod describe;
pub mod fairness;
pub(crate) mod grpc;
pub(crate) mod grpc_status;
pub(crate) mod intake;
pub(crate) mod lasting;
mod quorum_gate;
pub(crate) mod rest;
pub(crate) mod rest_status;

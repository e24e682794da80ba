//! The types that all other layers share. Nothing here does I/O.

pub mod bundle;
pub mod context;
pub mod keys;
pub mod managed;
pub mod object;
pub mod omissions;
pub mod resource;
pub mod strategy;
pub mod workload;

//! The types that all other layers share. Nothing here does I/O.

pub(crate) mod bundle;
pub(crate) mod context;
pub(crate) mod keys;
pub(crate) mod managed;
pub(crate) mod object;
pub(crate) mod omissions;
pub(crate) mod resource;
pub(crate) mod strategy;
pub(crate) mod workload;

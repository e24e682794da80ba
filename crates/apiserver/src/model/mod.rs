//! The types that all other layers share. Nothing here does I/O.

pub(crate) mod context;
pub(crate) mod keys;
pub(crate) mod managed;
pub(crate) mod object;
pub(crate) mod resource;
pub(crate) mod strategy;

//! Writes the decisions of a pass to the API server.

pub mod act;
mod gang_writes;

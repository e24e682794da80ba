//! How machines join the cluster: join tokens, new nodes and new servers.

pub mod record;
pub mod token;

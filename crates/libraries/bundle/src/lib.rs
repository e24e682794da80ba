//! The format in which uploads and results are sent and stored: a tar archive, cut into compressed chunks.

pub mod chunk;
pub mod lines;
pub mod listing;

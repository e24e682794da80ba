//! Filters and scores nodes, and tries placements on the cluster.

pub mod avoided;
pub mod backfill;
pub mod diagnosis;
mod domains;
pub mod filter;
pub mod full_disk;
mod ranking;
pub mod reserve;
pub mod score;
mod spread;
mod surroundings;
pub mod trial;
pub mod volume_needs;

//! Pods, nodes and their requirements, reduced to what scheduling needs.

pub mod class;
pub mod gang_marks;
pub mod marks;
pub mod node;
pub mod pod;
pub mod pool;
pub mod resources;
pub mod rule;

//! From a Python project to a sweep: the defaults of `job run`, packages, parameters and the executor.

mod defaults;
mod events;
mod executor;
mod installed;
mod node_fields;
mod packages;
mod packages_indexes;
mod packages_launcher;
mod packages_projects;
mod parameters;
mod sweeps;

//! One scenario for each bug that the simulation has found.

mod backdated_retry;
mod fencing_without_shim;
mod interrupted_join;
mod late_bind;

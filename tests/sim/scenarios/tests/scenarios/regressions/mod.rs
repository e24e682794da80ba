//! One scenario for each bug that the simulation has found.

mod fencing_without_shim;

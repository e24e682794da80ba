//! Garbage collection of dependents, in every propagation mode.

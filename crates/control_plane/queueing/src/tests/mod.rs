//! Tests of the engine, on a simulated cluster in which Jobs run for a given time.

mod cohorts;
mod preemption;
mod properties;
mod queues;
mod world;

//! Tests of whole scheduling passes.

mod passes;
mod properties;
mod queues;
mod reservations;
mod rules;
pub mod simulation;
mod volumes;

//! Tests of whole scheduling passes.

mod avoided_devices;
mod cordons;
mod passes;
mod properties;
pub mod queues;
mod quota;
mod reservations;
mod rules;
mod volumes;

//! The queue engine and the scheduler together.

mod cases;
mod lab;
mod needless_victims;
mod properties;
mod week;

//! The queue engine and the scheduler together.

mod cases;
mod lab;
mod properties;
mod week;

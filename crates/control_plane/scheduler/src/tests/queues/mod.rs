//! The queue engine and the scheduler together.

mod awaited;
mod cases;
mod failed_writes;
mod kept;
pub mod lab;
mod least_work;
mod needless_victims;
mod owners;
mod resource_quotas;
mod week;

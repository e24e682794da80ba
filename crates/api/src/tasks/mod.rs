//! The task table of a Job: one row for each completion index, across its retries.
//!
//! ```text
//!  Job status ------------> states    \
//!  status.outputs --------> outputs    |--> Task --> columns: the values that are shown, sorted and matched
//!  runs of Pods, archive -> attempts  /          \-> pace: stragglers and the time left
//! ```
//!
//! The API server builds the rows. `raftsman job tasks` and the console only format them.

pub mod attempts;
pub mod columns;
pub mod outputs;
pub mod pace;
pub mod states;
#[cfg(test)]
mod tests;

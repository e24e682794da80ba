//! Backoff, rate limits and the text form of durations. Time and randomness are arguments.

mod backoff;
pub mod duration;
mod token_bucket;

pub use backoff::Backoff;
pub use token_bucket::{Rate, Timestamp, TokenBucket};

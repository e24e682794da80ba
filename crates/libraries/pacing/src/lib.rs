//! Backoff, rate limits and the text form of durations. Time and randomness are arguments.

mod backoff;
mod complaint;
mod congestion;
pub mod duration;
mod token_bucket;

pub use backoff::Backoff;
pub use complaint::{Complaint, Throttle};
pub use congestion::Congestion;
pub use token_bucket::{Rate, Timestamp, TokenBucket};

//! The client commands, one file for each verb, and what they share.

pub mod bench;
pub mod completion;
pub mod connection;
pub mod cron;
pub mod doctor;
pub mod duration;
pub mod failures;
pub mod generate;
pub mod image;
pub mod job;
pub mod listing;
pub mod member;
pub mod name;
pub mod node;
pub mod order;
pub mod pki;
pub mod print;
pub mod report;
pub mod restored;
pub mod select;
pub mod snapshot;
pub mod store;
pub mod token;
pub mod version;
pub mod workload;

//! Commands for people, one file a verb.

pub mod bench;
pub mod connection;
pub mod cron;
pub mod doctor;
pub mod image;
pub mod job;
pub mod member;
pub mod name;
pub mod node;
pub mod pki;
pub mod print;
pub mod restored;
pub mod snapshot;
pub mod store;
pub mod token;
pub mod version;
pub mod workload;

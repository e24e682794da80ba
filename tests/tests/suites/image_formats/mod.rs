//! Images and registries as they occur in practice.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod credentials;
mod documents;
mod layers;
mod rate_limit;
mod retries;
mod server;

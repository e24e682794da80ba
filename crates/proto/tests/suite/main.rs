//! The tests of this crate. As unit tests, they would compile all generated code a second time.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod check;
mod codec;
mod document;
mod etcd;
mod json;
mod quantity;

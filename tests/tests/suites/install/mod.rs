//! The executable and what its packages contain. `make test-install` installs the packages themselves.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod executable;
mod host;
mod package;

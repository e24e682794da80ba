//! Directory trees as tar archives: a deterministic writer, and an extractor for untrusted archives.
//!
//! [`Writer`] streams an archive. [`Archive`] produces any range of the same bytes on demand, without storing them.

mod archive;
mod collect;
mod entry;
mod error;
mod extract;
mod limits;
mod spelling;
#[cfg(test)]
mod tests;
mod writer;

pub use archive::Archive;
pub use collect::{Collector, PathError, Warnings};
pub use entry::{Attributes, END_BYTES, Entry, Kind, Root, children, relative_name};
pub use error::Error;
pub use extract::{Modes, Options, Overwrite, extract};
pub use limits::{ENTRIES_MAX, Limits, Summary};
pub use spelling::Spellings;
pub use writer::{Writer, wrap_stream};

//! Uploads and downloads of bundles, for the CLI and the agent: chunking, verification, retries and progress.
//!
//! A transfer holds only a few chunks in memory. Dropping its future cancels it, and repeating an upload resumes it.

mod chunk_cache;
mod chunking;
mod download;
mod error;
mod last_cause;
mod session;
mod source;
mod stream;
mod upload;

pub use bundle::chunk::CHECKPOINT_BYTES_MAX;
pub use bundle::lines::Lines;
pub use chunk_cache::ChunkCache;
pub use download::Download;
pub use error::Error;
pub use session::{OnProgress, Progress, Transfer};
pub use source::Source;
pub use stream::Reader;
pub use upload::Uploaded;

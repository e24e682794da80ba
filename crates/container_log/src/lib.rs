//! What containers printed, read from the files that their shims write.
//!
//! ```text
//!  output.N ──▶ records ──▶ lines ──▶ read
//!               across      joins the   chunks, warnings, following;
//!               rotations   parts       starts at a `bookmark` or at the `tail`
//! ```

pub mod bookmark;
pub mod lines;
pub mod read;
mod records;
mod tail;
#[cfg(test)]
mod tests;

//! What containers printed, read from the files that their shims write or from the log archive's packed copy of them.
//!
//! ```text
//!  output.N ───────────▶ files ──▶ records ──▶ lines ──▶ read
//!     │                    ▲       across      joins the   chunks, warnings, following;
//!     └─▶ packed, ──▶ archived     rotations   parts       starts at a `bookmark` or at the `tail`
//!         parts
//! ```

mod archived;
pub mod bookmark;
mod files;
pub mod lines;
pub mod options;
pub mod packed;
#[cfg(test)]
mod packed_tests;
pub mod parts;
pub mod read;
mod records;
mod tail;
#[cfg(test)]
mod tests;

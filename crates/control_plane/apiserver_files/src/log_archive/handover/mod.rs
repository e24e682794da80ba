//! Copies a member's archived logs to the other servers before it is removed.
//!
//! The removal and the member share one record, which both change by compare-and-swap. So a removal needs only the store.
//!
//! ```text
//!            removal               member             member
//!   Idle ─────────────▶ Requested ────────▶ Copying ─────────▶ Done ── not renewed for a minute ──▶ Idle
//!     └── no logs ──▶ Done                     └─────────────▶ Failed
//! ```
//!
//! From Requested to Done, the member stores no logs, so agents upload to other servers. Nor does it confirm any to another member
//! that is leaving, so two cannot rely on each other. It deletes nothing, so a handover can be interrupted and repeated.

mod gate;
mod receive;
mod record;
mod removal;
mod send;

pub(super) use gate::Gate;
pub use record::Handover;
pub use removal::{CachedRecords, Entry, Leaving, RecordStore, require_done};
pub(super) use send::run;

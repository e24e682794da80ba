//! What a Job's dependencies allow.

use api::cause::Diagnosis;
use api::indexes::Indexes;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Gate {
    /// The Job must not start yet.
    pub waits: bool,
    /// A dependency can no longer hold; the text says which and why.
    pub failed: Option<Diagnosis>,
    /// It is part of a rerun that was cancelled upstream; see [`api::rerun`].
    pub withdrawn: Option<Diagnosis>,
    /// The indexes that must not start yet, or never.
    pub shut: Indexes,
    /// Of these, those without which the Job completes.
    pub skipped: Indexes,
    /// Of these, those that fail now.
    pub lost: Indexes,
    /// Of these, those that never start, but fail the Job only if the others do not meet its successPolicy. The text says why.
    pub stranded: Option<(Indexes, String)>,
}

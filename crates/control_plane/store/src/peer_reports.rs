//! What the other members last reported about themselves. [`crate::members::probe`] keeps it current.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use proto::raftsman_store_v1::MemberHealth;

/// The reports of the peers that responded to the last probe, by member id.
#[derive(Default)]
pub struct Reports(Mutex<BTreeMap<u64, MemberHealth>>);

impl Reports {
    /// A copy of the current reports.
    pub fn get(&self) -> BTreeMap<u64, MemberHealth> {
        self.0.lock().clone()
    }

    /// Replaces them all.
    pub fn set(&self, reports: BTreeMap<u64, MemberHealth>) {
        *self.0.lock() = reports;
    }
}

//! What is kept for each queued workload, by phase. An array may have Pods in several phases at once.

use std::collections::BTreeMap;
use std::ops::Index;
use std::sync::Arc;

use api::time::Instant;

use crate::fit::{Fit, Flavoring};
use crate::kept::{Kept, Phase};
use crate::nodes::Placement;
use crate::workload::Id;

/// Quota in one combination of flavors, and nodes for it.
#[derive(Clone, Debug)]
pub(crate) struct Booking {
    pub fit: Arc<Fit>,
    pub flavors: Flavoring,
    /// Empty in the phases in which the scheduler chooses the nodes.
    pub placement: Placement,
    /// A workload that could preempt this one has arrived, and may be able to take its place from this time.
    pub outranked_from: Option<Instant>,
}

impl Booking {
    pub fn new(fit: Arc<Fit>, flavors: Flavoring) -> Booking {
        Booking { fit, flavors, placement: Placement::default(), outranked_from: None }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Bookings([BTreeMap<Id, Kept<Booking>>; Phase::Yielded as usize + 1]);

impl Index<Phase> for Bookings {
    type Output = BTreeMap<Id, Kept<Booking>>;

    fn index(&self, phase: Phase) -> &Self::Output {
        &self.0[phase as usize]
    }
}

impl Bookings {
    pub fn insert(&mut self, id: Id, kept: Kept<Booking>) {
        self.0[kept.phase() as usize].insert(id, kept);
    }

    pub fn remove(&mut self, phase: Phase, id: &Id) -> Option<Kept<Booking>> {
        self.0[phase as usize].remove(id)
    }

    pub fn take_if(&mut self, phase: Phase, test: impl Fn(&Id, &Kept<Booking>) -> bool) -> Vec<(Id, Kept<Booking>)> {
        self.0[phase as usize].extract_if(.., |id, kept| test(id, kept)).collect()
    }

    pub fn rooms(&self, phase: Phase) -> impl Iterator<Item = &Booking> {
        self[phase].values().map(|kept| &kept.room)
    }

    pub fn rooms_mut(&mut self, phase: Phase) -> impl Iterator<Item = (&Id, &mut Booking)> {
        self.0[phase as usize].iter_mut().map(|(id, kept)| (id, &mut kept.room))
    }
}

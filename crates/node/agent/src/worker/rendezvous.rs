//! Holds the containers of a gang's rank until its Pod has the address of rank 0. See `api::rendezvous`.

use std::ops::ControlFlow::{self, Break, Continue};

use api::meta::Object;
use api::rendezvous::lacks_address;
use api::why::reason::WAITING_FOR_RANK_0;
use chrono::{DateTime, TimeDelta, Utc};

use super::Worker;
use super::life::Blocked;
use crate::types::Role;

/// The address ends the wait. An earlier attempt would only ask the registry for the image again.
const RETRY: TimeDelta = TimeDelta::hours(1);

impl Worker {
    /// The last step before a start, so that pulling and fetching overlap with those of rank 0.
    pub(super) fn await_rank_0(&mut self, index: usize) -> ControlFlow<()> {
        if !lacks_address(self.pod.meta()) || self.member(index).role == Role::Ephemeral {
            return Continue(());
        }
        self.lives[index].blocked = Some(Blocked {
            reason: WAITING_FOR_RANK_0.to_owned(),
            why: "Waiting for the address of rank 0".into(),
            until: Utc::now() + RETRY,
        });
        Break(())
    }

    /// Call this after each update of the Pod.
    pub(super) fn note_rank_0(&mut self) {
        if lacks_address(self.pod.meta()) {
            return;
        }
        for blocked in self.lives.iter_mut().flat_map(|life| &mut life.blocked) {
            if blocked.reason == WAITING_FOR_RANK_0 {
                blocked.until = DateTime::UNIX_EPOCH;
            }
        }
    }
}

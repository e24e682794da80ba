//! What becomes of a Pod while its node cannot write to its disk.
//!
//! | The Pod | |
//! |---|---|
//! | has not started | waits, until its Job moves it |
//! | needs another container start | waits; a Job's Pod is then evicted |
//! | has a container that exits | loses that container, whatever its exit code: what it wrote may be gone |

use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

use api::cause::Diagnosis;
use chrono::{TimeDelta, Utc};

use super::Worker;
use crate::node::residents::{Blame, Notice};
use crate::types::Role;

/// Starts within this time share a probe.
const PROBE_VALID_FOR: Duration = Duration::from_millis(500);
const RETRY: TimeDelta = TimeDelta::seconds(1);

impl Worker {
    /// Adds the disk's fault to a failure to store files. Such a node cannot keep them for a rescue either.
    pub(super) fn with_disk_cause(&self, why: Diagnosis) -> Diagnosis {
        let causes = self.shared.fitness.disk.fault().into_iter().flat_map(|fault| fault.diagnosis().causes);
        causes.fold(why, Diagnosis::with)
    }

    /// Comes before the first write for a container. A worker that hangs in a write could not give its Pod up.
    pub(super) async fn require_disk(&mut self, index: usize) -> ControlFlow<()> {
        let Some(fault) = self.shared.fitness.disk.check(PROBE_VALID_FOR).await else { return Continue(()) };
        let why = self.locate(fault.diagnosis()).reworded(|why| format!("The node {why}"));
        let is_lasting = (Utc::now() - fault.since).to_std().is_ok_and(|age| age >= fault.grace());
        if is_lasting && self.has_started() && self.belongs_to_job() && self.member(index).role != Role::Ephemeral {
            self.leave(Notice { why: why.message, blame: Blame::Node });
        } else {
            self.lives.iter_mut().for_each(|life| life.sandbox_error = None);
            self.hold(index, why, RETRY);
        }
        Break(())
    }
}

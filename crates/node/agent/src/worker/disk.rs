//! What becomes of a Pod while its node cannot write to its disk.
//!
//! | The Pod | |
//! |---|---|
//! | has not started | waits, until its Job moves it |
//! | needs another container start | waits; a Job's Pod is then evicted |
//! | has a container that exits | loses that container, whatever its exit code: what it wrote may be gone |

use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::Duration;

use api::cause::Diagnosis;
use chrono::{DateTime, TimeDelta, Utc};
use tokio::time::{Instant, sleep};

use super::Worker;
use crate::node::disk::Fault;
use crate::node::residents::Notice;
use crate::shared::Shared;
use crate::types::{Exit, Role, StartId};

/// Starts within this time share a probe.
const PROBE_VALID_FOR: Duration = Duration::from_millis(500);
const RETRY: TimeDelta = TimeDelta::seconds(1);
const POLL: Duration = Duration::from_secs(1);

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
            self.leave(Notice { why: why.message, for_the_node: true });
        } else {
            self.lives.iter_mut().for_each(|life| life.sandbox_error = None);
            self.hold(index, why, RETRY);
        }
        Break(())
    }
}

/// Completes when the container has exited, and its shim has been unable to record that for a while.
pub(super) async fn unrecorded_exit(shared: &Shared, id: &StartId) -> Fault {
    let disk = &shared.fitness.disk;
    loop {
        disk.until(|fault| fault.is_some_and(|fault| disk.affects_records(fault))).await;
        let mut last_alive = Instant::now();
        while let Some(fault) = disk.fault().filter(|fault| disk.affects_records(fault)) {
            if !shared.containers.runtime.has_exited(id) {
                last_alive = Instant::now();
            } else if last_alive.elapsed() >= fault.grace() {
                return fault;
            }
            sleep(POLL).await;
        }
    }
}

/// Gives up a container with an [`unrecorded_exit`].
pub(super) async fn abandon(shared: &Arc<Shared>, id: &StartId, started_at: DateTime<Utc>, fault: Fault) -> Exit {
    shared.containers.runtime.abandon(id).await;
    threads::spawn(clean_up(shared.clone(), id.clone()));
    let why = fault.diagnosis().reworded(|why| format!("the container's result is lost, because the node {why}"));
    Exit { causes: why.stored(), message: why.message, started_at, ..Exit::unknown(Utc::now()) }
}

/// Frees the container's devices and archives its log once the disk works again, unless its Pod is removed first.
async fn clean_up(shared: Arc<Shared>, id: StartId) {
    let runtime = &shared.containers.runtime;
    let removed = async {
        while runtime.output(&id).is_some_and(|directory| directory.try_exists().unwrap_or(true)) {
            sleep(POLL).await;
        }
    };
    tokio::select! {
        _ = runtime.wait(&id) => {}
        () = removed => return,
    }
    shared.fitness.devices.freed.notify_waiters();
    shared.logs.spool.unblock(move |spool| spool.collect(&id)).await;
}

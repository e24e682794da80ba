//! Gives up a container whose exit cannot be written to the disk.

use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use tokio::time::{Instant, sleep};

use crate::node::disk::Fault;
use crate::shared::Shared;
use crate::types::{Exit, StartId};

const POLL: Duration = Duration::from_secs(1);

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
    let why = fault.diagnosis().reworded(|why| format!("the container's result is lost, because the node {why}"));
    let exit = Exit { causes: why.stored(), message: why.message, started_at, ..Exit::unknown(Utc::now()) };
    threads::spawn(clean_up(shared.clone(), id.clone(), exit.clone()));
    exit
}

/// Archives what is readable of the log, because the disk may never work again. If it does before the Pod is removed, this
/// frees the container's devices and archives the log again.
async fn clean_up(shared: Arc<Shared>, id: StartId, exit: Exit) {
    let unrecorded = id.clone();
    shared.logs.spool.unblock(move |spool| spool.collect_unrecorded(&unrecorded, exit)).await;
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

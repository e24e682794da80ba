//! Self-fencing of real containers: the rule that a shim gets, and what it records of its freezes.

use std::io;
use std::path::Path;
use std::time::Duration;

use shim::freezer::Freezer;
use shim::freezes::Freezes;
use shim::spec::{Freezing, Silence};

use super::leftovers::RUN;
use super::{Deadline, Settings, cgroup, exec};
use crate::memory::Memory;
use crate::types::StartId;

/// A shim also freezes when it cannot read the renewals, or just before one arrives. So its record is polled.
const POLL: Duration = Duration::from_secs(5);

pub fn rule(id: &StartId, deadline: Deadline, lease: &Path, settings: Settings) -> Silence {
    // Who tolerates more milliseconds than the field holds is not ended by it either way.
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let freezing = (deadline.may_freeze && !settings.freeze_timeout.is_zero())
        .then(|| Freezing { freezer: cgroup::freezer(id), timeout_ms: millis(settings.freeze_timeout) });
    Silence {
        lease: lease.to_owned(),
        after_ms: millis(deadline.after),
        grace_ms: millis(deadline.grace),
        tenure: Some(deadline.tenure),
        freezing,
    }
}

/// Reads only from memory, because the disk may hang.
pub fn freezes(memory: &Memory, id: &StartId) -> Freezes {
    let run = memory.find(&id.pod_uid, &format!("{}.{}", id.container, id.number));
    run.map(|run| read(&run)).unwrap_or_default()
}

fn read(run: &Path) -> Freezes {
    Freezes::read(run).ok().flatten().unwrap_or_default()
}

pub async fn frozen(memory: &Memory, id: &StartId) {
    loop {
        tokio::time::sleep(POLL).await;
        if freezes(memory, id).frozen_at.is_some() {
            return;
        }
    }
}

/// For a shim that does not act. On cgroup v1, SIGKILL alone does not end a frozen process.
pub fn kill_if_frozen(memory: &Memory, id: &StartId) {
    if freezes(memory, id).frozen_at.is_some() {
        Freezer(&cgroup::freezer(id)).kill();
    }
}

/// Starts a command, unless it would be frozen along with the container.
pub fn exec(program: &Path, dir: &Path, command: &exec::Command) -> io::Result<exec::Process> {
    if read(&dir.join(RUN)).frozen_at.is_some() {
        let why = "the container is frozen, because its node could not renew its Lease; try again when it is thawed";
        return Err(io::Error::new(io::ErrorKind::ResourceBusy, why));
    }
    exec::Process::start(program, dir, command)
}

//! Containers without processes, for scale and fault tests. Each runs and ends as its Pod's annotation says, such as
//! `raftsman.io/simulate: "run=250ms,exit=0"`.
//!
//! By default a run is forgotten at its end, and a new agent continues from the Pod's status. With `record=true` it is kept in
//! `simulated/POD_UID/CONTAINER.NUMBER` until the Pod is deleted, and the agent recovers it like a real one.

mod annotation;
mod container;
mod faults;
pub mod storing;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

pub use annotation::log;
use atomic_file::{DEFAULT_MODE, Durability, parent, sync_dir, write_atomic};
use checksum::Checksum;
use chrono::Utc;
use container::Container;
use faults::Faults;
use parking_lot::Mutex;
use proto::core_v1::Pod;
use shim::freezes::Freezes;
use shim::record::OutputActivity;
use shim::renewal::Renewal;
use tokio::sync::Notify;

use super::listing::{is_plain, names};
use super::{Runtime, RuntimeError, Start, checkpoint};
use crate::directory::RENEWAL_FILE;
use crate::types::{Exit, Run, StartId, container_statuses, uid};

/// Takes the place of a container's shim.
struct Supervisor {
    id: StartId,
    container: Mutex<Container>,
    record: Option<PathBuf>,
    /// It was stopped, frozen or thawed.
    changed: Notify,
}

impl Supervisor {
    /// Blocks for an fsync if the run is recorded.
    fn save(&self, container: &Container) -> io::Result<()> {
        let Some(path) = &self.record else { return Ok(()) };
        write_atomic(path, serde_json::to_vec(container)?, DEFAULT_MODE, Durability::Synced)
    }

    fn trace(&self, container: &Container) {
        let (StartId { pod_uid, container: name, number }, started_ns) = (&self.id, container.started.as_nanos());
        let ended_ns = container.has_ended.then_some(container.ends.as_nanos());
        let frozen_ns = container.freeze.map(|freeze| freeze.at.as_nanos());
        let thawed_ns = container.freeze.and_then(|freeze| freeze.thawed_at).map(|at| at.as_nanos());
        tracing::debug!(%pod_uid, container = %name, number, started_ns, ended_ns, frozen_ns, thawed_ns, "simulated run");
    }

    /// Brings the container up to date, and stops it if there is a `grace`. Returns its state, and when to call again.
    fn advance(&self, lease: &Path, grace: Option<Duration>) -> (Run, Duration) {
        let mut container = self.container.lock();
        let before = container.clone();
        let renewed = || Some(Duration::from_nanos(Renewal::read(lease)?.sent_ns));
        let mut poll = Duration::MAX;
        if let Some(faults) = Faults::read() {
            container.apply_outage(&faults, now(), renewed);
            if faults.failed_pods.contains(&self.id.pod_uid) && now() < container.ends && !container.is_frozen() {
                container.fail(now());
            }
            poll = now() + faults::POLL_INTERVAL;
        }
        let next = container.advance(now(), renewed).min(poll);
        if let Some(grace) = grace {
            container.stop(now(), grace);
        }
        self.publish(&before, &container);
        (container.run(), next)
    }

    fn thaw(&self, frozen_at: Duration, renewal: Renewal) {
        let mut container = self.container.lock();
        let before = container.clone();
        container.thaw(frozen_at, now(), Duration::from_nanos(renewal.sent_ns));
        self.publish(&before, &container);
    }

    fn publish(&self, before: &Container, container: &Container) {
        if container == before {
            return;
        }
        if container.ends != before.ends || container.freeze != before.freeze {
            self.changed.notify_waiters();
        }
        self.trace(container);
        if let Err(error) = self.save(container) {
            tracing::warn!(pod = self.id.pod_uid, %error, "cannot record a simulated container");
        }
    }

    async fn wait(&self, lease: &Path) -> Exit {
        loop {
            let changed = self.changed.notified();
            let next = match self.advance(lease, None) {
                (Run::Exited(exit), _) => return exit,
                (Run::Running { .. }, next) => next,
            };
            let _ = tokio::time::timeout(next.saturating_sub(now()), changed).await;
        }
    }
}

fn now() -> Duration {
    Duration::from_nanos(shim::clock::boot_ns())
}

#[derive(Default)]
pub struct SimulatedRuntime {
    pub simulates_traffic: bool,
    /// As [`super::Settings::freeze_timeout`].
    pub freeze_timeout: Duration,
    records: PathBuf,
    lease: PathBuf,
    checksum: Checksum,
    /// By Pod UID.
    pods: Mutex<HashMap<String, Vec<Arc<Supervisor>>>>,
}

impl SimulatedRuntime {
    /// Continues the recorded runs. Must be called within a tokio runtime.
    pub fn open(data_dir: &Path) -> Result<SimulatedRuntime, RuntimeError> {
        let (records, lease) = (data_dir.join("simulated"), data_dir.join(RENEWAL_FILE));
        let checksum = Checksum::of(data_dir).map_err(RuntimeError::at(data_dir))?;
        let runtime = SimulatedRuntime { records, lease, checksum, ..SimulatedRuntime::default() };
        for pod_uid in names(&runtime.records)? {
            runtime.load(&pod_uid).map_err(RuntimeError::at(&runtime.records.join(&pod_uid)))?;
        }
        Ok(runtime)
    }

    fn load(&self, pod_uid: &str) -> io::Result<()> {
        for entry in fs::read_dir(self.records.join(pod_uid))? {
            let path = entry?.path();
            let name = path.file_name().and_then(|name| name.to_str()?.split_once('.'));
            let Some((name, Ok(number))) = name.map(|(name, number)| (name, number.parse())) else { continue };
            let id = StartId { pod_uid: pod_uid.to_owned(), container: name.to_owned(), number };
            let supervisor = self.add(id, serde_json::from_slice(&fs::read(&path)?)?)?;
            // Before the next renewal hides that the Lease had expired.
            supervisor.advance(&self.lease, None);
            // A Pod without a checkpoint has no worker until the node has registered.
            let lease = self.lease.clone();
            threads::spawn(async move { supervisor.wait(&lease).await });
        }
        Ok(())
    }

    fn add(&self, id: StartId, container: Container) -> io::Result<Arc<Supervisor>> {
        let is_recorded = container.simulation.record && is_plain(&id.pod_uid) && is_plain(&id.container);
        let record = is_recorded.then(|| self.records.join(format!("{}/{}.{}", id.pod_uid, id.container, id.number)));
        let supervisor = Arc::new(Supervisor { id, container: Mutex::new(container), record, changed: Notify::new() });
        if let Some(path) = supervisor.record.as_ref().filter(|path| !path.exists()) {
            fs::create_dir_all(parent(path))?;
            sync_dir(&self.records)?;
            sync_dir(parent(&self.records))?;
            supervisor.save(&supervisor.container.lock())?;
        }
        supervisor.trace(&supervisor.container.lock());
        self.pods.lock().entry(supervisor.id.pod_uid.clone()).or_default().push(supervisor.clone());
        Ok(supervisor)
    }

    fn find(&self, id: &StartId) -> Option<Arc<Supervisor>> {
        self.pods.lock().get(&id.pod_uid)?.iter().rfind(|supervisor| supervisor.id == *id).cloned()
    }

    fn forget(&self, id: &StartId) {
        let mut pods = self.pods.lock();
        let Some(runs) = pods.get_mut(&id.pod_uid) else { return };
        runs.retain(|supervisor| supervisor.id != *id || supervisor.record.is_some());
        if runs.is_empty() {
            pods.remove(&id.pod_uid);
        }
    }

    fn recover_from_status(&self, pod: &Pod, uid: &str) -> io::Result<Vec<(StartId, Run)>> {
        let mut found = Vec::new();
        for status in pod.status.iter().flat_map(container_statuses) {
            let number = u32::try_from(status.restart_count).unwrap_or(0);
            let id = StartId { pod_uid: uid.to_owned(), container: status.name.clone(), number };
            let Some(state) = &status.state else { continue };
            if let Some(running) = &state.running {
                let started_at = api::time::opt(&running.started_at).unwrap_or_default();
                let mut container = Container::new(&id, pod, None, now(), started_at);
                // Its record is lost, and the worker decides as it does for a real container.
                if container.simulation.record {
                    continue;
                }
                container.ends = container.ends.saturating_sub((Utc::now() - started_at).to_std().unwrap_or_default());
                self.add(id.clone(), container)?;
                found.push((id, Run::Running { started_at }));
            } else if let Some(terminated) = &state.terminated {
                found.push((id, Run::Exited(Exit::reported(terminated, Default::default()))));
            }
        }
        Ok(found)
    }
}

#[async_trait::async_trait]
impl Runtime for SimulatedRuntime {
    fn name(&self) -> &'static str {
        "simulated"
    }

    fn is_simulated(&self) -> bool {
        true
    }

    fn simulates_traffic(&self) -> bool {
        self.simulates_traffic
    }

    async fn recover(&self, pod: &Pod) -> Result<Vec<(StartId, Run)>, RuntimeError> {
        let uid = pod.metadata.as_ref().map_or("", |metadata| &metadata.uid);
        if self.directory(uid).is_none() {
            return self.recover_from_status(pod, uid).map_err(RuntimeError::at(&self.records));
        }
        let mut runs = self.pods.lock().get(uid).cloned().unwrap_or_default();
        runs.sort_by_key(|supervisor| supervisor.id.number);
        Ok(runs.iter().map(|supervisor| (supervisor.id.clone(), supervisor.advance(&self.lease, None).0)).collect())
    }

    fn is_older_than_boot(&self, id: &StartId) -> bool {
        self.find(id).is_some_and(|supervisor| supervisor.container.lock().is_older_than_boot)
    }

    async fn start(&self, start: Start<'_>) -> Result<Run, RuntimeError> {
        let started_at = Utc::now();
        let mut container = Container::new(start.id, start.pod, start.deadline, now(), started_at);
        if start.deadline.is_some_and(|deadline| deadline.may_freeze) {
            container.allow_freezing(self.freeze_timeout);
        }
        if let Some(faults) = Faults::read() {
            if faults.fails_starts {
                return Err(RuntimeError::at(&self.records)(io::Error::other("simulated fault of the node")));
            }
            if faults.fails_pods {
                container.fail(container.started + Duration::from_millis(100));
            }
            container.simulation.record = true;
        }
        self.add(start.id.clone(), container).map_err(RuntimeError::at(&self.records))?;
        Ok(Run::Running { started_at })
    }

    async fn wait(&self, id: &StartId) -> Exit {
        let Some(supervisor) = self.find(id) else { return Exit::unknown(Utc::now()) };
        let exit = supervisor.wait(&self.lease).await;
        self.forget(id);
        exit
    }

    async fn stop(&self, id: &StartId, grace: Duration) {
        if let Some(supervisor) = self.find(id) {
            supervisor.advance(&self.lease, Some(grace));
        }
    }

    fn freezes(&self, id: &StartId) -> Freezes {
        let Some(supervisor) = self.find(id) else { return Freezes::NONE };
        // A shim would have acted while the agent was paused.
        if supervisor.container.lock().may_have_expired(now()) {
            supervisor.advance(&self.lease, None);
        }
        supervisor.container.lock().freezes()
    }

    async fn frozen(&self, id: &StartId) {
        let Some(supervisor) = self.find(id) else { return std::future::pending().await };
        loop {
            let changed = supervisor.changed.notified();
            if supervisor.container.lock().is_frozen() {
                return;
            }
            changed.await;
        }
    }

    fn thaw(&self, id: &StartId, frozen_at: Duration, tenure: u64) {
        let renewal = Renewal::read(&self.lease).filter(|renewal| renewal.tenure == tenure);
        if let Some((supervisor, renewal)) = self.find(id).zip(renewal) {
            supervisor.thaw(frozen_at, renewal);
        }
    }

    fn output_activity(&self, id: &StartId) -> Option<OutputActivity> {
        let supervisor = self.find(id)?;
        let container = supervisor.container.lock();
        let ran_for = now().saturating_sub(container.started + container.freezes().thawed(now()).total);
        let silent_for = if container.simulation.hang { ran_for } else { Duration::ZERO };
        Some(OutputActivity { silent_for, has_printed: true })
    }

    /// Only for recorded runs. It is on disk, so it omits what may hold credentials.
    fn save_checkpoint(&self, pod: &Pod) -> io::Result<()> {
        let Some(directory) = self.directory(uid(pod)) else { return Ok(()) };
        let mut pod = pod.clone();
        pod.metadata.get_or_insert_default().annotations.retain(|key, _| annotation::is_used(key));
        let spec = pod.spec.get_or_insert_default();
        for it in spec.init_containers.iter_mut().chain(&mut spec.containers) {
            (it.command, it.args, it.env, it.lifecycle) = Default::default();
            (it.startup_probe, it.readiness_probe, it.liveness_probe) = Default::default();
        }
        for it in spec.ephemeral_containers.iter_mut().filter_map(|it| it.ephemeral_container_common.as_mut()) {
            (it.command, it.args, it.env) = Default::default();
        }
        checkpoint::write(&directory, &self.checksum, &pod)
    }

    fn checkpoint(&self, pod_uid: &str) -> Option<Pod> {
        let is_of_this_boot = self.pods.lock().get(pod_uid)?.iter().any(|it| !it.container.lock().is_older_than_boot);
        checkpoint::read(&self.directory(pod_uid)?, &self.checksum).filter(|_| is_of_this_boot)
    }

    async fn release(&self, pod_uid: &str) -> Result<(), RuntimeError> {
        // A file that stays is removed with the Pod.
        let _ = self.directory(pod_uid).map(|directory| fs::remove_file(directory.join(checkpoint::NAME)));
        Ok(())
    }

    async fn remove(&self, pod_uid: &str) -> Result<(), RuntimeError> {
        let directory = self.records.join(pod_uid);
        if is_plain(pod_uid) && directory.exists() {
            fs::remove_dir_all(&directory).map_err(RuntimeError::at(&directory))?;
        }
        self.pods.lock().remove(pod_uid);
        Ok(())
    }

    async fn recorded(&self) -> Result<Vec<String>, RuntimeError> {
        names(&self.records)
    }

    fn directory(&self, pod_uid: &str) -> Option<PathBuf> {
        self.pods
            .lock()
            .get(pod_uid)?
            .iter()
            .find_map(|supervisor| Some(parent(supervisor.record.as_ref()?).to_owned()))
    }
}

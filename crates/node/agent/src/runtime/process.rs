//! Containers of this machine, each under a shim of its own.
//!
//! `DATA/pods/UID/CONTAINER/NUMBER/` is the folder of one start; the crate `shim` says which files are in it.
//!
//! Nothing that matters is kept in memory: an agent that begins anew finds every start, running or ended, in these files.

use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use checksum::Checksum;
use images::tree;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use pacing::Complaint;
use proto::core_v1::Pod;
use shim::freezes::Freezes;
use shim::spec::Spec;
use shim::{control, record};
use tokio::sync::Semaphore;

use super::beginning::Beginning;
use super::ends::{recover_start, wait_for_end};
use super::enforcement::Unenforced;
use super::folder::SIDECAR;
use super::known::Known;
use super::leftovers::Trash;
use super::listing::{is_plain, names};
use super::mount_points::MountPoints;
use super::namespaces::{HOLDER, Joined, may_have_init};
use super::programs::Programs;
use super::{
    Deadline, Runtime, RuntimeError, Settings, Start, Usage, cgroup, checkpoint, exec, exits, fencing, own_files,
};
use crate::cdi::Devices;
use crate::folders;
use crate::launch::Launch;
use crate::launch::limits::Limits;
use crate::launch::security::Security;
use crate::launch::sharing::{Circle, Pinned, Sharing};
use crate::memory::Memory;
use crate::types::{Exit, Run, StartId, uid};

/// Starts wait for the disk twice; more of them at once only queue there.
const STARTS_AT_ONCE: usize = 16;
/// A start that takes longer gives its place to another. It may hang.
const PLACE_FOR: Duration = Duration::from_secs(10);

pub struct ProcessRuntime {
    known: Known,
    pods: PathBuf,
    lease: PathBuf,
    programs: Arc<Programs>,
    devices: Arc<Devices>,
    mount_points: MountPoints,
    starts: Semaphore,
    memory: Memory,
    checksum: Checksum,
    trash: Trash,
    settings: Settings,
}

impl ProcessRuntime {
    /// `data` is the agent's data directory, and `runtime` is `raftsman-runtime`.
    pub fn open(data: &Path, runtime: PathBuf) -> Result<ProcessRuntime, RuntimeError> {
        let pods = data.join("pods");
        folders::make(&pods).map_err(RuntimeError::at(&pods))?;
        let programs = Arc::new(Programs::check(runtime)?);
        cgroup::give_weight();
        let memory = Memory::open(data).map_err(RuntimeError::at(data))?;
        let trash = data.join("trash");
        let trash = Trash::open(trash.clone(), memory.clone(), programs.clone()).map_err(RuntimeError::at(&trash))?;
        let mount_points = data.join("mount-points");
        let mount_points = MountPoints::make(&mount_points).map_err(RuntimeError::at(&mount_points))?;
        let (lease, devices) = (data.join("lease"), Arc::new(Devices::new(Vec::new(), data)));
        let starts = Semaphore::new(STARTS_AT_ONCE);
        Ok(ProcessRuntime {
            known: Known::new(names(&pods)?),
            pods,
            lease,
            programs,
            devices,
            mount_points,
            starts,
            memory,
            checksum: Checksum::of(data).map_err(RuntimeError::at(data))?,
            trash,
            settings: Settings::DEFAULT,
        })
    }

    #[must_use]
    pub fn with_settings(self, settings: Settings) -> ProcessRuntime {
        ProcessRuntime { settings, ..self }
    }

    /// Fails if the file system of the data directory `data` cannot hold what containers write over their images.
    pub fn check_overlay(&self, data: &Path) -> Result<(), RuntimeError> {
        self.programs.check_overlay(data)
    }

    /// Containers may ask for these.
    #[must_use]
    pub fn with_devices(self, devices: Arc<Devices>) -> ProcessRuntime {
        ProcessRuntime { devices, ..self }
    }

    fn pod_dir(&self, uid: &str) -> Result<PathBuf, RuntimeError> {
        if is_plain(uid) { Ok(self.pods.join(uid)) } else { Err(RuntimeError::Name(uid.to_owned())) }
    }

    fn start_dir(&self, id: &StartId) -> Result<PathBuf, RuntimeError> {
        if !is_plain(&id.container) {
            return Err(RuntimeError::Name(id.container.clone()));
        }
        Ok(self.pod_dir(&id.pod_uid)?.join(&id.container).join(id.number.to_string()))
    }

    /// Every start of a container, in order of their numbers.
    async fn starts_of(&self, pod_uid: &str, container: &str) -> Result<Vec<(StartId, Run)>, RuntimeError> {
        let dir = self.pod_dir(pod_uid)?.join(container);
        let mut numbers: Vec<u32> = names(&dir)?.iter().filter_map(|name| name.parse().ok()).collect();
        numbers.sort_unstable();
        let mut found = Vec::with_capacity(numbers.len());
        for number in numbers {
            let id = StartId { pod_uid: pod_uid.to_owned(), container: container.to_owned(), number };
            if let Some(run) = recover_start(&dir.join(number.to_string()), &id, &self.trash, self.settings).await? {
                found.push((id, run));
            }
        }
        Ok(found)
    }

    /// The start records of those containers that run now.
    fn records(&self, pod_uid: &str, containers: &[String]) -> Vec<record::Start> {
        let record = |container: &String| record::Start::read(&self.running(pod_uid, container)?).ok()?;
        containers.iter().filter_map(record).collect()
    }

    /// Gives a Pod its holder, if it has none that runs.
    async fn hold(&self, pod_uid: &str, namespaces: Pinned) -> Result<(), RuntimeError> {
        let starts = self.starts_of(pod_uid, HOLDER).await?;
        if starts.iter().any(|(_, run)| matches!(run, Run::Running { .. })) {
            return Ok(());
        }
        let number = starts.last().map_or(0, |(id, _)| id.number + 1);
        let id = StartId { pod_uid: pod_uid.to_owned(), container: HOLDER.to_owned(), number };
        let security = Security { capabilities: Default::default(), ..Security::default() };
        // When memory is short, all others go before it.
        let limits = Limits { oom_score: 0, ..Limits::default() };
        let env = vec![("HOME".to_owned(), "/".to_owned())];
        let launch = Launch { cwd: "/".to_owned(), env, security, limits, namespaces, ..Launch::default() };
        self.make(&id, launch, None).await.map(drop)
    }

    /// The running containers of a Pod, its pause container first.
    fn running_in(&self, pod_uid: &str) -> Vec<String> {
        let mut containers = self.pod_dir(pod_uid).and_then(|dir| names(&dir)).unwrap_or_default();
        containers.retain(|name| self.running(pod_uid, name).is_some());
        containers.sort_by_key(|name| name != HOLDER);
        containers
    }

    /// What a container joins of its Pod.
    fn join(&self, id: &StartId, launch: &Launch) -> Result<Joined, RuntimeError> {
        let dir = self.pod_dir(&id.pod_uid)?;
        let others = match (&launch.pid_target, launch.sharing) {
            (Some(target), _) => vec![target.clone()],
            (_, Sharing { processes: Circle::Pod, .. } | Sharing { ipc: Circle::Pod, .. }) => {
                self.running_in(&id.pod_uid)
            }
            _ => return Ok(Joined::default()),
        };
        if others.is_empty() && may_have_init(launch) {
            return Ok(Joined::default());
        }
        Joined::open(launch.sharing, &self.records(&id.pod_uid, &others)).map_err(|error| match &launch.pid_target {
            Some(target) => RuntimeError::Target(target.clone()),
            None => RuntimeError::at(&dir)(error),
        })
    }

    async fn make(&self, id: &StartId, mut launch: Launch, deadline: Option<Deadline>) -> Result<Run, RuntimeError> {
        self.mount_points.lay_below(&mut launch);
        let dir = self.start_dir(id)?;
        let spec = Spec {
            silence: deadline.map(|deadline| fencing::rule(id, deadline, &self.lease, self.settings)),
            memory_events: Some(cgroup::memory_events(id)),
            cpu_usage: Some(cgroup::cpu_usage(id)),
            oom_group: Some(!self.settings.single_process_oom_kill),
            output_bytes_max: self.settings.log_max_bytes,
            output_files_max: self.settings.log_max_files,
            stop_signal: launch.stop_signal,
            stops_session: launch.stops_session,
            sync: launch.sync.clone(),
            stdin_file: launch.stdin_file.clone(),
            ..Spec::default()
        };
        let place = self.starts.acquire().await.expect("the semaphore is never closed");
        let beginning = Beginning {
            dir,
            id: id.clone(),
            programs: self.programs.clone(),
            spec,
            joined: self.join(id, &launch)?,
            devices: self.devices.clone(),
            memory: self.memory.clone(),
            trash: self.trash.clone(),
            settings: self.settings,
        };
        let mut work = threads::blocking(move || beginning.begin(launch));
        let begun = match tokio::time::timeout(PLACE_FOR, &mut work).await {
            Ok(begun) => begun,
            Err(_) => {
                drop(place);
                work.await
            }
        };
        begun.expect("starting a shim does not panic")
    }
}

#[async_trait::async_trait]
impl Runtime for ProcessRuntime {
    fn name(&self) -> &'static str {
        "process"
    }

    async fn recover(&self, pod: &Pod) -> Result<Vec<(StartId, Run)>, RuntimeError> {
        let uid = pod.metadata.as_ref().map(|metadata| metadata.uid.clone()).unwrap_or_default();
        self.trash.cleared(&uid).await;
        let mut found = Vec::new();
        let containers = match names(&self.pod_dir(&uid)?) {
            Err(_) if !self.known.has_pod(&uid) => Vec::new(),
            listed => listed?,
        };
        for container in containers.iter().filter(|container| *container != HOLDER) {
            found.extend(self.starts_of(&uid, container).await?);
        }
        Ok(found)
    }

    fn is_older_than_boot(&self, id: &StartId) -> bool {
        let started = self.start_dir(id).ok().and_then(|dir| record::Start::read(&dir).ok()?);
        started.is_some_and(|started| !started.is_of_this_boot())
    }

    async fn start(&self, start: Start<'_>) -> Result<Run, RuntimeError> {
        self.known.add_pod(&start.id.pod_uid);
        let is_shared = start.launch.sharing.processes == Circle::Pod && start.launch.pid_target.is_none();
        if is_shared && !may_have_init(start.launch) && self.running_in(&start.id.pod_uid).is_empty() {
            self.hold(&start.id.pod_uid, start.launch.namespaces.clone()).await?;
        }
        self.make(start.id, start.launch.clone(), start.deadline).await
    }

    async fn unenforced(&self, launch: &Launch) -> Vec<Unenforced> {
        if !self.programs.enforcement.may_concern(launch) {
            return Vec::new();
        }
        let (programs, devices, launch) = (self.programs.clone(), self.devices.clone(), launch.clone());
        let gaps = threads::blocking(move || programs.enforcement.gaps(&launch, &devices));
        gaps.await.expect("looking at files does not panic")
    }

    async fn wait(&self, id: &StartId) -> Exit {
        let exit = self.exit(id).await;
        self.trash.cleared(&id.pod_uid).await;
        exit
    }

    async fn cleared(&self, pod_uid: &str) {
        self.trash.cleared(pod_uid).await;
    }

    fn has_exited(&self, id: &StartId) -> bool {
        self.known.start(id).is_some_and(|start| !start.is_alive())
    }

    async fn abandon(&self, id: &StartId) {
        self.known.kill_shim(id);
        let id = id.clone();
        // The cleanup tries again, and reports a failure.
        let _ = threads::blocking(move || cgroup::remove(&id)).await;
    }

    async fn exit(&self, id: &StartId) -> Exit {
        let mut complaint = Complaint::default();
        loop {
            let ended = match self.start_dir(id) {
                Ok(dir) => wait_for_end(&dir, self.settings, |start| self.known.add_start(id, start)).await,
                Err(error) => Err(error),
            };
            match ended {
                Ok(exit) => {
                    if let Ok(dir) = self.start_dir(id) {
                        self.trash.begin_clearing(dir, id.clone()).await;
                    }
                    return exit;
                }
                // The container may run on: an unreadable disk is no exit code.
                Err(error) => {
                    if complaint.is_new(&error) {
                        tracing::warn!(pod = id.pod_uid, container = id.container, %error, "cannot read a container's state");
                    }
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            }
        }
    }

    async fn stop(&self, id: &StartId, grace: Duration) {
        let Ok(dir) = self.start_dir(id) else { return };
        if let Err(error) = control::send_stop(&dir, grace) {
            tracing::warn!(pod = id.pod_uid, container = id.container, %error, "cannot reach a shim; signaling its container");
            self.known.signal(id, Signal::SIGTERM);
        }
        if grace.is_zero() && record::Start::read(&dir).is_err() {
            self.known.signal(id, Signal::SIGKILL);
        }
        // A shim that does not run just now can't kill.
        if grace.is_zero()
            && let Ok(Some(started)) = record::Start::read(&dir)
            && let Ok(None) = record::Exit::read(&dir)
        {
            started.kill_abandoned();
            fencing::kill_if_frozen(&self.memory, id);
        }
    }

    fn freezes(&self, id: &StartId) -> Freezes {
        fencing::freezes(&self.memory, id)
    }

    async fn frozen(&self, id: &StartId) {
        fencing::frozen(&self.memory, id).await;
    }

    fn thaw(&self, id: &StartId, frozen_at: Duration, tenure: u64) {
        if let Ok(Err(error)) = self.start_dir(id).map(|dir| control::send_thaw(&dir, frozen_at, tenure)) {
            tracing::debug!(pod = id.pod_uid, container = id.container, %error, "cannot thaw a container; retrying");
        }
    }

    fn signal(&self, id: &StartId, signal: i32) -> nix::Result<()> {
        let started = self.records(&id.pod_uid, std::slice::from_ref(&id.container)).pop().ok_or(nix::Error::ESRCH)?;
        kill(Pid::from_raw(started.pid), Signal::try_from(signal)?)
    }

    fn handles_signal(&self, id: &StartId, signal: i32) -> bool {
        let started = self.records(&id.pod_uid, std::slice::from_ref(&id.container)).pop();
        let status = started.and_then(|started| fs::read_to_string(format!("/proc/{}/status", started.pid)).ok());
        status.is_some_and(|status| crate::launch::stop_signal::is_handled(&status, signal))
    }

    async fn interrupt(&self, id: &StartId, interruption: &record::Interruption) {
        let (Ok(dir), interruption) = (self.start_dir(id), interruption.clone()) else { return };
        let work = move || exits::interrupt(&dir, &interruption);
        if let Err(error) = threads::blocking(work).await.expect("writing a file does not panic") {
            tracing::warn!(pod = id.pod_uid, container = id.container, %error, "cannot record a stop; killing the container");
            self.stop(id, Duration::ZERO).await;
        }
    }

    fn interruption(&self, id: &StartId) -> Option<record::Interruption> {
        record::Interruption::read(&self.start_dir(id).ok()?).ok()?
    }

    fn output_activity(&self, id: &StartId) -> Option<record::OutputActivity> {
        record::Progress::read(&self.start_dir(id).ok()?).ok()??.output
    }

    fn sidecar_index(&self, id: &StartId) -> Option<usize> {
        fs::read_to_string(self.start_dir(id).ok()?.join(SIDECAR)).ok()?.parse().ok()
    }

    /// In memory, because a spec can hold credentials: in variables, arguments, annotations and the headers of probes.
    fn save_checkpoint(&self, pod: &Pod) -> io::Result<()> {
        let on_disk = self.pod_dir(uid(pod)).map_err(io::Error::other)?;
        let directory = match self.memory.find(uid(pod), checkpoint::NAME) {
            Some(directory) => directory,
            None => {
                // First, because cleanup finds a Pod by its directory on disk.
                fs::DirBuilder::new().recursive(true).mode(0o700).create(on_disk)?;
                self.memory.take(uid(pod), checkpoint::NAME)?
            }
        };
        checkpoint::write(&directory, &self.checksum, pod)
    }

    fn checkpoint(&self, pod_uid: &str) -> Option<Pod> {
        checkpoint::read(&self.memory.find(pod_uid, checkpoint::NAME)?, &self.checksum)
    }

    async fn release(&self, pod_uid: &str) -> Result<(), RuntimeError> {
        self.trash.cleared(pod_uid).await;
        for (id, run) in self.starts_of(pod_uid, HOLDER).await? {
            if matches!(run, Run::Running { .. }) {
                self.stop(&id, Duration::ZERO).await;
                self.wait(&id).await;
            }
        }
        let Some(directory) = self.memory.find(pod_uid, checkpoint::NAME) else { return Ok(()) };
        let memory = self.memory.clone();
        let work = move || memory.give_back(&directory).map_err(RuntimeError::at(&directory));
        threads::blocking(work).await.expect("removing files does not panic")
    }

    async fn remove(&self, pod_uid: &str) -> Result<(), RuntimeError> {
        self.trash.cleared(pod_uid).await;
        let (dir, memory, uid) = (self.pod_dir(pod_uid)?, self.memory.clone(), pod_uid.to_owned());
        let work = move || memory.remove(&uid).and_then(|()| tree::remove(&dir)).map_err(RuntimeError::at(&dir));
        threads::blocking(work).await.expect("removing files does not panic")?;
        self.known.remove_pod(pod_uid);
        Ok(())
    }

    async fn recorded(&self) -> Result<Vec<String>, RuntimeError> {
        names(&self.pods)
    }

    async fn kill_all(&self) -> Result<(), RuntimeError> {
        for uid in names(&self.pods)? {
            for container in names(&self.pods.join(&uid))? {
                let Some(dir) = self.running(&uid, &container) else { continue };
                // Only through the shim: in a copy of the directory, the recorded pids belong to the original's containers.
                if let Err(error) = control::send_stop(&dir, Duration::ZERO) {
                    tracing::warn!(pod = uid, container, %error, "cannot stop a container");
                }
            }
        }
        Ok(())
    }

    fn directory(&self, pod_uid: &str) -> Option<PathBuf> {
        self.pod_dir(pod_uid).ok()
    }

    async fn usage(&self) -> Vec<Usage> {
        let mut usage = threads::blocking(cgroup::usage).await.expect("reading files does not panic");
        // Other agents of this machine have theirs in the same place.
        usage.retain(|usage| usage.id.container != HOLDER && self.pods.join(&usage.id.pod_uid).is_dir());
        usage
    }

    fn output(&self, id: &StartId) -> Option<PathBuf> {
        self.start_dir(id).ok()
    }

    fn latest(&self, pod_uid: &str, container: &str) -> Option<u32> {
        if !is_plain(container) {
            return None;
        }
        let dir = self.pod_dir(pod_uid).ok()?.join(container);
        names(&dir).ok()?.iter().filter_map(|name| name.parse().ok()).max()
    }

    fn running(&self, pod_uid: &str, container: &str) -> Option<PathBuf> {
        let number = self.latest(pod_uid, container)?;
        let dir =
            self.start_dir(&StartId { pod_uid: pod_uid.to_owned(), container: container.to_owned(), number }).ok()?;
        // Who enters it by a number that is another's by now would enter the node itself.
        let is_alive = record::Start::read(&dir).is_ok_and(|start| start.is_some_and(|start| start.is_alive()));
        (is_alive && matches!(record::Exit::read(&dir), Ok(None))).then_some(dir)
    }

    async fn exec(&self, pod_uid: &str, container: &str, command: &exec::Command) -> io::Result<Option<exec::Process>> {
        let dir = self.running(pod_uid, container);
        dir.map(|dir| fencing::exec(&self.programs.runtime(), &dir, command)).transpose()
    }

    fn processes(&self, pod_uid: &str) -> Vec<i32> {
        let containers = self.pod_dir(pod_uid).and_then(|dir| names(&dir)).unwrap_or_default();
        self.records(pod_uid, &containers).iter().map(|start| start.pid).collect()
    }

    fn rewrite(&self, pod_uid: &str, target: &str, text: &str) -> Result<(), RuntimeError> {
        for container in names(&self.pod_dir(pod_uid)?)? {
            if let Some(dir) = self.running(pod_uid, &container) {
                own_files::rewrite(&dir, target, text).map_err(RuntimeError::at(&dir))?;
            }
        }
        Ok(())
    }
}

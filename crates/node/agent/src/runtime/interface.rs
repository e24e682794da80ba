//! The operations that the layers above need from a container runtime.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use proto::core_v1::Pod;
use shim::freezes::Freezes;
use shim::record::{Interruption, OutputActivity};

use super::cgroup::Usage;
use super::enforcement::Unenforced;
use super::error::RuntimeError;
use super::exec;
use crate::launch::Launch;
use crate::types::{Exit, Run, StartId};

/// When a container is frozen or stopped, because its node hears nothing from the control plane; `api::silence` has the rule.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Deadline {
    /// How long the container may run without a renewal of the node's lease.
    pub after: Duration,
    /// How long before that it gets its stop signal, unless it is frozen.
    pub grace: Duration,
    /// It is frozen if the node can do that.
    pub may_freeze: bool,
    /// The row of renewals in which its start was decided: it begins in no other.
    pub tenure: u64,
}

/// All that a runtime needs to start a container.
pub struct Start<'a> {
    pub id: &'a StartId,
    pub pod: &'a Pod,
    pub launch: &'a Launch,
    /// `None`: it never ends by itself.
    pub deadline: Option<Deadline>,
}

#[async_trait::async_trait]
pub trait Runtime: Send + Sync + 'static {
    /// As in container ids and the node's containerRuntimeVersion.
    fn name(&self) -> &'static str;

    /// Whether containers have commands, output and events of their own.
    fn is_simulated(&self) -> bool {
        false
    }

    /// Whether a simulated node makes the requests of a real one.
    fn simulates_traffic(&self) -> bool {
        false
    }

    /// Every start of the Pod's containers that was ever made here and is still on record, in order of their numbers.
    async fn recover(&self, pod: &Pod) -> Result<Vec<(StartId, Run)>, RuntimeError>;

    /// Whether the machine was restarted since a start was made.
    fn is_older_than_boot(&self, _id: &StartId) -> bool {
        false
    }

    /// Makes a start. When this returns, the start is on record; unless it has ended already (a program that can't be run is
    /// an end, not an error), [`Runtime::wait`] gives its end. After an error nothing has run.
    async fn start(&self, start: Start<'_>) -> Result<Run, RuntimeError>;

    /// The restrictions that this container should have, and that the host cannot apply.
    async fn unenforced(&self, _launch: &Launch) -> Vec<Unenforced> {
        Vec::new()
    }

    /// The end of a start; at once where it has ended already. Cancel-safe.
    async fn wait(&self, id: &StartId) -> Exit;

    /// As [`Runtime::wait`], but the container's files may remain until [`Runtime::cleared`] returns. Its processes are gone, and its
    /// devices are free.
    async fn exit(&self, id: &StartId) -> Exit {
        self.wait(id).await
    }

    /// Waits until the files of the Pod's exited containers are removed.
    async fn cleared(&self, _pod_uid: &str) {}

    /// Whether the program of a container that is waited for has ended, whatever the records say.
    fn has_exited(&self, _id: &StartId) -> bool {
        false
    }

    /// Kills what is left of a container whose exit cannot be recorded, so that no later record contradicts its loss.
    async fn abandon(&self, _id: &StartId) {}

    /// Asks a start to end: SIGTERM, and SIGKILL after the grace. A frozen one is killed. Returns at once; a start that has
    /// ended stays as it is.
    async fn stop(&self, id: &StartId, grace: Duration);

    /// Whether a running start is frozen, and for how long it has been.
    fn freezes(&self, id: &StartId) -> Freezes;

    /// Waits until a running start is frozen. Cancel-safe.
    async fn frozen(&self, id: &StartId);

    /// Asks to end the freeze that began at `frozen_at`. Nothing happens if the Lease has expired, or has lapsed since `tenure`.
    fn thaw(&self, id: &StartId, frozen_at: Duration, tenure: u64);

    /// Sends a signal to the first process of a start.
    fn signal(&self, _id: &StartId, _signal: i32) -> nix::Result<()> {
        Ok(())
    }

    /// Whether that process catches the signal, or blocks it in order to wait for it.
    fn handles_signal(&self, _id: &StartId, _signal: i32) -> bool {
        false
    }

    /// Durably records why a start is about to be stopped, unless it has ended or has such a record. Where that fails, the container
    /// is killed, so that it cannot exit with 0.
    async fn interrupt(&self, _id: &StartId, _interruption: &Interruption) {}

    /// What [`Runtime::interrupt`] has recorded.
    fn interruption(&self, _id: &StartId) -> Option<Interruption> {
        None
    }

    /// How recently a running start has printed. `None` until that has been measured.
    fn output_activity(&self, id: &StartId) -> Option<OutputActivity>;

    /// The [`Launch::sidecar_index`] of a running start.
    fn sidecar_index(&self, _id: &StartId) -> Option<usize> {
        None
    }

    /// Keeps the Pod for the next agent, until [`Runtime::release`] or a reboot. It syncs nothing.
    fn save_checkpoint(&self, pod: &Pod) -> io::Result<()>;

    /// What [`Runtime::save_checkpoint`] has kept, if it is intact.
    fn checkpoint(&self, pod_uid: &str) -> Option<Pod>;

    /// Ends what only holds a Pod's containers together, and drops its checkpoint. None of them may run.
    async fn release(&self, _pod_uid: &str) -> Result<(), RuntimeError> {
        Ok(())
    }

    /// Forgets a Pod that no longer exists, with its records and output.
    async fn remove(&self, pod_uid: &str) -> Result<(), RuntimeError>;

    /// The uids of all Pods on record.
    async fn recorded(&self) -> Result<Vec<String>, RuntimeError>;

    /// Kills the containers that shims of this data directory hold, and changes no record.
    async fn kill_all(&self) -> Result<(), RuntimeError> {
        Ok(())
    }

    /// The directory with a Pod's records. It exists from the first start on.
    fn directory(&self, _pod_uid: &str) -> Option<PathBuf> {
        None
    }

    /// What each running container uses now.
    async fn usage(&self) -> Vec<Usage> {
        Vec::new()
    }

    /// Where the output files of a start lie.
    fn output(&self, _id: &StartId) -> Option<PathBuf> {
        None
    }

    /// The number of the latest start of a container.
    fn latest(&self, _pod_uid: &str, _container: &str) -> Option<u32> {
        None
    }

    /// The folder of a container's start that runs now.
    fn running(&self, _pod_uid: &str, _container: &str) -> Option<PathBuf> {
        None
    }

    /// The first processes of all containers of the Pod that run now.
    fn processes(&self, _pod_uid: &str) -> Vec<i32> {
        Vec::new()
    }

    /// Changes one of the files that [`Launch::files`] gave to the Pod's containers, in those that run now.
    fn rewrite(&self, _pod_uid: &str, _target: &str, _text: &str) -> Result<(), RuntimeError> {
        Ok(())
    }

    /// Runs a command in a container; `None`: the container does not run.
    async fn exec(
        &self,
        _pod_uid: &str,
        _container: &str,
        _command: &exec::Command,
    ) -> io::Result<Option<exec::Process>> {
        Ok(None)
    }
}

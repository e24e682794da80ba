//! Waits until the kernel has delivered what a Pod's processes left in their TCP sockets.
//!
//! On a host, a closed socket goes on sending after its process has exited. In a Pod it can only while the sandbox exists.

mod progress;
mod reset;
mod sockets;

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};
use std::{fs, io};

use atomic_file::{DEFAULT_MODE, Durability, write_atomic};
use pacing::Backoff;
use serde::{Deserialize, Serialize};
use shim::clock::boot_ns;

use super::error::Error;
use super::namespace::in_network;
use super::providers::Sandboxes;
pub use progress::State;
use progress::{Observation, Progress, STALL_TIMEOUT};
use sockets::Closures;

/// In the Pod's directory. Only a Pod that has had unsent data has it.
const RECORD: &str = "drain.json";
const SAVE_EVERY: Duration = Duration::from_secs(5);
const POLL: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(500));

#[derive(Serialize, Deserialize)]
struct Record {
    began: SystemTime,
    progress: Progress,
    /// How long after a renewal of the Lease the Pod is fenced, for an agent that cannot read the Pod.
    fenced_after: Option<Duration>,
}

pub struct Drain {
    /// `None`: the Pod is on the host's network, or its sandbox is gone.
    namespace: Option<PathBuf>,
    path: Option<PathBuf>,
    record: Record,
    /// What is on disk.
    saved: Progress,
    saved_at: Option<Instant>,
    closures: Arc<OnceLock<Closures>>,
    observed_at: Instant,
    poll: Backoff,
}

impl Drain {
    /// Begins, or resumes the drain of an earlier agent. None of the Pod's containers may run.
    pub fn open(node: &Sandboxes, pod_uid: &str) -> Drain {
        let path = record_path(node, pod_uid);
        let saved: Option<Record> = path.as_ref().and_then(|path| serde_json::from_slice(&fs::read(path).ok()?).ok());
        Drain {
            namespace: node.network.attachment(pod_uid).map(|attachment| attachment.namespace),
            path,
            saved: saved.as_ref().map(|record| record.progress.clone()).unwrap_or_default(),
            saved_at: None,
            record: saved.unwrap_or_else(|| Record {
                began: SystemTime::now(),
                progress: Progress::default(),
                fenced_after: None,
            }),
            closures: Arc::default(),
            observed_at: Instant::now(),
            poll: POLL,
        }
    }

    /// For a Pod that restarts in a new sandbox, after a shutdown of its node.
    pub(super) fn forget(node: &Sandboxes, pod_uid: &str) {
        // Hardly any Pod has a record.
        let _ = record_path(node, pod_uid).map(fs::remove_file);
    }

    pub fn fenced_after(&self) -> Option<Duration> {
        self.record.fenced_after
    }

    pub fn set_fenced_after(&mut self, after: Option<Duration>) {
        self.record.fenced_after = after;
    }

    pub fn began(&self) -> SystemTime {
        self.record.began
    }

    pub fn progress(&self) -> &Progress {
        &self.record.progress
    }

    /// Reads the sockets and resets those that have stalled, or with `cut_off` all. Returns the delay before the next call, or
    /// `None` when the drain is over. An error ends it too. Not cancel-safe.
    pub async fn step(&mut self, cut_off: Option<State>) -> Result<Option<Duration>, Error> {
        let observed = match self.observe().await {
            Ok(observed) => observed,
            // Even without `sock_diag`, the counters show when the last socket has closed.
            Err(_) if cut_off.is_none() && self.observed_at.elapsed() < STALL_TIMEOUT => {
                return Ok(Some(self.poll.fail()));
            }
            Err(error) => return Err(Error::Sockets(error)),
        };
        self.observed_at = Instant::now();
        let stalled = self.record.progress.update(observed, cut_off, Duration::from_nanos(boot_ns()));
        if let Some(namespace) = self.namespace.clone().filter(|_| !stalled.is_empty())
            && let Err(error) | Ok(Err(error)) = in_network(namespace, move || reset::reset(&stalled)).await
        {
            tracing::warn!(%error, "cannot send TCP resets for a finished Pod; the agent needs CAP_NET_RAW");
        }
        if let Err(error) = self.save().await {
            tracing::debug!(%error, "cannot save the progress of a Pod's connections");
        }
        Ok(self.progress().is_draining().then(|| self.poll.fail()))
    }

    /// The whole drain of a Pod that has no worker. A loss is logged.
    pub async fn run(node: &Sandboxes, pod_uid: &str, cut_off: impl Fn() -> Option<State>) {
        let mut drain = Drain::open(node, pod_uid);
        let loss = loop {
            match drain.step(cut_off()).await {
                Ok(Some(delay)) => tokio::time::sleep(delay).await,
                Ok(None) => break drain.progress().describe().map(|(_, message)| message),
                Err(error) => break Some(error.to_string()),
            }
        };
        if let Some(loss) = loss {
            tracing::warn!(pod = pod_uid, "{loss}");
        }
    }

    async fn observe(&self) -> io::Result<Observation> {
        let Some(namespace) = self.namespace.clone() else { return Ok(Observation::default()) };
        let (closures, is_draining) = (self.closures.clone(), self.progress().is_draining());
        let observe = move || -> io::Result<Observation> {
            if !is_draining && !sockets::any_in_use() {
                return Ok(Observation::default());
            }
            if closures.get().is_none() {
                // Otherwise the kernel may discard a closed socket first, without a RST. `/proc/sys` may be read-only.
                let _ = fs::write("/proc/sys/net/ipv4/tcp_orphan_retries", "255");
                let subscribed = Closures::subscribe()?;
                closures.get_or_init(|| subscribed);
            }
            let open = sockets::list()?;
            Ok(Observation {
                open,
                closed: closures.get().map(Closures::take).unwrap_or_default(),
                is_namespace_gone: false,
            })
        };
        match in_network(namespace, observe).await {
            // The lease has outlived its namespace, as after a reboot.
            Err(error) if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::ENOENT)) => {
                Ok(Observation { is_namespace_gone: true, ..Observation::default() })
            }
            observed => observed?,
        }
    }

    /// With fsync, or a power failure would hide the loss that it causes.
    async fn save(&mut self) -> io::Result<()> {
        let is_needless = self.saved == Progress::default() && self.progress().describe().is_none();
        let is_early = self.progress().is_draining() && self.saved_at.is_some_and(|at| at.elapsed() < SAVE_EVERY);
        if is_needless || is_early || self.saved == *self.progress() {
            return Ok(());
        }
        (self.saved, self.saved_at) = (self.progress().clone(), Some(Instant::now()));
        let (Some(path), record) = (self.path.clone(), serde_json::to_vec(&self.record)?) else { return Ok(()) };
        threads::blocking(move || write_atomic(&path, record, DEFAULT_MODE, Durability::Synced)).await?
    }
}

fn record_path(node: &Sandboxes, pod_uid: &str) -> Option<PathBuf> {
    Some(node.runtime.directory(pod_uid)?.join(RECORD))
}

//! Containers without processes, for scale tests: each runs for as long, and ends as its Pod's annotation
//! `raftsman.io/simulate: "run=250ms,exit=0"` says (default: at once, exit 0). It may also set the exit's `reason=OOMKilled` and the
//! peak `memory=512Mi`. The annotation `raftsman.io/simulate-log` is what each container prints.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use pacing::duration::parse_with_unit;
use parking_lot::Mutex;
use proto::core_v1::Pod;
use shim::output::{Stream, Timestamps};
use shim::record::Usage;
use tokio::sync::Notify;

use super::listing::is_plain;
use super::{Runtime, RuntimeError, Start};
use crate::types::{Exit, Run, StartId, container_statuses};

pub const ANNOTATION: &str = "raftsman.io/simulate";
pub const LOG_ANNOTATION: &str = "raftsman.io/simulate-log";

/// What the annotation says.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Simulation {
    pub run: Duration,
    pub exit: i32,
    pub reason: Option<String>,
    pub memory: Option<u64>,
}

impl Simulation {
    /// Errors are one line for an event.
    pub fn parse(text: &str) -> Result<Simulation, String> {
        let mut simulation = Simulation::default();
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            let expected = "run=DURATION (250ms, 3s, 2m), exit=CODE, reason=WORD or memory=QUANTITY";
            let wrong = || format!("{ANNOTATION}: {part:?}: expected {expected}");
            match part.split_once('=') {
                Some(("run", value)) => simulation.run = parse_with_unit(value, "s").map_err(|_| wrong())?,
                Some(("exit", value)) => simulation.exit = value.parse().map_err(|_| wrong())?,
                Some(("reason", value)) if is_plain(value) => simulation.reason = Some(value.to_owned()),
                Some(("memory", value)) => simulation.memory = Some(bytes(value).ok_or_else(wrong)?),
                _ => return Err(wrong()),
            }
        }
        Ok(simulation)
    }
}

/// What each container of the Pod prints, in the shim's format. `None`: the Pod has no such annotation.
pub fn log(pod: &Pod, started_at: DateTime<Utc>) -> Option<Vec<u8>> {
    let text = pod.metadata.as_ref()?.annotations.get(LOG_ANNOTATION)?;
    let (mut stream, mut times, mut records) = (Stream::new("stdout"), Timestamps::default(), Vec::new());
    // Whole seconds, as in the Pod's status, so that the node and the archive agree.
    times.advance_to(started_at.timestamp().saturating_mul(1_000_000_000));
    stream.feed(text.as_bytes(), &mut times, &mut records);
    stream.finish(&mut times, &mut records);
    Some(records)
}

fn bytes(text: &str) -> Option<u64> {
    let (nanos, _) = proto::quantity::parse(text).ok()?;
    u64::try_from(nanos / 1_000_000_000).ok().filter(|bytes| *bytes > 0)
}

struct Running {
    started_at: DateTime<Utc>,
    simulation: Simulation,
    stopped: Notify,
}

/// Keeps what runs and nothing else.
#[derive(Default)]
pub struct SimulatedRuntime {
    running: Mutex<HashMap<StartId, Arc<Running>>>,
}

impl SimulatedRuntime {
    fn begin(&self, id: &StartId, pod: &Pod, started_at: DateTime<Utc>) {
        let annotation = pod.metadata.as_ref().and_then(|metadata| metadata.annotations.get(ANNOTATION));
        // A wrong annotation ends the container with a usage error.
        let simulation = match annotation.map(|text| Simulation::parse(text)) {
            None => Simulation::default(),
            Some(parsed) => parsed.unwrap_or(Simulation { exit: 2, ..Simulation::default() }),
        };
        let running = Running { started_at, simulation, stopped: Notify::new() };
        self.running.lock().insert(id.clone(), Arc::new(running));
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

    /// Nothing is on disk, but the reported status tells what ran: it goes on from there.
    async fn recover(&self, pod: &Pod) -> Result<Vec<(StartId, Run)>, RuntimeError> {
        let uid = pod.metadata.as_ref().map(|metadata| metadata.uid.clone()).unwrap_or_default();
        let status = pod.status.as_ref();
        let statuses = status.map(container_statuses);
        let mut found = Vec::new();
        for container in statuses.into_iter().flatten() {
            let number = u32::try_from(container.restart_count).unwrap_or(0);
            let id = StartId { pod_uid: uid.clone(), container: container.name.clone(), number };
            let Some(state) = &container.state else { continue };
            if let Some(running) = &state.running {
                let started_at = api::time::opt(&running.started_at).unwrap_or_default();
                self.begin(&id, pod, started_at);
                found.push((id, Run::Running { started_at }));
            } else if let Some(terminated) = &state.terminated {
                let exit = Exit::reported(terminated, DateTime::default());
                found.push((id, Run::Exited(exit)));
            }
        }
        Ok(found)
    }

    async fn start(&self, start: Start<'_>) -> Result<Run, RuntimeError> {
        let started_at = Utc::now();
        self.begin(start.id, start.pod, started_at);
        Ok(Run::Running { started_at })
    }

    async fn wait(&self, id: &StartId) -> Exit {
        let running = self.running.lock().get(id).cloned();
        let Some(running) = running else {
            return exit(137, Utc::now(), Utc::now());
        };
        let length = TimeDelta::from_std(running.simulation.run).unwrap_or(TimeDelta::MAX);
        let due = running.started_at.checked_add_signed(length).unwrap_or(DateTime::<Utc>::MAX_UTC);
        let left = (due - Utc::now()).to_std().unwrap_or_default();
        let (code, reason) = tokio::select! {
            () = tokio::time::sleep(left) => (running.simulation.exit, running.simulation.reason.clone()),
            () = running.stopped.notified() => (143, None),
        };
        self.running.lock().remove(id);
        let exit = exit(code, running.started_at, Utc::now());
        let usage = usage(id, running.simulation.memory, exit.finished_at - exit.started_at);
        Exit { reason: reason.unwrap_or(exit.reason), usage, ..exit }
    }

    async fn stop(&self, id: &StartId, _grace: Duration) {
        if let Some(running) = self.running.lock().get(id) {
            running.stopped.notify_one();
        }
    }

    async fn remove(&self, pod_uid: &str) -> Result<(), RuntimeError> {
        self.running.lock().retain(|id, _| id.pod_uid != pod_uid);
        Ok(())
    }

    async fn recorded(&self) -> Result<Vec<String>, RuntimeError> {
        Ok(Vec::new())
    }
}

fn exit(code: i32, started_at: DateTime<Utc>, finished_at: DateTime<Utc>) -> Exit {
    let reason = if code == 0 { "Completed" } else { "Error" }.to_owned();
    Exit { code, reason, started_at, finished_at, ..Exit::default() }
}

/// From 16 to 79 MiB and from 30 to 93 % of a CPU, derived from the run's ID.
fn usage(id: &StartId, memory: Option<u64>, length: TimeDelta) -> Usage {
    let mut hasher = DefaultHasher::new();
    id.hash(&mut hasher);
    let spread = hasher.finish() % 64;
    let cpu_milliseconds = length.num_milliseconds().unsigned_abs() * (30 + spread) / 100 + 1;
    Usage { peak_memory_bytes: memory.or(Some((16 + spread) << 20)), cpu_milliseconds: Some(cpu_milliseconds) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_annotation_says_how_long_and_how_it_ends() {
        let of = |run, exit| Ok(Simulation { run: Duration::from_millis(run), exit, ..Simulation::default() });
        for (text, simulation) in [
            ("run=250ms,exit=0", of(250, 0)),
            ("exit=3", of(0, 3)),
            ("run=2s", of(2000, 0)),
            ("", of(0, 0)),
            ("run=1m, exit=1", of(60_000, 1)),
        ] {
            assert_eq!(Simulation::parse(text), simulation, "{text}");
        }
        let killed = Simulation::parse("reason=OOMKilled,memory=2Mi").unwrap();
        assert_eq!((killed.reason.as_deref(), killed.memory), (Some("OOMKilled"), Some(2 << 20)));
        for text in ["run=fast", "exit=x", "walk=1s", "run", "reason=", "memory=0", "memory=much"] {
            assert!(Simulation::parse(text).is_err(), "{text}");
        }
    }
}

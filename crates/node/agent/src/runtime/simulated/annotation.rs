//! The annotations that say what a Pod's simulated containers do. docs/reference/extensions.md lists the settings.

use std::time::Duration;

use api::log_run::SIMULATED_LOG;
use chrono::{DateTime, Utc};
use pacing::duration::parse_with_unit;
use proto::core_v1::Pod;
use serde::{Deserialize, Serialize};
use shim::output::{Stream, Timestamps};

use crate::runtime::listing::is_plain;

const ANNOTATION: &str = "raftsman.io/simulate";
const INDEX_ANNOTATION: &str = "batch.kubernetes.io/job-completion-index";
/// The run time of a container that hangs.
const HANG: Duration = Duration::from_secs(365 * 24 * 3600);

/// Whether simulated containers depend on this annotation.
pub fn is_used(key: &str) -> bool {
    [ANNOTATION, SIMULATED_LOG, INDEX_ANNOTATION].contains(&key)
}

/// What the annotation says.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Simulation {
    pub run: Duration,
    pub exit: i32,
    pub reason: Option<String>,
    pub memory: Option<u64>,
    /// The termination message.
    pub output: String,
    /// How long a container takes to exit after its stop signal.
    pub stop: Duration,
    /// Its exit code then, instead of 143.
    pub trap: Option<i32>,
    /// Whether its runs are recorded on disk.
    pub record: bool,
    /// How long the node takes to store the Pod's checkpoint. `None`: it stores none.
    #[serde(default)]
    pub store: Option<Duration>,
    /// Whether it reports a full quota during that time.
    #[serde(default)]
    pub stall: bool,
    /// The share of Pods that save nothing new.
    #[serde(default)]
    pub unsaved: u64,
    /// A Pod that fails by itself has had a bad checkpoint.
    #[serde(default)]
    pub torn: bool,
    /// It prints nothing, and runs until it is stopped.
    #[serde(default)]
    pub hang: bool,
    /// With a lower memory limit, the container is OOM-killed.
    needs: Option<u64>,
    /// `exit`, `reason`, `hang` and `needs` apply only to these completion indexes.
    indexes: Option<Vec<u32>>,
    /// They apply only to this share of runs.
    percent: Option<u64>,
}

impl Simulation {
    /// The settings for the run whose ID has this hash. An invalid annotation ends the container with a usage error.
    pub fn of(pod: &Pod, container: &str, hash: u64) -> Simulation {
        let Some(metadata) = &pod.metadata else { return Simulation::default() };
        let text = metadata.annotations.get(ANNOTATION).map_or("", String::as_str);
        let mut simulation = Simulation::parse(text).unwrap_or(Simulation { exit: 2, ..Simulation::default() });
        let index = metadata.annotations.get(INDEX_ANNOTATION).and_then(|index| index.parse().ok());
        if simulation.indexes.as_ref().is_some_and(|indexes| index.is_none_or(|index| !indexes.contains(&index)))
            || simulation.percent.is_some_and(|percent| hash % 100 >= percent)
        {
            (simulation.exit, simulation.reason, simulation.needs) = (0, None, None);
            simulation.hang = false;
        }
        if simulation.hang {
            simulation.run = HANG;
        }
        simulation.memory = simulation.needs.or(simulation.memory);
        if let Some(limit) = memory_limit(pod, container).filter(|limit| Some(*limit) < simulation.needs) {
            (simulation.exit, simulation.reason, simulation.memory) = (137, Some("OOMKilled".to_owned()), Some(limit));
        }
        Simulation { output: simulation.output.replace("{pod}", &metadata.name), ..simulation }
    }

    fn parse(text: &str) -> Option<Simulation> {
        let mut simulation = Simulation::default();
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            match part.split_once('=')? {
                ("run", value) => simulation.run = parse_with_unit(value, "s").ok()?,
                ("stop", value) => simulation.stop = parse_with_unit(value, "s").ok()?,
                ("store", value) => simulation.store = Some(parse_with_unit(value, "s").ok()?),
                ("stall", value) => simulation.stall = value.parse().ok()?,
                ("torn", value) => simulation.torn = value.parse().ok()?,
                ("hang", value) => simulation.hang = value.parse().ok()?,
                ("unsaved", value) => simulation.unsaved = value.parse().ok().filter(|share| *share <= 100)?,
                ("trap", value) => simulation.trap = Some(value.parse().ok()?),
                ("exit", value) => simulation.exit = value.parse().ok()?,
                ("reason", value) if is_plain(value) => simulation.reason = Some(value.to_owned()),
                ("memory", value) => simulation.memory = Some(bytes(value)?),
                ("needs", value) => simulation.needs = Some(bytes(value)?),
                ("output", value) => simulation.output = value.to_owned(),
                ("record", value) => simulation.record = value.parse().ok()?,
                ("percent", value) => simulation.percent = Some(value.parse().ok().filter(|share| *share <= 100)?),
                ("indexes", value) => {
                    simulation.indexes = Some(value.split('+').map(|index| index.parse().ok()).collect::<Option<_>>()?);
                }
                _ => return None,
            }
        }
        Some(simulation)
    }
}

/// What each container of the Pod prints, in the shim's format. `None`: the Pod has no such annotation.
pub fn log(pod: &Pod, started_at: DateTime<Utc>) -> Option<Vec<u8>> {
    let text = pod.metadata.as_ref()?.annotations.get(SIMULATED_LOG)?;
    let (mut stream, mut times, mut records) = (Stream::new("stdout"), Timestamps::default(), Vec::new());
    // Whole seconds, as in the Pod's status, so that the node and the archive agree.
    times.advance_to(started_at.timestamp().saturating_mul(1_000_000_000));
    stream.feed(text.as_bytes(), &mut times, &mut records);
    stream.finish(&mut times, &mut records);
    Some(records)
}

fn memory_limit(pod: &Pod, name: &str) -> Option<u64> {
    let spec = pod.spec.as_ref()?;
    let container = spec.containers.iter().chain(&spec.init_containers).find(|container| container.name == name)?;
    api::resources::parse_amounts(&container.resources.as_ref()?.limits).get("memory")?.value().try_into().ok()
}

fn bytes(text: &str) -> Option<u64> {
    let (nanos, _) = proto::quantity::parse(text).ok()?;
    u64::try_from(nanos / 1_000_000_000).ok().filter(|bytes| *bytes > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_annotation_says_how_long_and_how_it_ends() {
        let of = |run, exit| Some(Simulation { run: Duration::from_millis(run), exit, ..Simulation::default() });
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
        for text in
            ["run=fast", "exit=x", "walk=1s", "run", "reason=", "memory=0", "memory=much", "percent=101", "indexes=1+"]
        {
            assert!(Simulation::parse(text).is_none(), "{text}");
        }
    }
}

//! What a worker knows of its Pod's containers: values only, so that `decide` and the status can be tested as tables.

use std::time::Duration;

use api::cause::Diagnosis;
use api::why::{reason, unsent_data};
use chrono::{DateTime, Utc};
use proto::core_v1::{ContainerRuns, Pod, PodCondition, PodStatus};
use shim::freezes::Freezes;

use super::backoff;
use crate::types::{CANNOT_RUN, Exit, Health, Run, UNHEALTHY, container_statuses, is_terminal, members, spec};

/// Why a container that should run is not even tried: told as its waiting state.
#[derive(Clone, Debug, PartialEq)]
pub struct Blocked {
    /// Empty: nothing but that it is being created.
    pub reason: String,
    pub why: Diagnosis,
    /// When it is tried again.
    pub until: DateTime<Utc>,
}

/// The life of one container so far.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Life {
    /// Starts made so far; the next one has this number.
    pub starts: u32,
    /// The latest start.
    pub current: Option<Run>,
    /// How the start before it ended.
    pub previous: Option<Exit>,
    /// Totals of the starts before the latest.
    pub earlier: Option<ContainerRuns>,
    /// Restarts that count for the back-off: since the last run of ten minutes.
    pub crashes: u32,
    /// Restarts that followed a failure, over all its life: what a Job with restartPolicy Always counts.
    pub failures: u32,
    pub blocked: Option<Blocked>,
    /// The reason and message of the failed set-up of the Pod's sandbox that it waits for.
    pub sandbox_error: Option<(&'static str, Diagnosis)>,
    /// Of the latest start; empty: an agent before this one made it.
    pub image_id: String,
    /// What the hooks and probes of the latest start have said.
    pub health: Health,
    /// It has been told to end until this moment of the boot clock; `None`: it has not been told.
    pub stop_by: Option<Duration>,
    /// The latest start has had its deadline signal.
    pub is_warned: bool,
    /// Of the latest start, as last observed while it ran.
    pub freezes: Freezes,
    /// Since when it has been frozen although it may be thawed, on the boot clock.
    pub thawable_since: Option<Duration>,
}

impl Life {
    pub fn is_running(&self) -> bool {
        matches!(self.current, Some(Run::Running { .. }))
    }

    /// Since when it is frozen, on the boot clock.
    pub fn frozen_at(&self) -> Option<Duration> {
        self.freezes.frozen_at.filter(|_| self.is_running())
    }

    pub fn is_ready(&self) -> bool {
        self.is_running() && self.health.is_ready
    }

    /// It is told to end until then, where it was not told to do so sooner.
    pub fn told_to_stop(&mut self, by: Duration) {
        self.stop_by = Some(self.stop_by.map_or(by, |before| before.min(by)));
    }

    pub fn exit(&self) -> Option<&Exit> {
        match &self.current {
            Some(Run::Exited(exit)) => Some(exit),
            _ => None,
        }
    }

    pub fn succeeded(&self) -> bool {
        self.exit().is_some_and(Exit::is_success)
    }

    pub fn is_fenced(&self) -> bool {
        self.exit().is_some_and(Exit::is_fenced)
    }

    /// Totals of all starts that have ended. After a restart of the agent, `earlier` may include the latest already.
    pub fn ended_runs(&self) -> Option<ContainerRuns> {
        let (runs, starts) = (self.earlier.unwrap_or_default(), i32::try_from(self.starts).unwrap_or(i32::MAX));
        let Some(exit) = self.exit().filter(|_| runs.count < starts) else { return self.earlier };
        let amount = |amount: Option<u64>| amount.map_or(0, |amount| i64::try_from(amount).unwrap_or(i64::MAX));
        let is_measured = exit.usage.peak_memory_bytes.is_some() && !exit.usage.is_peak_uncertain;
        Some(ContainerRuns {
            count: starts,
            oom_kills: runs.oom_kills.saturating_add((exit.reason == reason::OOM_KILLED).into()),
            peak_memory_bytes: runs.peak_memory_bytes.max(amount(exit.usage.peak_memory_bytes)),
            cpu_milliseconds: runs.cpu_milliseconds.saturating_add(amount(exit.usage.cpu_milliseconds)),
            incomplete: runs.incomplete || runs.count + 1 < starts || !(is_measured || exit.reason == CANNOT_RUN),
        })
    }

    /// The latest start, which has ended, is followed by another.
    pub fn lay_aside(&mut self) {
        self.earlier = self.ended_runs();
        if let Some(Run::Exited(exit)) = self.current.take() {
            self.crashes = backoff::crashes_after(self.crashes, &exit);
            self.failures += u32::from(exit.code != 0 || exit.reason == UNHEALTHY);
            self.previous = Some(exit);
        }
    }

    /// A new start has been made.
    pub fn started(&mut self, run: Run) {
        self.lay_aside();
        self.starts += 1;
        self.current = Some(run);
        self.blocked = None;
        self.health = Health::default();
        self.stop_by = None;
        self.is_warned = false;
        self.freezes = Freezes::NONE;
    }
}

/// What the API's status tells of a container's life so far, for an agent whose own records do not tell it.
pub struct Reported {
    pub index: usize,
    /// How often this runtime has started it, and how the last start ended as far as is known; `None`: it has not.
    pub ran: Option<(u32, Exit)>,
    /// Restarts after a failure. Records of old starts are not kept, so they can't be counted.
    pub failures: u32,
}

pub fn reported(pod: &Pod, runtime: &str, now: DateTime<Utc>) -> Vec<Reported> {
    let Some(status) = &pod.status else { return Vec::new() };
    let ours = format!("{runtime}://");
    members(spec(pod))
        .filter_map(|member| {
            let status = container_statuses(status).find(|status| status.name == member.container.name)?;
            let terminated = status.state.as_ref().and_then(|state| state.terminated.as_ref());
            let exit = terminated.map_or_else(|| Exit::unknown(now), |terminated| Exit::reported(terminated, now));
            let starts = u32::try_from(status.restart_count).unwrap_or(0) + 1;
            Some(Reported {
                index: member.index,
                ran: status.container_id.starts_with(&ours).then_some((starts, exit)),
                failures: u32::try_from(status.failed_restarts).unwrap_or(0),
            })
        })
        .collect()
}

/// A Pod that comes back from the API may carry an older status than the one just reported: its node's own part is kept, what
/// others set is taken.
pub fn keep_own_status(own: Option<PodStatus>, heard: &mut Pod, has_reported: bool) {
    let Some(mut own) = own.filter(|_| has_reported) else { return };
    let status = heard.status.take().unwrap_or_default();
    if is_terminal(&status.phase) {
        // Nothing undoes an end, whoever declared it.
        heard.status = Some(status);
        return;
    }
    let is_own = |condition: &PodCondition| {
        condition.reason == TURNED_OUT || OWN_CONDITIONS.contains(&condition.r#type.as_str())
    };
    let foreign: Vec<PodCondition> = status.conditions.iter().filter(|condition| !is_own(condition)).cloned().collect();
    own.conditions.retain(is_own);
    own.conditions.extend(foreign);
    heard.status = Some(own);
}

/// The reason of the condition `DisruptionTarget`, where the node ends a Pod for no fault of its program.
pub const TURNED_OUT: &str = "TerminationByKubelet";

/// The condition of a Pod that ends for no fault of its program.
pub const DISRUPTION: &str = "DisruptionTarget";

/// The conditions that a node answers for.
const OWN_CONDITIONS: [&str; 10] = [
    api::silence::FROZEN,
    api::stall::CONDITION,
    api::relocation::NODE_UNHEALTHY,
    "PodReadyToStartContainers",
    "Initialized",
    "Ready",
    "ContainersReady",
    unsent_data::CONDITION,
    api::files::STORED_CONDITION,
    api::checkpoint::CONDITION,
];

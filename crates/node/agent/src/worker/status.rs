//! A Pod's status as a kubelet writes it, from its containers' lives.

use api::cause::{CauseType, Diagnosis};
use api::deadline_signal::SIGNALED;
use api::meta::Object;
use api::requeue::{PING, PING_MAX};
use api::silence::NODE_UNREACHABLE;
use api::time::to_time;
use api::why::reason::{RUN_DEADLINE_EXCEEDED, STALLED, START_DEADLINE_EXCEEDED};
use chrono::{DateTime, Utc};
use proto::core_v1::{
    Container, ContainerState, ContainerStateRunning, ContainerStateTerminated, ContainerStateWaiting, ContainerStatus,
    HostIp, Pod, PodIp, PodSpec, PodStatus, VolumeSource,
};
use shim::record::SYNC_FAILED;

use super::backoff;
use super::conditions::{CUT_OFF, conditions};
use super::decide::{Circumstances, Overdue, overdue};
use super::life::{Blocked, Life};
use crate::sandbox::SandboxStatus;
use crate::types::{
    DEADLINE_EXCEEDED, EVICTED, Exit, Member, NodeFacts, Role, Run, container_statuses, is_terminal, members, spec,
};

/// The status to report. `over` says that nothing runs and nothing will: only then is the phase terminal.
pub fn status(
    pod: &Pod,
    lives: &[Life],
    sandbox: SandboxStatus,
    circumstances: Circumstances,
    over: bool,
    node: &NodeFacts,
) -> PodStatus {
    let before = pod.status.clone().unwrap_or_default();
    let context = Context { pod, lives, now: circumstances.now, over, node };
    let statuses = |roles: &[Role]| {
        members(spec(pod))
            .filter(|member| roles.contains(&member.role))
            .map(|member| context.container_status(member))
            .collect::<Vec<_>>()
    };
    let overdue = overdue(pod, lives, circumstances).filter(|_| !is_terminal(&before.phase));
    let is_fenced = over && !is_terminal(&before.phase) && lives.iter().any(Life::is_fenced);
    let phase = match before.phase.as_str() {
        phase if is_terminal(phase) => phase.to_owned(),
        _ if over && overdue.is_some() => "Failed".to_owned(),
        _ => context.phase().to_owned(),
    };
    let host_ip = node.ip.get();
    let ip = match sandbox.address {
        Some(address) => address.to_string(),
        None if sandbox.is_on_host => host_ip.clone(),
        // A Pod that has ended keeps showing the address that it had.
        None => before.pod_ip.clone(),
    };
    let (reason, Diagnosis { message, causes }) =
        match own_reason(pod, lives, overdue, is_fenced, over && before.reason.is_empty()) {
            Some((reason, why)) => (reason.to_owned(), Diagnosis { causes: why.stored(), ..why }),
            None => {
                (before.reason.clone(), Diagnosis { message: before.message.clone(), causes: before.causes.clone() })
            }
        };
    let mut status = PodStatus {
        observed_generation: pod.metadata.as_ref().map_or(0, |metadata| metadata.generation),
        phase,
        reason,
        message,
        causes,
        observed_ping: api::meta::cut(pod.annotation(PING).unwrap_or_default(), PING_MAX).to_owned(),
        host_ip: host_ip.clone(),
        host_ips: vec![HostIp { ip: host_ip }],
        pod_ips: if ip.is_empty() { Vec::new() } else { vec![PodIp { ip: ip.clone() }] },
        pod_ip: ip,
        start_time: before.start_time.or_else(|| Some(to_time(circumstances.since))),
        init_container_statuses: statuses(&[Role::Init, Role::Sidecar]),
        container_statuses: statuses(&[Role::Main]),
        ephemeral_container_statuses: statuses(&[Role::Ephemeral]),
        ..before
    };
    status.conditions = conditions(pod, &status, lives, over, sandbox.is_ready && !over, circumstances.now);
    status
}

/// Why the Pod fails as a whole. `is_open`: it is over, and has no reason yet.
fn own_reason(
    pod: &Pod,
    lives: &[Life],
    overdue: Option<Overdue>,
    is_fenced: bool,
    is_open: bool,
) -> Option<(&'static str, Diagnosis)> {
    Some(match overdue {
        Some(Overdue::End) => {
            let message = "Pod was active on the node longer than the specified deadline";
            (DEADLINE_EXCEEDED, Diagnosis::new(message, CauseType::PodDeadline))
        }
        Some(Overdue::Run) => (RUN_DEADLINE_EXCEEDED, "A container exceeded runDeadlineSeconds".into()),
        Some(Overdue::Start) => (START_DEADLINE_EXCEEDED, never_started(lives)),
        None if !is_open => return None,
        None if is_fenced => (NODE_UNREACHABLE, cut_off(lives).into()),
        None if lives.iter().filter_map(Life::exit).any(|it| it.reason == SIGNALED) => {
            (SIGNALED, "A container exited with 0 after its deadline signal, so it may not have finished".into())
        }
        None => (SYNC_FAILED, unsynced(pod, lives)?.message.clone().into()),
    })
}

/// A failure soon after a thaw counts as the node's, but may be the program's, so its exit code is named.
fn cut_off(lives: &[Life]) -> String {
    let was_thawed =
        |exit: &&Exit| exit.reason == NODE_UNREACHABLE && exit.pause.is_some_and(|pause| !pause.is_final());
    match lives.iter().filter_map(Life::exit).find(was_thawed) {
        Some(exit) => format!("{CUT_OFF}, and a container exited with code {} after the thaw", exit.code),
        None => CUT_OFF.to_owned(),
    }
}

/// For a Pod of which nothing runs or will run. It can still fail for a deadline, or for its results.
pub fn have_containers_succeeded(pod: &Pod, lives: &[Life]) -> bool {
    let is_good = |member: Member| match (member.role, &lives[member.index]) {
        (_, life) if life.is_fenced() => false,
        (Role::Init, life) => member.will_restart(life) || !life.has_failed(),
        (Role::Main, life) => life.exit().is_some_and(|exit| member.is_complete(exit)),
        (Role::Sidecar | Role::Ephemeral, _) => true,
    };
    let was_stopped = pod.status.as_ref().is_some_and(|status| [EVICTED, STALLED].contains(&status.reason.as_str()));
    !was_stopped && unsynced(pod, lives).is_none() && members(spec(pod)).all(is_good)
}

/// The Pod collects files, and they are not sealed.
fn lacks_results(pod: &Pod) -> bool {
    let is_stored = |status: &PodStatus| api::condition::is_true(&status.conditions, api::files::STORED_CONDITION);
    api::files::collected(spec(pod)).is_some() && !pod.status.as_ref().is_some_and(is_stored)
}

/// The exit of a container whose writes to a persistent volume may be lost. Even a sidecar's fails the Pod.
fn unsynced<'a>(pod: &Pod, lives: &'a [Life]) -> Option<&'a Exit> {
    let exits = || members(spec(pod)).filter_map(|member| Some((member, lives[member.index].exit()?)));
    let mut main = members(spec(pod)).filter(|member| member.role == Role::Main);
    let is_done = main.all(|member| lives[member.index].exit().is_some_and(|exit| member.is_complete(exit)));
    let is_unsynced = |(member, exit): &(Member, &Exit)| match (member.role, exit.reason.as_str()) {
        (Role::Ephemeral, _) => false,
        (_, SYNC_FAILED) => true,
        // Its shim was killed or the node lost power, so nothing has synced its files.
        (Role::Sidecar, "ContainerStatusUnknown" | "Unknown") => {
            is_done && writes_persistent(spec(pod), member.container)
        }
        _ => false,
    };
    exits().find(is_unsynced).map(|(_, exit)| exit)
}

fn writes_persistent(spec: &PodSpec, container: &Container) -> bool {
    let is_writable = |source: &VolumeSource| {
        source.ephemeral.is_some()
            || source.files.as_ref().is_some_and(|files| !files.collect.is_empty())
            || source.persistent_volume_claim.as_ref().is_some_and(|claim| !claim.read_only)
            || source.nfs.as_ref().is_some_and(|nfs| !nfs.read_only)
    };
    let is_written = |name: &str| container.volume_mounts.iter().any(|mount| mount.name == name && !mount.read_only);
    spec.volumes.iter().any(|volume| volume.volume_source.as_ref().is_some_and(is_writable) && is_written(&volume.name))
}

/// Says what kept the containers from starting, where that is known.
fn never_started(lives: &[Life]) -> Diagnosis {
    const LATE: &str = "No container of the Pod started within startDeadlineSeconds";
    let blocked = lives.iter().filter_map(|life| life.blocked.as_ref()).find(|blocked| !blocked.reason.is_empty());
    let Some(blocked) = blocked else { return LATE.into() };
    let why = blocked.why.clone().reworded(|why| format!("{LATE}: {}: {why}", blocked.reason));
    if blocked.reason == api::files::FETCHING { why.with(CauseType::FetchingFiles) } else { why }
}

struct Context<'a> {
    pod: &'a Pod,
    lives: &'a [Life],
    now: DateTime<Utc>,
    over: bool,
    node: &'a NodeFacts,
}

impl Context<'_> {
    /// A kubelet's rules: see how many of the containers wait, run, and have ended.
    fn phase(&self) -> &'static str {
        let all = || members(spec(self.pod)).map(|member| (member, &self.lives[member.index]));
        let main = || all().filter(|(member, _)| member.role == Role::Main);
        if self.over {
            let succeeded = have_containers_succeeded(self.pod, self.lives) && !lacks_results(self.pod);
            return if succeeded { "Succeeded" } else { "Failed" };
        }
        let started = main().all(|(_, life)| life.current.is_some() || life.previous.is_some());
        if started { "Running" } else { "Pending" }
    }

    fn container_status(&self, member: Member) -> ContainerStatus {
        let life = &self.lives[member.index];
        let state = self.state(member, life);
        let running = state.running.is_some();
        let waits_again = state.waiting.is_some() && life.current.is_some();
        let last = if waits_again { life.exit() } else { life.previous.as_ref() };
        let number = if waits_again || life.current.is_none() { life.starts } else { life.starts - 1 };
        let ready = match member.role {
            Role::Init => life.succeeded(),
            Role::Sidecar | Role::Main => life.is_ready(),
            Role::Ephemeral => false,
        };
        ContainerStatus {
            name: member.container.name.clone(),
            ready,
            restart_count: i32::try_from(life.starts.saturating_sub(1)).unwrap_or(i32::MAX),
            failed_restarts: i32::try_from(life.failures).unwrap_or(i32::MAX),
            ended_runs: life.ended_runs().filter(|_| life.starts > 1),
            image: member.container.image.clone(),
            image_id: self.image_id(member, life),
            container_id: if life.starts > 0 {
                self.container_id(member, number.min(life.starts - 1))
            } else {
                String::new()
            },
            started: (member.role != Role::Ephemeral).then_some(running && life.health.is_started),
            last_state: last.map(|exit| ContainerState {
                terminated: Some(self.terminated(member, exit, number.saturating_sub(1))),
                ..ContainerState::default()
            }),
            state: Some(state),
            ..ContainerStatus::default()
        }
    }

    /// What an agent before this one started, it has reported.
    fn image_id(&self, member: Member, life: &Life) -> String {
        if life.starts == 0 || !life.image_id.is_empty() {
            return life.image_id.clone();
        }
        let mut before = self.pod.status.iter().flat_map(container_statuses);
        let known = before.find(|status| status.name == member.container.name && !status.image_id.is_empty());
        known.map_or_else(|| member.container.image.clone(), |status| status.image_id.clone())
    }

    fn state(&self, member: Member, life: &Life) -> ContainerState {
        let waiting = |reason: &str, message: String| ContainerState {
            waiting: Some(ContainerStateWaiting { reason: reason.to_owned(), message, causes: Vec::new() }),
            ..ContainerState::default()
        };
        match &life.current {
            Some(Run::Running { started_at }) => ContainerState {
                running: Some(ContainerStateRunning { started_at: Some(to_time(*started_at)) }),
                ..ContainerState::default()
            },
            Some(Run::Exited(exit))
                if !self.over && member.will_restart(life) && backoff::restart_at(life.crashes, exit) > self.now =>
            {
                let delay = backoff::shown(backoff::restart_at(life.crashes, exit) - exit.finished_at);
                let metadata = self.pod.metadata.as_ref();
                let part = |pick: fn(&proto::meta_v1::ObjectMeta) -> &str| metadata.map_or("", pick);
                waiting(
                    "CrashLoopBackOff",
                    format!(
                        "back-off {delay} restarting failed container={} pod={}_{}({})",
                        member.container.name,
                        part(|metadata| &metadata.name),
                        part(|metadata| &metadata.namespace),
                        part(|metadata| &metadata.uid)
                    ),
                )
            }
            Some(Run::Exited(exit)) => ContainerState {
                terminated: Some(self.terminated(member, exit, life.starts - 1)),
                ..ContainerState::default()
            },
            // kubectl debug waits for its container to run or to terminate.
            None if self.over && (self.pod.is_deleting() || member.role == Role::Ephemeral) => ContainerState {
                terminated: Some(ContainerStateTerminated {
                    exit_code: 137,
                    reason: "ContainerStatusUnknown".to_owned(),
                    message: "The container could not be located when the pod was terminated".to_owned(),
                    ..ContainerStateTerminated::default()
                }),
                ..ContainerState::default()
            },
            None => match &life.blocked {
                Some(Blocked { reason, why, .. }) if !reason.is_empty() => {
                    let (reason, message, causes) = (reason.clone(), why.message.clone(), why.stored());
                    ContainerState {
                        waiting: Some(ContainerStateWaiting { reason, message, causes }),
                        ..Default::default()
                    }
                }
                _ if member.role == Role::Ephemeral => waiting("ContainerCreating", String::new()),
                _ if self.has_init() => waiting("PodInitializing", String::new()),
                _ => waiting("ContainerCreating", String::new()),
            },
        }
    }

    fn has_init(&self) -> bool {
        !spec(self.pod).init_containers.is_empty()
    }

    fn terminated(&self, member: Member, exit: &Exit, number: u32) -> ContainerStateTerminated {
        let container_id = self.container_id(member, number);
        // The shim's record does not have it, so after a restart of the agent only the status does.
        let reported = || {
            let states = self.pod.status.iter().flat_map(container_statuses).flat_map(|it| [&it.state, &it.last_state]);
            let mut exits = states.flatten().filter_map(|state| state.terminated.as_ref());
            exits.find(|it| it.container_id == container_id).map(|it| it.failed_check.clone()).unwrap_or_default()
        };
        ContainerStateTerminated {
            failed_check: if exit.failed_check.is_empty() { reported() } else { exit.failed_check.clone() },
            peak_uncertain: exit.usage.is_peak_uncertain,
            exit_code: exit.code,
            // Container engines fold the signal into the exit code and leave this field alone.
            signal: 0,
            reason: exit.reason.clone(),
            message: exit.message.clone(),
            causes: exit.causes.clone(),
            started_at: Some(to_time(exit.started_at)),
            finished_at: Some(match &spec(self.pod).gang {
                // The Job blames the rank that failed first, and its peers follow within the same second.
                Some(_) if exit.code != 0 => {
                    let nanos = exit.finished_at.timestamp_subsec_nanos().try_into().ok();
                    api::proto::meta_v1::Time { nanos, ..to_time(exit.finished_at) }
                }
                _ => to_time(exit.finished_at),
            }),
            container_id,
            peak_memory_bytes: exit.usage.peak_memory_bytes.and_then(|bytes| bytes.try_into().ok()),
            cpu_milliseconds: exit.usage.cpu_milliseconds.and_then(|milliseconds| milliseconds.try_into().ok()),
        }
    }

    /// The Pod's uid, the container and the number of its start: what its files lie under.
    fn container_id(&self, member: Member, number: u32) -> String {
        let uid = self.pod.metadata.as_ref().map_or("", |metadata| metadata.uid.as_str());
        format!("{}://{uid}/{}/{number}", self.node.runtime, member.container.name)
    }
}

impl Member<'_> {
    fn will_restart(&self, life: &Life) -> bool {
        life.exit().is_some_and(|exit| self.restarts_after(exit))
    }
}

impl Life {
    fn has_failed(&self) -> bool {
        self.exit().is_some_and(|exit| exit.code != 0)
    }
}

#[cfg(test)]
#[path = "status_tests.rs"]
mod tests;

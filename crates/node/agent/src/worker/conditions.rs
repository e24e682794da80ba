//! The conditions of a Pod that its node answers for; those of others (PodScheduled, DisruptionTarget ...) are kept.

use api::time::to_time;
use chrono::{DateTime, Utc};
use proto::core_v1::{Pod, PodCondition, PodStatus};

use super::life::{DISRUPTION, Life, TURNED_OUT};
use crate::types::{Exit, Role, SHUT_DOWN, is_terminal, members, spec};

#[derive(Clone)]
struct Verdict {
    holds: bool,
    reason: &'static str,
    message: String,
}

impl Verdict {
    fn holds() -> Verdict {
        Verdict { holds: true, reason: "", message: String::new() }
    }

    fn fails(reason: &'static str, message: String) -> Verdict {
        Verdict { holds: false, reason, message }
    }
}

/// All conditions; those that did not change keep their transition time.
pub fn conditions(
    pod: &Pod,
    status: &PodStatus,
    lives: &[Life],
    over: bool,
    has_sandbox: bool,
    now: DateTime<Utc>,
) -> Vec<PodCondition> {
    let before = pod.status.as_ref().map_or(&[][..], |status| &status.conditions);
    let containers_ready = containers_ready(pod, status, lives);
    // A kubelet has these only in events, from which a Job could not tell why it waits.
    let error = lives.iter().find_map(|life| life.sandbox_error.clone()).filter(|_| !over);
    let causes = error.as_ref().map(|(_, why)| why.stored()).unwrap_or_default();
    let (reason, message) = error.map(|(reason, why)| (reason, why.message)).unwrap_or_default();
    let own = [
        ("PodReadyToStartContainers", Verdict { holds: has_sandbox, reason, message }),
        ("Initialized", initialized(pod, status, lives)),
        ("Ready", ready(pod, &containers_ready, before)),
        ("ContainersReady", containers_ready),
    ];
    let generation = status.observed_generation;
    let mut conditions: Vec<PodCondition> =
        own.iter().map(|(name, verdict)| condition(name, verdict, before, generation, now)).collect();
    conditions[0].causes = causes;
    if over && let Some(message) = disruption(pod, lives) {
        // A Job's podFailurePolicy can tell it from a fault of the program.
        let reason = Verdict { holds: true, reason: TURNED_OUT, message: message.to_owned() };
        conditions.push(condition(DISRUPTION, &reason, before, generation, now));
    }
    let foreign = before.iter().filter(|before| conditions.iter().all(|own| own.r#type != before.r#type));
    // It stays until the end, because the Pod would otherwise take its resources back.
    let foreign = foreign.filter(|before| before.reason != api::files::STORING || !is_terminal(&status.phase));
    let foreign: Vec<PodCondition> = foreign.cloned().collect();
    conditions.extend(foreign);
    conditions
}

/// Why the node has cut the Pod's work short, if it has. Sidecars alone do no work that could be cut short.
fn disruption(pod: &Pod, lives: &[Life]) -> Option<&'static str> {
    if lives.iter().any(Life::is_fenced) {
        return Some(CUT_OFF);
    }
    let mut working = members(spec(pod)).filter(|member| matches!(member.role, Role::Init | Role::Main));
    working.any(|member| lives[member.index].exit().is_some_and(Exit::is_shut_down)).then_some(SHUT_DOWN)
}

pub const CUT_OFF: &str = "the node was cut off from the control plane for longer than the Pod tolerates";

fn condition(
    name: &str,
    verdict: &Verdict,
    before: &[PodCondition],
    observed_generation: i64,
    now: DateTime<Utc>,
) -> PodCondition {
    let status = if verdict.holds { "True" } else { "False" };
    let since = before
        .iter()
        .find(|condition| condition.r#type == name && condition.status == status)
        .and_then(|condition| condition.last_transition_time);
    PodCondition {
        r#type: name.to_owned(),
        observed_generation,
        status: status.to_owned(),
        last_probe_time: None,
        last_transition_time: since.or_else(|| Some(to_time(now))),
        reason: verdict.reason.to_owned(),
        message: verdict.message.clone(),
        causes: Vec::new(),
    }
}

fn initialized(pod: &Pod, status: &PodStatus, lives: &[Life]) -> Verdict {
    if status.phase == "Succeeded" {
        return Verdict { holds: true, reason: "PodCompleted", message: String::new() };
    }
    let main_started =
        members(spec(pod)).any(|member| member.role == Role::Main && lives[member.index].current.is_some());
    let open: Vec<&str> = members(spec(pod))
        .filter(|member| match member.role {
            Role::Init => !lives[member.index].succeeded(),
            Role::Sidecar => lives[member.index].current.is_none(),
            Role::Main | Role::Ephemeral => false,
        })
        .map(|member| member.container.name.as_str())
        .collect();
    if open.is_empty() || main_started {
        return Verdict::holds();
    }
    Verdict::fails("ContainersNotInitialized", format!("containers with incomplete status: [{}]", open.join(" ")))
}

/// A Pod is ready when its containers are, and the conditions hold that its readiness gates name. Others set those.
fn ready(pod: &Pod, containers: &Verdict, conditions: &[PodCondition]) -> Verdict {
    if !containers.holds {
        return containers.clone();
    }
    let missing = spec(pod).readiness_gates.iter().filter_map(|gate| {
        let gate = &gate.condition_type;
        match conditions.iter().find(|condition| condition.r#type == *gate) {
            None => Some(format!("corresponding condition of pod readiness gate {gate:?} does not exist.")),
            Some(condition) if condition.status == "True" => None,
            Some(PodCondition { status, .. }) => {
                Some(format!("the status of pod readiness gate {gate:?} is not \"True\", but {status}"))
            }
        }
    });
    match missing.collect::<Vec<_>>() {
        missing if missing.is_empty() => Verdict::holds(),
        missing => Verdict::fails("ReadinessGatesNotReady", missing.join(", ")),
    }
}

fn containers_ready(pod: &Pod, status: &PodStatus, lives: &[Life]) -> Verdict {
    match status.phase.as_str() {
        "Succeeded" => return Verdict::fails("PodCompleted", String::new()),
        phase if is_terminal(phase) => return Verdict::fails("PodFailed", String::new()),
        _ => {}
    }
    let unready: Vec<&str> = members(spec(pod))
        .filter(|member| matches!(member.role, Role::Sidecar | Role::Main) && !lives[member.index].is_ready())
        .map(|member| member.container.name.as_str())
        .collect();
    if unready.is_empty() {
        return Verdict::holds();
    }
    Verdict::fails("ContainersNotReady", format!("containers with unready status: [{}]", unready.join(" ")))
}

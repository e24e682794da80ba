//! What a Pod's worker does next: a pure function of the Pod, its containers' lives and the time.
//!
//! ```text
//!  init 1 ──0──▶ init 2 ──0──▶ ... ──▶ all main containers ──▶ all ended for good ──▶ sidecars stop ──▶ over
//!     │ code ≠ 0: again after its back-off (restartPolicy Never: the Pod has failed)
//!
//!  deleted, fenced, stalled, past its deadline, or made terminal by the control plane: nothing starts any more; main containers
//!  are stopped, then sidecars one by one in reverse order, then it is over. Otherwise a frozen Pod only waits for its thaw.
//! ```

use std::time::Duration;

use api::meta::Object;
use api::silence::NODE_LOST;
use api::why::reason::{RUN_DEADLINE_EXCEEDED, STALLED, WAITING_FOR_RANK_0};
use chrono::{DateTime, TimeDelta, Utc};
use proto::core_v1::Pod;
use shim::freezer::CONFIRM_WITHIN;

use super::backoff;
use super::life::Life;
use crate::launch::sharing::pid_target;
use crate::types::{EVICTED, LAST_GRACE, Member, Role, Run, is_terminal, members, spec};

/// One effect; `index` counts the Pod's containers, the init containers first.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    Start { index: usize },
    Warn { index: usize },
    Thaw { index: usize },
    Stop { index: usize, grace: TimeDelta },
}

/// All that is to be done now.
#[derive(Debug, Default, PartialEq)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// When to look again although nothing happened.
    pub wake_at: Option<DateTime<Utc>>,
    /// Nothing runs, and nothing will: the Pod's status is its last.
    pub over: bool,
    /// A container would begin if the renewals of the node's lease permitted it.
    pub held: bool,
}

/// What besides its containers concerns a Pod's worker.
#[derive(Clone, Copy, Debug)]
pub struct Circumstances {
    pub now: DateTime<Utc>,
    /// The same moment on the boot clock, which nobody sets: graces are counted on it.
    pub boot: Duration,
    /// Since when the Pod is this node's: what its activeDeadlineSeconds are counted from.
    pub since: DateTime<Utc>,
    /// When, on the boot clock, the first container was stopped for the Pod's termination. All share one grace period from then.
    pub stopping_since: Option<Duration>,
    pub silence: Silence,
}

/// What this Pod may do while the node hears nothing from the control plane; `api::silence` has the rule.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Silence {
    /// Containers may begin.
    pub may_begin: bool,
    /// When the shims have frozen or ended all that runs, and a moment more: whatever still runs is stopped here. `None`: never.
    pub ends_at: Option<DateTime<Utc>>,
    /// The Pod is known to be newer than freezes that began before this time of the boot clock.
    pub thaws_before: Duration,
}

impl Silence {
    /// Of a Pod that stays for ever.
    #[cfg(test)]
    pub const TOLERATED: Silence = Silence { may_begin: true, ends_at: None, thaws_before: Duration::ZERO };
}

/// Kubernetes' default for spec.terminationGracePeriodSeconds.
const GRACE_S: i64 = 30;
/// A Pod that uses more than it may has no time to use still more. As with a kubelet.
const EVICTION_GRACE: TimeDelta = TimeDelta::seconds(1);
const EPHEMERAL_GRACE: TimeDelta = TimeDelta::seconds(shim::control::EPHEMERAL_GRACE.as_secs().cast_signed());
/// After the end of a container's grace, before the agent does itself what the shim has not done.
const AFTER_GRACE: Duration = Duration::from_secs(5);
/// After a deadline of the shims, before the agent enforces it too.
pub const AFTER_SHIMS: Duration = Duration::from_secs(2);
/// A shim refuses to thaw while a disk fault hides the renewals from it. The node is reachable then, so its Pod would not be replaced.
const THAW_WITHIN: Duration = Duration::from_secs(60);
/// How often a frozen Pod is checked.
const FROZEN_POLL: TimeDelta = TimeDelta::seconds(1);

pub fn decide(pod: &Pod, lives: &[Life], circumstances: Circumstances) -> Plan {
    let mut plan = without_deadline(pod, lives, circumstances);
    if lives.iter().any(|life| life.frozen_at().is_some()) {
        plan.wake_before(circumstances.now + FROZEN_POLL);
    }
    if let Some(at) = circumstances.silence.ends_at {
        hold_deadline(pod, lives, at, circumstances, &mut plan);
    }
    plan
}

/// What is to be done as long as the node is not silent for too long.
fn without_deadline(pod: &Pod, lives: &[Life], circumstances: Circumstances) -> Plan {
    let mut plan = Plan::default();
    if let Some(grace) = ending(pod, lives, circumstances) {
        end(pod, lives, grace, circumstances, &mut plan);
        return plan;
    }
    deadlines(pod, lives, circumstances.since).for_each(|(at, _)| plan.wake_before(at));
    if let Some(frozen_at) = lives.iter().filter_map(Life::frozen_at).max() {
        let is_stuck = |life: &Life| {
            life.frozen_at().and(life.thawable_since).is_some_and(|since| circumstances.boot >= since + THAW_WITHIN)
        };
        if lives.iter().any(is_stuck) {
            end(pod, lives, TimeDelta::zero(), circumstances, &mut plan);
        } else if frozen_at < circumstances.silence.thaws_before {
            let frozen = lives.iter().enumerate().filter(|(_, life)| life.frozen_at().is_some());
            plan.steps.extend(frozen.map(|(index, _)| Step::Thaw { index }));
        }
        return plan;
    }
    warn(pod, lives, circumstances, &mut plan);
    let mut ready = true;
    for member in members(spec(pod)) {
        let life = &lives[member.index];
        match member.role {
            Role::Init if failed_for_good(member, life) => {
                end(pod, lives, grace_of(pod), circumstances, &mut plan);
                return plan;
            }
            Role::Init if ready && !main_has_started(pod, lives) => {
                keep_going(member, life, circumstances, &mut plan);
                ready = life.succeeded();
            }
            Role::Init => {}
            Role::Sidecar if ready => {
                keep_going(member, life, circumstances, &mut plan);
                ready = life.health.is_started || main_has_started(pod, lives);
            }
            Role::Main if ready => keep_going(member, life, circumstances, &mut plan),
            Role::Sidecar | Role::Main | Role::Ephemeral => {}
        }
    }
    for member in members(spec(pod)) {
        let life = &lives[member.index];
        if let Some(condemned) = life.health.condemned.filter(|_| life.is_running()) {
            let grace = condemned.grace_s.map_or_else(|| grace_of(pod), seconds);
            stop(member, life, grace, circumstances, &mut plan);
        }
    }
    if all_main_are_done(pod, lives) {
        end(pod, lives, grace_of(pod), circumstances, &mut plan);
        return plan;
    }
    // Last, so that pulling a debug image holds up nothing else.
    for member in members(spec(pod)).filter(|member| member.role == Role::Ephemeral) {
        keep_going(member, &lives[member.index], circumstances, &mut plan);
    }
    plan
}

/// The shims' deadline held a second time, for one that does not run just now.
fn hold_deadline(pod: &Pod, lives: &[Life], at: DateTime<Utc>, circumstances: Circumstances, plan: &mut Plan) {
    let is_held = |life: &Life| {
        let is_in_time = |frozen_at: Duration| circumstances.boot < frozen_at + CONFIRM_WITHIN + AFTER_SHIMS;
        life.frozen_at().is_some_and(|frozen_at| life.freezes.is_confirmed || is_in_time(frozen_at))
    };
    let may_run = |member: &Member| lives[member.index].is_running() && !is_held(&lives[member.index]);
    let mut running = members(spec(pod)).filter(may_run).peekable();
    if circumstances.now < at {
        if running.peek().is_some() {
            plan.wake_before(at);
        }
        return;
    }
    for member in running {
        stop(member, &lives[member.index], TimeDelta::zero(), circumstances, plan);
    }
}

/// The grace with which everything has to stop, when it has to.
fn ending(pod: &Pod, lives: &[Life], circumstances: Circumstances) -> Option<TimeDelta> {
    let metadata = pod.metadata.as_ref()?;
    if metadata.deletion_timestamp.is_some() {
        let seconds = metadata.deletion_grace_period_seconds.unwrap_or(GRACE_S);
        return Some(TimeDelta::seconds(seconds.clamp(0, i64::from(u32::MAX))));
    }
    if let Some(status) = pod.status.as_ref().filter(|status| is_terminal(&status.phase)) {
        // One that was given up with its node may have its replacement already.
        return Some(if status.reason == NODE_LOST { TimeDelta::zero() } else { grace_of(pod) });
    }
    if pod.status.as_ref().is_some_and(|status| status.reason == EVICTED) {
        return Some(EVICTION_GRACE);
    }
    if pod.status.as_ref().is_some_and(|status| status.reason == STALLED) {
        return Some(grace_of(pod));
    }
    if lives.iter().any(Life::is_fenced) {
        // The Lease may have been renewed before the other containers' shims got to their deadline.
        return Some(grace_of(pod));
    }
    overdue(pod, lives, circumstances).map(|_| grace_of(pod))
}

/// What a Pod has not done in time.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Overdue {
    /// To end: spec.activeDeadlineSeconds.
    End,
    /// To start any container: spec.startDeadlineSeconds.
    Start,
    /// To end a run of a main container: spec.runDeadlineSeconds.
    Run,
}

/// The deadline that has passed.
pub fn overdue(pod: &Pod, lives: &[Life], circumstances: Circumstances) -> Option<Overdue> {
    let mut deadlines = deadlines(pod, lives, circumstances.since);
    deadlines.find(|(at, _)| circumstances.now >= *at).map(|(_, overdue)| overdue)
}

/// When a Pod finished, if that was before an `activeDeadlineSeconds` that has passed since, as during an outage. Storing
/// results counts toward the deadline, unless that is its queue's.
pub fn finished_in_time(pod: &Pod, lives: &[Life], circumstances: Circumstances) -> Option<DateTime<Utc>> {
    let is_late = |now| overdue(pod, lives, Circumstances { now, ..circumstances }) == Some(Overdue::End);
    let has_reason = pod.status.as_ref().is_some_and(|status| !status.reason.is_empty());
    let counts_storing =
        api::files::collected(spec(pod)).is_some() && pod.annotation(api::queue::RUN_LIMIT_ANNOTATION).is_none();
    if !is_late(circumstances.now) || has_reason || counts_storing {
        return None;
    }
    let has_failed = members(spec(pod)).any(|it| it.role == Role::Init && failed_for_good(it, &lives[it.index]));
    let is_over = (has_failed || all_main_are_done(pod, lives)) && !lives.iter().any(Life::is_running);
    lives.iter().filter_map(Life::exit).map(|exit| exit.finished_at).max().filter(|at| is_over && !is_late(*at))
}

fn deadlines(pod: &Pod, lives: &[Life], since: DateTime<Utc>) -> impl Iterator<Item = (DateTime<Utc>, Overdue)> {
    let has_begun = members(spec(pod)).any(|member| member.role != Role::Ephemeral && lives[member.index].starts > 0);
    // Rank 0 has the same deadline, and only its failure names the cause and the node at fault.
    let awaits_rank_0 = lives.iter().flat_map(|life| &life.blocked).any(|blocked| blocked.reason == WAITING_FOR_RANK_0);
    let to_start = spec(pod).start_deadline_seconds.filter(|_| !has_begun && !awaits_rank_0);
    let limits = [(spec(pod).active_deadline_seconds, Overdue::End), (to_start, Overdue::Start)];
    let after = move |seconds: i64| since.checked_add_signed(TimeDelta::try_seconds(seconds)?);
    let to_run = run_deadline(pod, lives, since).map(|at| (at, Overdue::Run));
    limits.into_iter().filter_map(move |(seconds, overdue)| Some((after(seconds?)?, overdue))).chain(to_run)
}

/// The earliest deadline of the main containers that have not ended in time.
fn run_deadline(pod: &Pod, lives: &[Life], since: DateTime<Utc>) -> Option<DateTime<Utc>> {
    let limit = TimeDelta::try_seconds(spec(pod).run_deadline_seconds?)?;
    // Once reported, it stands, even if the container turns out to have exited a moment before.
    if pod.status.as_ref().is_some_and(|status| status.reason == RUN_DEADLINE_EXCEEDED) {
        return Some(since);
    }
    let deadline = |member: Member| match lives[member.index].current.as_ref()? {
        Run::Running { started_at } => started_at.checked_add_signed(limit),
        Run::Exited(exit) => exit.started_at.checked_add_signed(limit).filter(|at| exit.finished_at > *at),
    };
    members(spec(pod)).filter(|member| member.role == Role::Main).filter_map(deadline).min()
}

/// Sends `spec.deadlineSignal` to each run of a main container once.
fn warn(pod: &Pod, lives: &[Life], circumstances: Circumstances, plan: &mut Plan) {
    let Some(signal) = &spec(pod).deadline_signal else { return };
    let limits = deadlines(pod, lives, circumstances.since).map(|(at, _)| at);
    let Some(limit) = limits.chain(api::time::opt(&spec(pod).job_deadline)).min() else { return };
    let before = seconds(signal.seconds_before);
    for Member { index, .. } in members(spec(pod)).filter(|it| it.role == Role::Main && !lives[it.index].is_warned) {
        let Some(Run::Running { started_at }) = lives[index].current else { continue };
        // A program that has only just started has no handler yet, and nothing to save.
        let time = limit - started_at;
        let at = limit - if time - before < seconds(1) { time / 2 } else { before };
        if circumstances.now < at {
            plan.wake_before(at);
        } else {
            plan.steps.push(Step::Warn { index });
        }
    }
}

pub fn grace_of(pod: &Pod) -> TimeDelta {
    seconds(spec(pod).termination_grace_period_seconds.unwrap_or(GRACE_S))
}

/// A negative grace means a second, as for a kubelet.
fn seconds(grace: i64) -> TimeDelta {
    TimeDelta::seconds(if grace < 0 { 1 } else { grace.min(i64::from(u32::MAX)) })
}

/// Stops what runs: the main and init containers first, sidecars when those are gone.
fn end(pod: &Pod, lives: &[Life], grace: TimeDelta, circumstances: Circumstances, plan: &mut Plan) {
    *plan = Plan::default();
    let running = |member: &Member| lives[member.index].is_running();
    let (ephemeral, regular): (Vec<_>, Vec<_>) =
        members(spec(pod)).filter(running).partition(|member| member.role == Role::Ephemeral);
    let (sidecars, others): (Vec<_>, Vec<_>) = regular.into_iter().partition(|member| member.role == Role::Sidecar);
    for member in &ephemeral {
        stop(*member, &lives[member.index], grace.min(EPHEMERAL_GRACE), circumstances, plan);
    }
    // A target's exit kills the ephemeral containers in its PID namespace, so they get their grace period first.
    let has_time = |it: &&Member| lives[it.index].stop_by.is_none_or(|by| circumstances.boot < by);
    let waits = |member: &Member| {
        let mut targets = ephemeral.iter().filter(has_time).filter_map(|it| pid_target(spec(pod), &it.container.name));
        grace > EPHEMERAL_GRACE && targets.any(|target| target == member.container.name)
    };
    for member in others.iter().filter(|member| !waits(member)) {
        stop(*member, &lives[member.index], grace, circumstances, plan);
    }
    if others.is_empty() && !sidecars.last().is_some_and(waits) {
        stop_sidecars(&sidecars, lives, grace, circumstances, plan);
    }
    plan.over = sidecars.is_empty() && others.is_empty() && ephemeral.is_empty();
}

/// Stops the last of the running sidecars with what is left of the grace period. When nothing is left, stops all of them.
fn stop_sidecars(running: &[Member], lives: &[Life], grace: TimeDelta, circumstances: Circumstances, plan: &mut Plan) {
    let delta = |duration: Duration| TimeDelta::from_std(duration).unwrap_or_default();
    let used = circumstances.stopping_since.map(|since| circumstances.boot.saturating_sub(since));
    let left = grace - delta(used.unwrap_or_default());
    let waiting = if left > TimeDelta::zero() { running.len().saturating_sub(1) } else { 0 };
    for member in &running[waiting..] {
        let life = &lives[member.index];
        // One that has been told keeps its time, unless the grace period itself has become shorter.
        let own = if life.stop_by.is_some() { grace } else { left.max(delta(LAST_GRACE).min(grace)) };
        stop(*member, life, own, circumstances, plan);
    }
    if let Some(at) = circumstances.now.checked_add_signed(left).filter(|_| waiting > 0) {
        plan.wake_before(at);
    }
}

/// Asks a container to end, where it was not asked to end as soon already: a grace can only become shorter. What has not ended
/// some time after its grace is asked without one, again and again: that stop a runtime carries out itself.
fn stop(member: Member, life: &Life, grace: TimeDelta, circumstances: Circumstances, plan: &mut Plan) {
    let boot = circumstances.boot;
    // A frozen container could run neither its hook nor its signal handler.
    let grace = if life.frozen_at().is_some() { TimeDelta::zero() } else { grace };
    let by = boot.saturating_add(grace.to_std().unwrap_or_default());
    let look_at = match life.stop_by {
        Some(before) if boot >= before + AFTER_GRACE => {
            plan.steps.push(Step::Stop { index: member.index, grace: TimeDelta::zero() });
            boot + AFTER_GRACE
        }
        Some(before) if before <= by => before + AFTER_GRACE,
        _ => {
            plan.steps.push(Step::Stop { index: member.index, grace });
            by + AFTER_GRACE
        }
    };
    let left = TimeDelta::from_std(look_at.saturating_sub(boot)).ok();
    if let Some(at) = left.and_then(|left| circumstances.now.checked_add_signed(left)) {
        plan.wake_before(at);
    }
}

/// Starts a container that has not run, or that is to run again and may.
fn keep_going(member: Member, life: &Life, circumstances: Circumstances, plan: &mut Plan) {
    let now = circumstances.now;
    if let Some(blocked) = &life.blocked
        && now < blocked.until
    {
        plan.wake_before(blocked.until);
        return;
    }
    let at = match (&life.current, life.exit()) {
        (None, _) => now,
        (Some(_), Some(exit)) if member.restarts_after(exit) => backoff::restart_at(life.crashes, exit),
        _ => return,
    };
    if now < at {
        plan.wake_before(at);
    } else if circumstances.silence.may_begin {
        plan.steps.push(Step::Start { index: member.index });
    } else {
        plan.held = true;
    }
}

/// Ended, and not to be started again.
fn is_done(member: Member, life: &Life) -> bool {
    life.exit().is_some_and(|exit| !member.restarts_after(exit))
}

fn failed_for_good(member: Member, life: &Life) -> bool {
    is_done(member, life) && !life.succeeded()
}

/// One that is done does not count: the others may have to begin anew.
fn main_has_started(pod: &Pod, lives: &[Life]) -> bool {
    let has_started = |member: Member| lives[member.index].current.is_some() && !is_done(member, &lives[member.index]);
    members(spec(pod)).any(|member| member.role == Role::Main && has_started(member))
}

fn all_main_are_done(pod: &Pod, lives: &[Life]) -> bool {
    members(spec(pod)).filter(|member| member.role == Role::Main).all(|member| is_done(member, &lives[member.index]))
}

/// What a restart of the machine does to a Pod. `is_older` tells the containers whose last start was before it. If one of the main
/// containers is to go on, all that goes on begins anew, with the init containers: what they had made in memory is gone.
pub fn after_reboot(pod: &Pod, lives: &mut [Life], is_older: impl Fn(usize) -> bool) {
    if spec(pod).restart_policy == "Never" || all_main_are_done(pod, lives) || lives.iter().any(Life::is_fenced) {
        return;
    }
    for member in members(spec(pod)).filter(|member| member.role != Role::Ephemeral && is_older(member.index)) {
        let life = &mut lives[member.index];
        if member.role != Role::Main || !is_done(member, life) {
            life.lay_aside();
        }
    }
}

impl Plan {
    pub fn wake_before(&mut self, at: DateTime<Utc>) {
        self.wake_at = Some(self.wake_at.map_or(at, |already| already.min(at)));
    }
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;

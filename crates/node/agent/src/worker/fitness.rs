//! Keeps a Pod off an unhealthy node and off the devices that it avoids, and records what it used and how it ended.

use std::collections::BTreeSet;
use std::ops::ControlFlow::{self, Break, Continue};
use std::pin::pin;
use std::time::Duration;

use api::cause::{CauseType, Diagnosed, Diagnosis};
use api::node_health::{self, OUT_OF_SERVICE};
use api::relocation::NODE_UNHEALTHY;
use chrono::{TimeDelta, Utc};
use proto::core_v1::{Pod, PodCondition, PodStatus};

use super::life::{Blocked, DISRUPTION};
use super::{Worker, status};
use crate::cdi;
use crate::launch::limits;
use crate::node::allocation::{WAITING, is_scheduled};
use crate::node::fitness::{Finding, Objection};
use crate::types::{DEADLINE_EXCEEDED, Role, members, spec};

const HEALTH_RETRY: TimeDelta = TimeDelta::milliseconds(200);
/// A device that is freed ends the wait sooner.
const DEVICE_RETRY: TimeDelta = TimeDelta::seconds(2);
/// If the check takes longer, the exit is reported first. Otherwise a Pod that has run could look as if it had not started.
const QUICK_CHECK: Duration = Duration::from_millis(500);

impl Worker {
    /// Applies to the same Pods as the taint does.
    pub(super) fn require_healthy_node(&mut self, index: usize) -> ControlFlow<()> {
        let objection = self.shared.fitness.objection((Utc::now() - self.since).to_std().unwrap_or_default());
        match objection.filter(|_| !self.has_started() && self.heeds_taint()) {
            None => return Continue(()),
            Some(Objection::Wait(message)) => self.hold(index, message.into(), HEALTH_RETRY),
            Some(Objection::Reject(message)) => self.reject(message.into()),
        }
        Break(())
    }

    fn heeds_taint(&self) -> bool {
        is_scheduled(&self.pod)
            && api::taint::first_untolerated(&[node_health::taint()], &spec(&self.pod).tolerations).is_some()
    }

    /// Fails a Pod that has not started, so that its Job replaces it at no cost.
    pub(super) fn reject(&mut self, why: Diagnosis) {
        self.lives.iter_mut().for_each(|life| life.blocked = None);
        self.disrupt(&why.message);
        self.fail(OUT_OF_SERVICE, why);
    }

    /// Whether its Job could run it elsewhere if the node turns out to be unhealthy.
    pub(super) fn awaits_verdict(&self) -> bool {
        self.has_started() && self.belongs_to_job() && self.heeds_taint()
    }

    /// Adds to the final status of a Job's failed Pod that its node is unhealthy. The Node could show that too late for the Job.
    pub(super) async fn note_unhealthy_node(&mut self) {
        if self.is_counted || self.is_ending() || !self.awaits_verdict() {
            return;
        }
        let mut circumstances = self.circumstances(self.shared.renewals.standing());
        circumstances.now = self.exited_at.unwrap_or(circumstances.now);
        if !has_failed(&status::status(&self.pod, &self.lives, self.sandbox.status(), circumstances, true, &self.node))
        {
            return;
        }
        self.await_node_health().await;
    }

    /// A restart in place uses a retry, and stays on the node.
    pub(super) async fn check_node_before_restart(&mut self) {
        if self.is_ending() || self.stopping_since.is_some() || !self.awaits_verdict() {
            return;
        }
        // The wait would delay the signals and time limits of another main container.
        if members(spec(&self.pod)).any(|member| member.role != Role::Sidecar && self.lives[member.index].is_running())
        {
            self.node_check.begin_unasked(&self.shared.fitness);
        } else {
            self.await_node_health().await;
            self.report(false);
        }
    }

    async fn await_node_health(&mut self) {
        let fitness = self.shared.fitness.clone();
        let mut examining = pin!(fitness.examine());
        let mut is_reported = false;
        loop {
            tokio::select! {
                biased;
                finding = &mut examining => return self.set_node_health(finding),
                () = self.mailbox.deletion() => return,
                () = tokio::time::sleep(QUICK_CHECK), if !is_reported => {
                    self.report(false);
                    is_reported = true;
                }
            }
        }
    }

    pub(super) fn set_node_health(&mut self, finding: Option<Finding>) {
        let conditions = &mut self.pod.status.get_or_insert_default().conditions;
        let Some(finding) = finding else { return conditions.retain(|known| known.r#type != NODE_UNHEALTHY) };
        let condition = PodCondition {
            r#type: NODE_UNHEALTHY.to_owned(),
            status: "True".to_owned(),
            reason: finding.reason.to_owned(),
            message: finding.message,
            ..PodCondition::default()
        };
        api::condition::set(conditions, condition, Utc::now());
    }

    /// A faulty device is always free. The waiting Pod keeps its share of the node, so the scheduler sends no more Pods to it.
    pub(super) fn await_devices(&mut self, index: usize) -> ControlFlow<()> {
        if !self.may_await_device() {
            return Continue(());
        }
        let wanted = limits::in_pod(spec(&self.pod), self.member(index).container);
        let Some(why) = self.shared.fitness.devices.reason_to_wait(&wanted.devices, &wanted.avoided_devices) else {
            return Continue(());
        };
        self.hold(index, why.to_string().into(), DEVICE_RETRY);
        Break(())
    }

    pub(super) fn may_await_device(&self) -> bool {
        let spec = spec(&self.pod);
        let mut containers = spec.init_containers.iter().chain(&spec.containers);
        self.shared.fitness.devices.may_wait(&spec.avoided_devices)
            && containers.any(|container| !limits::limits(container).devices.is_empty())
    }

    pub(super) fn hold(&mut self, index: usize, why: Diagnosis, retry: TimeDelta) {
        let blocked = Some(Blocked { reason: WAITING.to_owned(), why, until: Utc::now() + retry });
        let held = self.lives.iter_mut().enumerate().filter(|(at, life)| *at == index || life.starts == 0);
        held.for_each(|(_, life)| life.blocked.clone_from(&blocked));
    }

    pub(super) fn end_hold(&mut self) {
        let held = self.lives.iter_mut().flat_map(|life| &mut life.blocked).filter(|it| it.reason == WAITING);
        held.for_each(|blocked| blocked.until = Utc::now());
    }

    /// Sets `status.devices` from the runtime's records.
    pub(super) fn note_devices(&mut self) {
        let mut devices = BTreeSet::new();
        for member in members(spec(&self.pod)).filter(|it| !limits::limits(it.container).devices.is_empty()) {
            let Some(number) = self.lives[member.index].starts.checked_sub(1) else { continue };
            let Some(pod) = self.shared.containers.runtime.directory(&self.name.uid) else { return };
            let file = pod.join(&member.container.name).join(number.to_string()).join(cdi::GIVEN);
            devices.extend(std::fs::read_to_string(file).unwrap_or_default().lines().map(str::to_owned));
        }
        if !devices.is_empty() {
            self.pod.status.get_or_insert_default().devices =
                devices.into_iter().take(api::devices::LISTED_MAX).collect();
        }
    }

    /// Counts the finished Pod once, unless it was stopped from outside or could not run on any node.
    pub(super) fn count_outcome(&mut self) {
        let Some(status) = &self.pod.status else { return };
        let is_lost = api::requeue::outage(spec(&self.pod), status).is_some();
        let was_stopped = self.is_ending() || api::condition::is_true(&status.conditions, DISRUPTION) || is_lost;
        let is_invalid = status.diagnosis().has(CauseType::InvalidParameters);
        if !std::mem::replace(&mut self.is_counted, true) && !was_stopped && !is_invalid {
            let was_warned = self.lives.iter().any(|life| life.is_warned);
            self.shared.fitness.pod_finished(has_failed(status) && !may_continue(&self.pod, was_warned));
            if has_failed(status) && !self.awaits_verdict() {
                self.shared.fitness.recheck();
            }
        }
    }
}

/// Whether its Job may continue the Pod: it has saved its work at a time limit, or has exited along with a rank that has saved.
fn may_continue(pod: &Pod, was_warned: bool) -> bool {
    let Some(status) = &pod.status else { return false };
    let is_at_limit = was_warned || status.reason == DEADLINE_EXCEEDED;
    let is_rank = api::checkpoint::of_pod(spec(pod)).is_some_and(|checkpoint| checkpoint.attempt != 0);
    let outcome = api::checkpoint::Outcome::of(status);
    (is_at_limit && api::checkpoint::made_progress(outcome, false))
        || (is_rank && outcome.is_some_and(api::checkpoint::Outcome::asks_to_continue))
}

/// A Pod that asks to continue from its checkpoint has the phase `Failed` too.
fn has_failed(status: &PodStatus) -> bool {
    let checkpoint = api::condition::find(&status.conditions, api::checkpoint::CONDITION);
    status.phase == "Failed" && checkpoint.is_none_or(|stored| stored.reason != api::checkpoint::CONTINUED)
}

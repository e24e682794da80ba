//! Stops a container, after recording why if its exit code must not be taken for a success.

use std::time::Duration;

use api::deadline_signal::SIGNALED;
use api::why::reason::STALLED;
use shim::clock::boot_ns;
use shim::record::Interruption;

use super::Worker;
use super::decide::{Overdue, overdue};
use super::life::{DISRUPTION, TURNED_OUT};
use crate::launch::stop_signal;
use crate::node::residents::{Blame, Notice};
use crate::types::{DEADLINE_EXCEEDED, EVICTED, Role, StartId, UNHEALTHY, spec};

/// After the deadline signal, the stop signal follows when one such part of the grace period is left.
const STOP_SIGNAL_SHARE: u32 = 5;

impl Worker {
    pub(super) async fn stop(&mut self, index: usize, grace: Duration) {
        let id = self.start_id(index, self.lives[index].starts.saturating_sub(1));
        let is_first = self.lives[index].stop_by.is_none();
        if is_first && let Some(interruption) = self.interruption(index) {
            self.shared.containers.runtime.interrupt(&id, &interruption).await;
        }
        let now = Duration::from_nanos(boot_ns());
        self.lives[index].told_to_stop(now.saturating_add(grace));
        let condemned = self.lives[index].health.condemned;
        if condemned.is_none() {
            self.stopping_since.get_or_insert(now);
        }
        let member = self.member(index);
        if is_first {
            self.shared.teller.killing(&self.pod, member, condemned);
        }
        let has_hook = member.container.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.pre_stop.is_some());
        let may_wait = is_first && !grace.is_zero();
        let notice = if may_wait { self.give_notice(index, &id, grace) } else { Duration::ZERO };
        if may_wait && (has_hook || !notice.is_zero()) {
            let check = self.check(index, id);
            self.checks.take_leave(check, grace, notice);
        } else {
            self.shared.containers.runtime.stop(&id, grace).await;
        }
    }

    /// Sends the deadline signal to a program whose Pod is deleted, unless it has had it. Returns for how long its stop signal is
    /// held back, which would end it in the middle of saving.
    fn give_notice(&self, index: usize, id: &StartId, grace: Duration) -> Duration {
        let name = spec(&self.pod).deadline_signal.as_ref().map(|chosen| chosen.signal.clone()).unwrap_or_default();
        let is_meant = self.member(index).role == Role::Main && self.is_ending() && name != "SIGTERM";
        let Some(signal) = stop_signal::number(&name).filter(|_| is_meant) else { return Duration::ZERO };
        let runtime = &self.shared.containers.runtime;
        let was_warned = runtime.interruption(id).is_some_and(|record| record.reason == SIGNALED);
        // Without a handler the signal would kill a program that saves on its stop signal.
        if !runtime.handles_signal(id, signal) || (was_warned && self.is_past_limit()) {
            return Duration::ZERO;
        }
        if !was_warned && let Err(error) = runtime.signal(id, signal) {
            tracing::warn!(container = id.container, %error, "cannot send {name}");
            return Duration::ZERO;
        }
        grace - grace / STOP_SIGNAL_SHARE
    }

    /// Whether a time limit of the Pod or its Job is stopping it.
    fn is_past_limit(&self) -> bool {
        let circumstances = self.circumstances(self.shared.renewals.standing());
        let is_overdue = matches!(overdue(&self.pod, &self.lives, circumstances), Some(Overdue::End | Overdue::Run));
        let is_job_overdue = api::time::opt(&spec(&self.pod).job_deadline).is_some_and(|at| at <= circumstances.now);
        is_overdue || (is_job_overdue && self.is_ending())
    }

    /// Sends the deadline signal. The program may answer it by exiting with 0, so it is recorded as an interruption. That
    /// record also keeps the next agent from sending it again.
    pub(super) async fn warn(&mut self, index: usize) {
        self.lives[index].is_warned = true;
        let (runtime, id) = (&self.shared.containers.runtime, self.start_id(index, self.lives[index].starts - 1));
        let name = spec(&self.pod).deadline_signal.as_ref().map_or("", |it| &it.signal);
        let Some(signal) = stop_signal::number(name).filter(|_| runtime.interruption(&id).is_none()) else { return };
        let record = Interruption { reason: SIGNALED.to_owned(), message: String::new(), is_disruption: false };
        runtime.interrupt(&id, &record).await;
        let message = match runtime.signal(&id, signal) {
            Ok(()) => format!("Sent {name} to container {}, because its time limit is near", id.container),
            Err(error) => format!("Cannot send {name} to container {}: {error}", id.container),
        };
        self.shared.teller.of_pod(&self.pod, SIGNALED, &message);
    }

    /// The node's own reason to stop a container. The API server already knows of a deletion, but not yet of these, and the agent
    /// may be killed before it has reported them.
    fn interruption(&self, index: usize) -> Option<Interruption> {
        if matches!(self.member(index).role, Role::Sidecar | Role::Ephemeral) {
            return None;
        }
        if let Some(status) = self.pod.status.as_ref().filter(|status| status.reason == EVICTED) {
            let mut conditions = status.conditions.iter();
            let is_disruption = conditions.any(|known| known.r#type == DISRUPTION && known.reason == TURNED_OUT);
            return Some(Interruption { reason: EVICTED.to_owned(), message: status.message.clone(), is_disruption });
        }
        let reason = if self.is_stalled() {
            STALLED
        } else if self.is_past_limit() {
            DEADLINE_EXCEEDED
        } else {
            self.lives[index].health.condemned.map(|_| UNHEALTHY)?
        };
        Some(Interruption { reason: reason.to_owned(), message: String::new(), is_disruption: false })
    }

    /// The record with this reason of any container's latest start.
    pub(super) fn recorded_interruption(&self, reason: &str) -> Option<Interruption> {
        let recorded = |index: usize| {
            let id = self.start_id(index, self.lives[index].starts.checked_sub(1)?);
            self.shared.containers.runtime.interruption(&id)
        };
        (0..self.lives.len()).filter_map(recorded).find(|interruption| interruption.reason == reason)
    }

    /// Goes on with an eviction that the previous agent began but did not report.
    pub(super) fn resume_eviction(&mut self) {
        if self.pod.status.as_ref().is_some_and(|status| status.reason == EVICTED) {
            return;
        }
        if let Some(Interruption { message, is_disruption, .. }) = self.recorded_interruption(EVICTED) {
            self.leave(Notice { why: message, blame: if is_disruption { Blame::Node } else { Blame::Pod } });
        }
    }
}

//! One running container: its hooks and its probes, in their order.

use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use proto::core_v1::{Container, LifecycleHandler, Pod, Probe, ProbeHandler};
use shim::freezes::Freezes;
use tokio::sync::mpsc;
use tokio::time::{Instant, Interval, MissedTickBehavior};

use super::question::{Answer, Asked};
use super::tally::Tally;
use crate::launch::expand::expand;
use crate::shared::Shared;
use crate::types::{Cause, Condemned, Health, LAST_GRACE, StartId};

/// Whom the news of a container's health reach.
pub type Listener = mpsc::Sender<(StartId, Health)>;

/// A container that is looked after, with all that is needed to do so.
pub struct Check {
    pub shared: Arc<Shared>,
    pub pod: Pod,
    pub container: Container,
    pub id: StartId,
    /// Its Pod's address.
    pub ip: String,
    pub started_at: DateTime<Utc>,
}

/// A postStart hook may take as long as it likes.
const NO_LIMIT: Duration = Duration::from_secs(365 * 24 * 3600);
const THAW_POLL: Duration = Duration::from_secs(1);

impl Check {
    /// Goes on until it is dropped or the container has to end. `known` is what a former agent has found out.
    pub async fn run(&self, known: Option<Health>, listener: Listener) {
        let mut health = known.unwrap_or_default();
        let condemned = self.attend(&mut health, known.is_some(), &listener).await;
        health.condemned = Some(condemned);
        // A listener that is gone has given the Pod up.
        let _ = listener.send((self.id.clone(), health)).await;
    }

    async fn attend(&self, health: &mut Health, is_known: bool, listener: &Listener) -> Condemned {
        while self.freezes().frozen_at.is_some() {
            tokio::time::sleep(THAW_POLL).await;
        }
        let post_start = self.container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.post_start.as_ref());
        if let (Some(hook), false) = (post_start, is_known)
            && let Err(error) = self.run_hook(hook, NO_LIMIT).await
        {
            tracing::debug!(container = self.id.container, error, "a postStart hook failed");
            self.shared.teller.hook_failed(&self.pod, &self.container, "PostStart");
            return Condemned { cause: Cause::PostStart, grace_s: None };
        }
        if let (Some(probe), false) = (&self.container.startup_probe, health.is_started)
            && !self.course("Startup", probe).next_word(self, None).await
        {
            return Condemned { cause: Cause::Startup, grace_s: probe.termination_grace_period_seconds };
        }
        health.is_started = true;
        health.is_ready |= self.container.readiness_probe.is_none();
        let _ = listener.send((self.id.clone(), *health)).await;
        tokio::select! {
            condemned = self.watch_life() => condemned,
            condemned = self.watch_readiness(health, listener) => condemned,
        }
    }

    async fn watch_life(&self) -> Condemned {
        let Some(probe) = &self.container.liveness_probe else { return std::future::pending().await };
        self.course("Liveness", probe).next_word(self, Some(true)).await;
        Condemned { cause: Cause::Liveness, grace_s: probe.termination_grace_period_seconds }
    }

    /// Never ends: nothing that it finds out condemns a container.
    async fn watch_readiness(&self, health: &mut Health, listener: &Listener) -> Condemned {
        let Some(probe) = &self.container.readiness_probe else { return std::future::pending().await };
        let mut course = self.course("Readiness", probe);
        loop {
            health.is_ready = course.next_word(self, Some(health.is_ready)).await;
            let _ = listener.send((self.id.clone(), *health)).await;
        }
    }

    fn freezes(&self) -> Freezes {
        self.shared.containers.runtime.freezes(&self.id)
    }

    fn age(&self) -> Duration {
        (Utc::now() - self.started_at).to_std().unwrap_or_default()
    }

    fn course<'a>(&self, name: &'static str, probe: &'a Probe) -> Course<'a> {
        let first = Instant::now() + seconds(probe.initial_delay_seconds).saturating_sub(self.age());
        let mut turns = tokio::time::interval_at(first, seconds(probe.period_seconds.max(1)));
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Course { name, probe, tally: Tally::default(), turns }
    }

    fn asked(&self) -> Asked<'_> {
        Asked { runtime: &*self.shared.containers.runtime, id: &self.id, container: &self.container, ip: &self.ip }
    }

    /// Runs the preStop hook, and ends the container with what is left of its grace.
    pub async fn take_leave(&self, grace: Duration, delay: Duration) {
        let begun = Instant::now();
        let hook = self.container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.pre_stop.as_ref());
        if let Some(hook) = hook
            && let Err(error) = self.run_hook(hook, grace).await
        {
            tracing::debug!(container = self.id.container, error, "a preStop hook failed");
            self.shared.teller.hook_failed(&self.pod, &self.container, "PreStop");
        }
        tokio::time::sleep(delay.saturating_sub(begun.elapsed())).await;
        let left = grace.saturating_sub(begun.elapsed()).max(LAST_GRACE);
        self.shared.containers.runtime.stop(&self.id, left).await;
    }

    /// Runs a hook to its end, or for as long as it may take.
    async fn run_hook(&self, hook: &LifecycleHandler, within: Duration) -> Result<(), String> {
        if let Some(sleep) = &hook.sleep {
            let wanted = Duration::from_secs(u64::try_from(sleep.seconds).unwrap_or(0));
            tokio::time::sleep(wanted.min(within)).await;
            return Ok(());
        }
        let how = ProbeHandler { exec: hook.exec.clone(), http_get: hook.http_get.clone(), ..ProbeHandler::default() };
        match self.asked().ask(&how, within).await {
            Answer::Good => Ok(()),
            Answer::Bad(error) | Answer::Unknown(error) => Err(error),
        }
    }
}

/// One probe, over and over.
struct Course<'a> {
    name: &'static str,
    probe: &'a Probe,
    tally: Tally,
    turns: Interval,
}

impl Course<'_> {
    /// Asks until the answers say something else than `before`.
    async fn next_word(&mut self, check: &Check, before: Option<bool>) -> bool {
        let how = expanded(self.probe.handler.clone().unwrap_or_default(), &check.container);
        let unhealthy = |message: String| check.shared.teller.unhealthy(&check.pod, &check.container, message);
        loop {
            self.turns.tick().await;
            // A frozen container cannot respond, and its initial delay stands still.
            let freezes = check.freezes();
            let is_early = freezes.thawed_at.is_some()
                && check.age().saturating_sub(freezes.total) < seconds(self.probe.initial_delay_seconds);
            if freezes.frozen_at.is_some() || is_early {
                continue;
            }
            let answer = check.asked().ask(&how, seconds(self.probe.timeout_seconds.max(1))).await;
            if check.freezes() != freezes {
                continue;
            }
            let is_good = answer == Answer::Good;
            match answer {
                Answer::Good => {}
                Answer::Bad(output) => unhealthy(format!("{} probe failed: {output}", self.name)),
                Answer::Unknown(error) => {
                    unhealthy(format!("{} probe errored and resulted in unknown state: {error}", self.name));
                    continue;
                }
            }
            if let Some(word) = self.tally.take(is_good, self.probe)
                && Some(word) != before
            {
                return word;
            }
        }
    }
}

/// A kubelet expands `$(NAME)` in a probe's command, from the variables that have a literal value in the spec.
fn expanded(mut handler: ProbeHandler, container: &Container) -> ProbeHandler {
    let literal = |name: &str| {
        let variable = container.env.iter().rfind(|variable| variable.name == name)?;
        variable.value_from.is_none().then_some(variable.value.as_str())
    };
    for text in handler.exec.iter_mut().flat_map(|exec| &mut exec.command) {
        if let Some(expanded) = expand(text, literal) {
            *text = expanded;
        }
    }
    handler
}

fn seconds(count: i32) -> Duration {
    Duration::from_secs(u64::try_from(count).unwrap_or(0))
}

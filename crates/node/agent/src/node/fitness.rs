//! Whether the node and its devices are in service.
//!
//! ```text
//!  health check ──▶ State ──▶ condition Unhealthy ──▶ taint
//!                     └─▶ Pods that are already bound wait   └─▶ they are rejected, and replaced elsewhere
//! ```
//!
//! Older servers set no taint. Their Pods keep waiting, because the replacement of a rejected Pod would come back.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::node_health::TAINT;
use chrono::Utc;
use parking_lot::Mutex;
use proto::core_v1::Node;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::health_check::{HealthCheck, Runner, Verdict};
use super::recent_pods::Outcomes;
use super::state::State;
use crate::cdi::Devices;

/// The least time between checks that failed Pods trigger, and the longest that new Pods wait for such a check.
const RECHECK_GAP: Duration = Duration::from_secs(5);
/// Registration waits this long for the first result, so that restarting a healthy agent does not taint its node.
const FIRST_RESULT: Duration = Duration::from_secs(1);

pub struct Fitness {
    pub devices: Arc<Devices>,
    check: Option<HealthCheck>,
    state: watch::Sender<State>,
    pod_failed: Notify,
    facts: Mutex<Facts>,
}

#[derive(Default)]
struct Facts {
    outcomes: Outcomes,
    is_tainted: bool,
    /// When the check that a failed Pod has triggered began, while it runs.
    rechecking_since: Option<Instant>,
}

/// Why a new Pod does not start.
pub enum Objection {
    Wait(String),
    Reject(String),
}

impl Fitness {
    pub fn new(check: Option<HealthCheck>, devices: Arc<Devices>, state: watch::Sender<State>) -> Arc<Fitness> {
        state.send_modify(|state| state.health = check.as_ref().map(|_| (Verdict::Pending, Utc::now())));
        Arc::new(Fitness { devices, check, state, pod_failed: Notify::new(), facts: Mutex::default() })
    }

    pub async fn first_result(&self) {
        let has_result = |state: &State| !matches!(state.health, Some((Verdict::Pending, _)));
        timeout(FIRST_RESULT, self.state.subscribe().wait_for(has_result)).await.ok();
    }

    /// Runs the health check forever, if there is one. `announce` gets each change between passing and failing.
    pub async fn run(&self, announce: impl Fn(&Verdict)) {
        let Some(check) = &self.check else { return };
        let (mut runner, mut is_failing, mut next_recheck) = (Runner::default(), false, Instant::now());
        loop {
            if let Some(verdict) = runner.check(check).await {
                let has_changed = std::mem::replace(&mut is_failing, verdict != Verdict::Passed) != is_failing;
                if has_changed {
                    announce(&verdict);
                }
                self.state.send_modify(|state| {
                    let since = state.health.take().filter(|_| !has_changed).map_or_else(Utc::now, |(_, since)| since);
                    state.health = Some((verdict, since));
                });
            }
            self.facts.lock().rechecking_since = None;
            let triggered = async {
                tokio::time::sleep_until(next_recheck.into()).await;
                self.pod_failed.notified().await;
            };
            if timeout(check.interval, triggered).await.is_ok() {
                self.facts.lock().rechecking_since = Some(Instant::now());
                next_recheck = Instant::now() + RECHECK_GAP;
            }
        }
    }

    /// `waited` is how long the Pod has been on the node.
    pub fn objection(&self, waited: Duration) -> Option<Objection> {
        let (verdict, _) = self.state.borrow().health.clone()?;
        let (facts, (_, why)) = (self.facts.lock(), verdict.describe());
        match verdict {
            Verdict::Failed(_) if facts.is_tainted => {
                Some(Objection::Reject(format!("Pod was rejected: the node's {why}")))
            }
            Verdict::Failed(_) | Verdict::Pending => Some(Objection::Wait(format!("Waiting for the node: {why}"))),
            Verdict::Passed => {
                let is_in_doubt = facts.rechecking_since.is_some_and(|since| since.elapsed().max(waited) < RECHECK_GAP);
                is_in_doubt.then(|| Objection::Wait("Waiting for the node's health check".to_owned()))
            }
        }
    }

    pub fn pod_finished(&self, has_failed: bool) {
        self.facts.lock().outcomes.add(has_failed, Instant::now());
        if has_failed {
            self.pod_failed.notify_one();
        }
    }

    /// Takes the Node as each renewal of the Lease reads it, before the status is reported. An agent that simulates several
    /// nodes does not read them, and so reports no recent Pods.
    pub fn observe(&self, node: &Node) {
        if self.devices.observe(node) {
            let (devices, _) = self.devices.inventory();
            self.state.send_modify(|state| state.devices = devices);
        }
        self.facts.lock().is_tainted = node.spec.iter().flat_map(|spec| &spec.taints).any(|taint| taint.key == TAINT);
        let recent = self.facts.lock().outcomes.report(Instant::now());
        self.state.send_if_modified(|state| std::mem::replace(&mut state.recent_pods, recent) != recent);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use proto::core_v1::NodeSpec;

    use super::*;

    #[tokio::test]
    async fn pods_wait_for_the_first_check_and_are_rejected_only_on_a_tainted_node() {
        let hour = Duration::from_secs(3600);
        let check = HealthCheck { command: "false".into(), interval: hour, timeout: hour };
        let (state, mut seen) = watch::channel(State::new(Utc::now()));
        let fitness = Fitness::new(Some(check), Arc::new(Devices::new(Vec::new(), Path::new("/nonexistent"))), state);
        let spec = Some(NodeSpec { taints: vec![api::node_health::taint()], ..NodeSpec::default() });
        fitness.observe(&Node { spec, ..Node::default() });
        assert!(matches!(fitness.objection(hour), Some(Objection::Wait(_))));
        tokio::select! {
            () = fitness.run(|_| {}) => {}
            _ = seen.wait_for(|state| matches!(state.health, Some((Verdict::Failed(_), _)))) => {}
        }
        assert!(matches!(fitness.objection(hour), Some(Objection::Reject(_))));
        fitness.observe(&Node::default());
        assert!(matches!(fitness.objection(hour), Some(Objection::Wait(_))), "with older servers");
    }
}

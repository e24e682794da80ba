//! Whether the node and its devices are in service.
//!
//! ```text
//!  health check ──▶ State ──▶ condition Unhealthy ──▶ taint
//!                     └─▶ Pods that are already bound wait   └─▶ they are rejected, and replaced elsewhere
//! ```
//!
//! A fault of the disk sets the same condition, but its Pods wait until their Jobs move them.
//!
//! Until the taint is set, Pods keep waiting, because the replacement of a rejected Pod would come back.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::node_health::TAINT;
use chrono::Utc;
use images::Images;
use parking_lot::Mutex;
use proto::core_v1::Node;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::disk::{Disk, Fault};
use super::health_check::{HealthCheck, Runner, Verdict};
use super::recent_pods::Outcomes;
use super::state::{RateLimit, State};
use crate::cdi::Devices;

/// Failed Pods wait for the checks that they trigger, so a quick check may be repeated this soon.
const RECHECK_GAP_MIN: Duration = Duration::from_millis(250);
/// The same for a slow check, and the longest that new Pods wait for one.
const RECHECK_GAP: Duration = Duration::from_secs(5);
/// Registration waits this long for the first result, so that restarting a healthy agent does not taint its node.
const FIRST_RESULT: Duration = Duration::from_secs(1);
/// The longest that the report of a failed Pod waits for the health check.
const VERDICT_WITHIN: Duration = Duration::from_secs(120);
const REGISTRIES_EVERY: Duration = Duration::from_secs(2);
const REGISTRIES_BYTES: usize = 160;

pub struct Fitness {
    pub disk: Disk,
    pub devices: Arc<Devices>,
    check: Option<HealthCheck>,
    state: watch::Sender<State>,
    pod_failed: Notify,
    /// The number of the latest check that had a verdict. A check without one notifies too.
    decided: watch::Sender<u64>,
    facts: Mutex<Facts>,
}

#[derive(Default)]
struct Facts {
    outcomes: Outcomes,
    is_tainted: bool,
    checks_begun: u64,
    /// When the check that a failed Pod has triggered began, while it runs.
    rechecking_since: Option<Instant>,
}

/// The reason and message of a change in the node's health.
pub struct Finding {
    pub reason: &'static str,
    pub message: String,
    pub is_failure: bool,
}

impl From<&Fault> for Finding {
    fn from(fault: &Fault) -> Finding {
        Finding { reason: fault.reason(), message: fault.message(), is_failure: true }
    }
}

impl From<&Verdict> for Finding {
    fn from(verdict: &Verdict) -> Finding {
        let (reason, message) = verdict.describe();
        Finding { reason, message, is_failure: matches!(verdict, Verdict::Failed(_)) }
    }
}

/// Why a new Pod does not start.
pub enum Objection {
    Wait(String),
    Reject(String),
}

impl Fitness {
    pub fn new(
        check: Option<HealthCheck>,
        disk: Disk,
        devices: Arc<Devices>,
        state: watch::Sender<State>,
    ) -> Arc<Fitness> {
        state.send_modify(|state| state.health = check.as_ref().map(|_| (Verdict::Pending, Utc::now())));
        Arc::new(Fitness {
            disk,
            devices,
            check,
            state,
            pod_failed: Notify::new(),
            decided: watch::Sender::new(0),
            facts: Mutex::default(),
        })
    }

    pub async fn first_result(&self) {
        let has_result = |state: &State| !matches!(state.health, Some((Verdict::Pending, _)));
        timeout(FIRST_RESULT, self.state.subscribe().wait_for(has_result)).await.ok();
    }

    /// Runs the probes and the health check. `announce` gets each change between passing and failing.
    pub async fn run(&self, announce: impl Fn(Finding)) {
        tokio::join!(self.disk.run(), self.follow_disk(&announce), self.run_checks(&announce));
    }

    async fn follow_disk(&self, announce: impl Fn(Finding)) {
        let mut known = None;
        loop {
            self.disk.until(|fault| fault != known.as_ref()).await;
            known = self.disk.fault();
            self.state.send_modify(|state| state.disk.clone_from(&known));
            announce(known.as_ref().map_or_else(
                || Finding {
                    reason: "DiskRecovered",
                    message: "the disk is writable again".to_owned(),
                    is_failure: false,
                },
                Finding::from,
            ));
        }
    }

    /// Keeps the Node's note on rate limits current.
    pub async fn follow_registries(&self, images: &Images) {
        while !self.disk.is_simulated() {
            let registries = Vec::from_iter(images.limiting_registries()).join(", ");
            let registries = api::text::line(&registries, REGISTRIES_BYTES);
            self.state.send_if_modified(|state| {
                let since = state.rate_limit.as_ref().map_or_else(Utc::now, |known| known.since);
                let limit = (!registries.is_empty()).then_some(RateLimit { registries, since });
                std::mem::replace(&mut state.rate_limit, limit) != state.rate_limit
            });
            tokio::time::sleep(REGISTRIES_EVERY).await;
        }
    }

    /// Why the node is unhealthy, as far as that is known.
    pub fn failure(&self) -> Option<Finding> {
        let check = self.state.borrow().health.as_ref().map(|(verdict, _)| Finding::from(verdict));
        self.disk.fault().as_ref().map(Finding::from).or(check).filter(|finding| finding.is_failure)
    }

    /// The same, but a pass counts only if its probe or check begins after this call.
    pub async fn examine(&self) -> Option<Finding> {
        let earlier = self.facts.lock().checks_begun;
        self.disk.check(Duration::ZERO).await;
        let mut decided = self.decided.subscribe();
        let verdict = async {
            while self.check.is_some() && self.failure().is_none() && *decided.borrow_and_update() <= earlier {
                self.pod_failed.notify_one();
                decided.changed().await.expect("the sender is in self");
            }
        };
        timeout(VERDICT_WITHIN, verdict).await.ok();
        self.failure()
    }

    async fn run_checks(&self, announce: impl Fn(Finding)) {
        let Some(check) = &self.check else { return };
        let mut runner = Runner::default();
        let mut is_failing = false;
        loop {
            self.facts.lock().checks_begun += 1;
            let began = Instant::now();
            let mut decided = *self.decided.borrow();
            if let Some(verdict) = runner.check(check).await {
                let has_changed = std::mem::replace(&mut is_failing, verdict != Verdict::Passed) != is_failing;
                let finding = Finding::from(&verdict);
                self.state.send_modify(|state| {
                    let since = state.health.take().filter(|_| !has_changed).map_or_else(Utc::now, |(_, since)| since);
                    state.health = Some((verdict, since));
                });
                if has_changed {
                    announce(finding);
                }
                decided = self.facts.lock().checks_begun;
            }
            self.decided.send_replace(decided);
            self.facts.lock().rechecking_since = None;
            let gap = (began.elapsed() * 4).clamp(RECHECK_GAP_MIN, RECHECK_GAP);
            let triggered = async {
                tokio::time::sleep_until((began + gap).into()).await;
                self.pod_failed.notified().await;
            };
            if timeout(check.interval, triggered).await.is_ok() {
                self.facts.lock().rechecking_since = Some(Instant::now());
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
    }

    /// Runs the health check soon.
    pub fn recheck(&self) {
        self.pod_failed.notify_one();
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
    async fn a_failed_pod_gets_the_verdict_of_a_later_check() {
        let directory = tempfile::tempdir().unwrap();
        let flag = directory.path().join("broken");
        let hour = Duration::from_secs(3600);
        let check = HealthCheck { command: format!("! cat {}", flag.display()), interval: hour, timeout: hour };
        let (state, mut seen) = watch::channel(State::new(Utc::now()));
        let devices = Arc::new(Devices::new(Vec::new(), directory.path()));
        let fitness = Fitness::new(Some(check), Disk::default(), devices, state);
        let examined = async {
            seen.wait_for(|state| matches!(state.health, Some((Verdict::Passed, _)))).await.unwrap();
            std::fs::write(&flag, "no GPU").unwrap();
            fitness.examine().await
        };
        tokio::select! {
            () = fitness.run(|_| {}) => unreachable!(),
            finding = examined => assert_eq!(finding.unwrap().message, "health check failed: no GPU"),
        }
    }

    #[tokio::test]
    async fn pods_wait_for_the_first_check_and_are_rejected_only_on_a_tainted_node() {
        let hour = Duration::from_secs(3600);
        let check = HealthCheck { command: "false".into(), interval: hour, timeout: hour };
        let (state, mut seen) = watch::channel(State::new(Utc::now()));
        let fitness = Fitness::new(
            Some(check),
            Disk::default(),
            Arc::new(Devices::new(Vec::new(), Path::new("/nonexistent"))),
            state,
        );
        let spec = Some(NodeSpec { taints: vec![api::node_health::taint()], ..NodeSpec::default() });
        fitness.observe(&Node { spec, ..Node::default() });
        assert!(matches!(fitness.objection(hour), Some(Objection::Wait(_))));
        tokio::select! {
            () = fitness.run(|_| {}) => {}
            _ = seen.wait_for(|state| matches!(state.health, Some((Verdict::Failed(_), _)))) => {}
        }
        assert!(matches!(fitness.objection(hour), Some(Objection::Reject(_))));
        fitness.observe(&Node::default());
        assert!(matches!(fitness.objection(hour), Some(Objection::Wait(_))), "without the taint");
    }
}

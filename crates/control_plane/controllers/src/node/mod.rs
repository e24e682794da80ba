//! Nodes: who is silent, and what becomes of the Pods of a node that is lost or tainted.
//!
//! ```text
//!  Lease not renewed for `grace` -> Ready Unknown -> taints unreachable:NoSchedule and :NoExecute
//!     a Pod there tolerates that for S seconds (300 unless it says otherwise; no limit: for ever)
//!     last renewal ---- + S ------------------------ + grace + S + margin
//!                       agent and shim have          the Pod is Failed here, and its Job may replace it:
//!                       ended it by themselves       it can't be alive any more (api::silence)
//! ```
//!
//! Silence is counted from when this process saw the last renewal, by its own clock and never by the node's. If it could have
//! missed a renewal, it begins to count anew. The store fails the Pods only if it knows of no later renewal either. If most
//! nodes were lost together, none of their Pods is failed (`mass_loss`). A node that answers, but is tainted `NoExecute`, ends its
//! Pods itself: they are deleted as a user would delete them.

mod clocks;
mod decide;
mod eviction;
mod mass_loss;

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use api::condition;
use api::meta::Object;
use api::proto::coordination_v1::Lease;
use api::proto::core_v1::Node;
use api::proto::meta_v1::Time;
use chrono::{DateTime, Utc};
use client::WorkQueue;
use parking_lot::Mutex;

use crate::cache::informers::{Informers, NODE, NODE_LEASES, UNFINISHED_DELETIONS};
use crate::runtime::driver::Controller;
use crate::runtime::plan::Plan;
use crate::runtime::rejected::Rejected;

use clocks::{Clocks, Moment};
pub use decide::{Snapshot, decide};
use mass_loss::Losses;

/// How long a node may be silent before it counts as unreachable, unless the user says otherwise; an agent renews its Lease
/// every 10 s.
pub const GRACE: Duration = Duration::from_secs(50);

pub struct Nodes {
    informers: Arc<Informers>,
    clocks: Arc<Mutex<Clocks>>,
    losses: Arc<Mutex<Losses>>,
    grace: Duration,
}

impl Nodes {
    /// A node is looked at when it changes, when it is heard again, and when a Pod comes to a node that is lost. After `grace`
    /// without a sign of life it counts as unreachable.
    pub fn start(informers: &Arc<Informers>, queue: WorkQueue, grace: Duration) -> Self {
        let clocks = Arc::new(Mutex::new(Clocks::default()));
        stay_awake(&clocks);
        let (wake, heard) = (queue.clone(), clocks.clone());
        let losses = Arc::new(Mutex::new(Losses::default()));
        let lost = losses.clone();
        informers.nodes.on_change(move |delta| {
            lost.lock().update(delta.old.as_deref(), delta.new.as_deref());
            let mut clocks = heard.lock();
            match &delta.new {
                None => clocks.forget(&delta.key),
                Some(_) => clocks.register(&delta.key),
            }
            if is_sign_of_life(delta.old.as_deref(), delta.new.as_deref()) {
                clocks.hear(&delta.key, moment());
            }
            drop(clocks);
            wake.add(&*delta.key);
        });
        let (wake, heard) = (queue.clone(), clocks.clone());
        informers.leases.on_change(move |delta| {
            let Some(lease) = delta.new.as_ref().or(delta.old.as_ref()) else { return };
            if lease.namespace() != NODE_LEASES {
                return;
            }
            let mut clocks = heard.lock();
            clocks.lease(lease.name(), delta.new.as_ref().and_then(|lease| lease.metadata.clone()));
            let renewed = |lease: &Option<Arc<Lease>>| lease.as_ref()?.spec.as_ref()?.renew_time;
            if delta.new.is_none() || renewed(&delta.old) == renewed(&delta.new) {
                return;
            }
            if clocks.hear(lease.name(), moment()) > grace {
                wake.add(lease.name());
            }
        });
        let known = Arc::downgrade(informers);
        informers.pods.on_change(move |delta| {
            let Some(pod) = delta.new.as_ref().filter(|pod| !pod.node.is_empty()) else { return };
            let settled = delta.old.as_ref().is_some_and(|old| old.node == pod.node && old.phase == pod.phase);
            let lost = |informers: Arc<Informers>| match informers.nodes.get("", &pod.node) {
                None => true,
                Some(node) => eviction::evicts(&node),
            };
            if !settled && known.upgrade().is_some_and(lost) {
                queue.add(&*pod.node);
            }
        });
        Self { informers: Arc::clone(informers), clocks, losses, grace }
    }
}

impl Controller for Nodes {
    fn plan(&self, key: &str, now: DateTime<Utc>, rejected: &Rejected) -> Plan {
        let node = self.informers.nodes.get("", key);
        let needs_all = node.as_ref().is_none_or(|node| eviction::evicts(node) || decide::is_cordon_due(node, now));
        let mut pods = self.informers.pods.by_index(if needs_all { NODE } else { UNFINISHED_DELETIONS }, key);
        let at = moment();
        let mut clocks = self.clocks.lock();
        clocks.wake(at);
        let silent_for = match &node {
            None if !pods.is_empty() => clocks.absent_for(key, at),
            None => Duration::ZERO,
            Some(_) => clocks.silent_for(key, at),
        };
        if node.is_some() || pods.is_empty() {
            clocks.not_absent(key);
        }
        let has_pods = pods.iter().any(|pod| !pod.is_terminal());
        // Only then is there anything to pause.
        let lost =
            node.as_deref().filter(|node| silent_for >= self.grace && (has_pods || eviction::expiry(node).is_some()));
        let frozen =
            lost.is_some_and(|node| self.losses.lock().pauses(node, silent_for, clocks.count_silent(self.grace, at)));
        let may_pause = lost.is_some();
        if frozen {
            clocks.freeze(key, at);
        }
        // Not the informer's Lease: that may be newer than the renewal from which the silence is counted.
        let (lease, trusted_for) = (clocks.lease_of(key), clocks.trusted_for(key, at));
        drop(clocks);
        pods.retain(|pod| rejected.allows(pod));
        let (name, grace) = (key.to_owned(), self.grace);
        let mut plan =
            decide(&Snapshot { name, node, pods, has_pods, lease, silent_for, grace, frozen, trusted_for, now });
        if may_pause {
            plan.look_again(eviction::FROZEN_LOOK);
        }
        plan
    }

    fn took_over(&self) {
        self.clocks.lock().begin(moment());
    }
}

/// Now, by this process's monotonic clock.
fn moment() -> Moment {
    static BEGAN: LazyLock<Instant> = LazyLock::new(Instant::now);
    BEGAN.elapsed()
}

/// Lets the clocks notice when this process does not run.
fn stay_awake(clocks: &Arc<Mutex<Clocks>>) {
    let clocks = Arc::downgrade(clocks);
    tokio::spawn(async move {
        let mut ticks = tokio::time::interval(Duration::from_secs(1));
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while let Some(clocks) = clocks.upgrade() {
            clocks.lock().wake(moment());
            drop(clocks);
            ticks.tick().await;
        }
    });
}

/// The node is new here, or its agent has reported. What this controller writes into its status is no sign of life.
fn is_sign_of_life(old: Option<&Node>, new: Option<&Node>) -> bool {
    let reported = heartbeat(new);
    new.is_some() && (old.is_none() || (reported.is_some() && reported != heartbeat(old)))
}

/// When the agent last wrote the node's status.
fn heartbeat(node: Option<&Node>) -> Option<Time> {
    let ready = condition::find(&node?.status.as_ref()?.conditions, "Ready")?;
    ready.last_heartbeat_time.filter(|_| ready.status != "Unknown")
}

#[cfg(test)]
mod decide_tests;

//! When this process last heard of which node. What becomes of the Pods of a silent node depends on these times alone.
//!
//! They are times of this process's monotonic clock. Clocks of nodes, of other leaders and the wall clock may be wrong, and may
//! jump. Silence counts only while this process could have heard something. So it starts anew when this process begins to
//! decide, and when it did not run for a while.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use api::proto::meta_v1::ObjectMeta;

/// A time, since this process began.
pub type Moment = Duration;

/// A process that did not run for so long (stopped, starved, paused with its machine) may have missed signs of life.
const STALL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub struct Clocks {
    /// The last sign of life of each node.
    heard: HashMap<String, Moment>,
    /// The nodes that have a Node object. Others may still have a Lease.
    registered: HashSet<String>,
    /// Those of them that have not been counted as silent since their last sign of life, by its time.
    responsive: BTreeSet<(Moment, String)>,
    /// Each node's Lease as of its last sign of life. If the store has a later one, we have missed a sign of life.
    leases: HashMap<String, ObjectMeta>,
    /// Since when Pods are bound to a node that isn't registered.
    absent: HashMap<String, Moment>,
    /// Since when this process could have heard of every node.
    since: Moment,
    /// When it was last known to run.
    awake: Moment,
    /// When eviction from each node was last seen paused.
    frozen: HashMap<String, Moment>,
}

impl Clocks {
    /// Notes that this process runs. Called every second, and before every decision.
    pub fn wake(&mut self, now: Moment) {
        if now.saturating_sub(self.awake) > STALL {
            self.begin(now);
        }
        self.awake = now;
    }

    /// Counts all silence from now on: nobody knows what was missed before.
    pub fn begin(&mut self, now: Moment) {
        self.since = now;
        self.absent.clear();
    }

    /// Notes a sign of life, and answers how long the node had been silent.
    pub fn hear(&mut self, node: &str, now: Moment) -> Duration {
        let before = self.heard.insert(node.to_owned(), now);
        if self.registered.contains(node) {
            self.responsive.remove(&(before.unwrap_or_default(), node.to_owned()));
            self.responsive.insert((now, node.to_owned()));
        }
        before.map_or(Duration::ZERO, |before| now.saturating_sub(before))
    }

    /// Notes the node's Lease as it is now; `None`: it has none.
    pub fn lease(&mut self, node: &str, seen: Option<ObjectMeta>) {
        match seen {
            Some(seen) => drop(self.leases.insert(node.to_owned(), seen)),
            None => drop(self.leases.remove(node)),
        }
    }

    pub fn lease_of(&self, node: &str) -> Option<ObjectMeta> {
        self.leases.get(node).cloned()
    }

    /// Notes that the Node exists. A new one counts as silent until [`Clocks::hear`].
    pub fn register(&mut self, node: &str) {
        self.not_absent(node);
        self.registered.insert(node.to_owned());
    }

    pub fn forget(&mut self, node: &str) {
        self.registered.remove(node);
        self.frozen.remove(node);
        if let Some(heard) = self.heard.remove(node) {
            self.responsive.remove(&(heard, node.to_owned()));
        }
    }

    /// The number of registered nodes that have been silent for `grace`, which must not vary, and the number of all.
    pub fn count_silent(&mut self, grace: Duration, now: Moment) -> (usize, usize) {
        let has_expired = |at: Moment| now.saturating_sub(at) >= grace;
        while self.responsive.first().is_some_and(|(heard, _)| has_expired(*heard)) {
            self.responsive.pop_first();
        }
        let all = self.registered.len();
        (if has_expired(self.since) { all - self.responsive.len() } else { 0 }, all)
    }

    /// How long a registered node has given no sign of life, as far as this process can tell.
    pub fn silent_for(&self, node: &str, now: Moment) -> Duration {
        let heard = self.heard.get(node).copied().unwrap_or_default();
        now.saturating_sub(heard.max(self.since))
    }

    /// How long Pods have been seen on a node that isn't registered.
    pub fn absent_for(&mut self, node: &str, now: Moment) -> Duration {
        let since = *self.absent.entry(node.to_owned()).or_insert(now);
        now.saturating_sub(since)
    }

    /// Notes that it is registered, or that no Pod is on it.
    pub fn not_absent(&mut self, node: &str) {
        self.absent.remove(node);
    }

    /// Notes that eviction from the node is paused.
    pub fn freeze(&mut self, node: &str, now: Moment) {
        self.frozen.insert(node.to_owned(), now);
    }

    /// For how long that has not been so.
    pub fn trusted_for(&self, node: &str, now: Moment) -> Duration {
        now.saturating_sub(self.frozen.get(node).copied().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Moment {
        Duration::from_secs(seconds)
    }

    #[test]
    fn silence_is_counted_from_what_could_have_been_heard() {
        let mut clocks = Clocks::default();
        assert_eq!(clocks.hear("n", at(5)), at(0));
        assert_eq!(clocks.hear("n", at(15)), at(10));
        assert_eq!(clocks.silent_for("n", at(75)), at(60));
        clocks.begin(at(70));
        assert_eq!(clocks.silent_for("n", at(75)), at(5), "a new leader");
        assert_eq!(clocks.silent_for("never heard", at(75)), at(5));
    }

    #[test]
    fn a_process_that_was_stopped_starts_its_clocks_anew() {
        let mut clocks = Clocks::default();
        for second in 0..=20 {
            clocks.wake(at(second));
        }
        clocks.hear("n", at(12));
        assert_eq!(clocks.absent_for("gone", at(12)), at(0));
        assert_eq!(clocks.absent_for("gone", at(20)), at(8));
        clocks.wake(at(30));
        assert_eq!(clocks.silent_for("n", at(30)), at(18), "late by no more than a busy machine is");
        clocks.wake(at(90));
        assert_eq!(clocks.silent_for("n", at(91)), at(1));
        assert_eq!(clocks.absent_for("gone", at(91)), at(0));
    }

    #[test]
    fn the_count_of_silent_nodes_follows_renewals_deletions_and_a_new_leader() {
        let mut clocks = Clocks::default();
        for node in ["a", "b", "c"] {
            clocks.register(node);
            clocks.hear(node, at(10));
        }
        clocks.hear("a", at(20));
        clocks.hear("only a Lease", at(20));
        assert_eq!([59, 60, 70].map(|now| clocks.count_silent(at(50), at(now))), [(0, 3), (2, 3), (3, 3)]);
        clocks.hear("b", at(71));
        clocks.hear("c", at(71));
        clocks.forget("c");
        assert_eq!(clocks.count_silent(at(50), at(72)), (1, 2));
        clocks.begin(at(80));
        assert_eq!([129, 130].map(|now| clocks.count_silent(at(50), at(now))), [(0, 2), (2, 2)]);
    }
}

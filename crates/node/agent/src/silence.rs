//! What this node may do, by the renewals of its Lease that the control plane has committed. `api::silence` has the rule.
//!
//! ```text
//!  renewals, by when they were sent:   o----o----o----o                        o----o----o
//!                                      '-- a tenure --'   LAPSE or more        '-- the next tenure ...
//!  containers may begin                ================~~~~~~~~~               ... once the Pods are listed anew
//!                                                      until ends_after
//! ```
//!
//! While one renewal closely follows another, the control plane can't have given up a Pod of this node. After a longer pause it
//! may have, so the agent starts no container before it has listed its Pods anew.
//!
//! A shim freezes or stops its container without the agent's help. It reads the last renewal from a file, which `node::renewal_file` writes.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use api::silence::LAPSE;
use shim::clock::boot_ns;
use shim::renewal::Renewal;
use tokio::sync::watch;

/// How often a node's lease is renewed.
const RENEW_EVERY: Duration = Duration::from_secs(10);
/// The same while a Pod is here that would not outlive two missed renewals.
const RENEW_OFTEN: Duration = Duration::from_secs(5);
/// Pods that end so soon after a renewal make it more frequent.
const SHORT: Duration = Duration::from_secs(40);
/// How long after a renewal a Pod may start that the API does not show as started yet. Shorter than the Lease's duration: after
/// that another agent may hold the node, and would start the same Pod.
const EXCLUSIVE: Duration = Duration::from_secs(30);

/// What is known of the renewals at a moment.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Standing {
    /// The last that was committed.
    last: Option<Renewal>,
    /// The tenure in which the node's Pods were last listed.
    listed: u64,
    /// When the last renewal before that list was sent.
    listed_after_ns: u64,
    /// When a container was last frozen; 0: never. It needs a list that follows a later renewal.
    frozen_ns: u64,
    /// How often the stored Lease was not the one last written.
    rollbacks: u64,
}

impl Standing {
    /// The unbroken row of renewals that the last one belongs to; 0: there was none.
    pub fn tenure(&self) -> u64 {
        self.last.map_or(0, |last| last.tenure)
    }

    /// Whether a watch can no longer be trusted whose list was requested at `earlier`.
    pub fn needs_list(&self, earlier: &Standing) -> bool {
        let predates_freeze = self.frozen_ns > 0 && (earlier.sent_ns()..self.sent_ns()).contains(&self.frozen_ns);
        self.tenure() != earlier.tenure() || self.rollbacks != earlier.rollbacks || predates_freeze
    }

    fn sent_ns(&self) -> u64 {
        self.last.map_or(0, |last| last.sent_ns)
    }

    /// Containers that were frozen before this time of the boot clock may be thawed, if their Pods are unfinished and undeleted.
    pub fn thaws_before(&self, now_ns: u64) -> Duration {
        Duration::from_nanos(if self.is_exclusive(now_ns) { self.listed_after_ns } else { 0 })
    }

    /// The renewal that was sent at `sent_ns` and is known as committed since `answered_ns`.
    fn next(&self, sent_ns: u64, answered_ns: u64) -> Renewal {
        let close = self.last.filter(|last| answered_ns.saturating_sub(last.sent_ns) < nanos(LAPSE));
        Renewal { sent_ns, tenure: close.map_or(sent_ns, |last| last.tenure) }
    }

    /// Whether a container may begin that ends `after` a renewal; `None`: one that never ends by silence.
    pub fn may_begin(&self, after: Option<Duration>, now_ns: u64) -> bool {
        let Some(after) = after else { return true };
        self.listed == self.tenure() && self.left(after, now_ns).is_some_and(|left| left > Duration::ZERO)
    }

    /// Whether the Pods are listed, and no other agent can have taken the node over.
    pub fn is_exclusive(&self, now_ns: u64) -> bool {
        self.may_begin(Some(EXCLUSIVE), now_ns)
    }

    /// How long a container may still live that ends `after` a renewal; `None`: this process knows of no renewal, and the shims
    /// know better.
    pub fn left(&self, after: Duration, now_ns: u64) -> Option<Duration> {
        let ends_at = self.last?.sent_ns.saturating_add(nanos(after));
        Some(Duration::from_nanos(ends_at.saturating_sub(now_ns)))
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// How long after a renewal a Pod's containers may start; `None`: at any time. `fenced_after` is when they get their stop signal.
pub fn start_window(fenced_after: Option<Duration>, is_accepted: bool) -> Option<Duration> {
    if is_accepted { fenced_after } else { Some(fenced_after.map_or(EXCLUSIVE, |after| after.min(EXCLUSIVE))) }
}

/// The renewals of this process's nodes, shared by who renews, who lists Pods and who starts containers.
#[derive(Default)]
pub struct Renewals {
    standing: watch::Sender<Standing>,
    /// Pods here that end soon after a renewal.
    short: Arc<AtomicUsize>,
}

impl Renewals {
    /// Goes on from what an agent before this one has noted. One that is killed and comes back soon lapses nothing, so what its
    /// shims were about to start may begin.
    pub fn resume(lease: &Path) -> Renewals {
        // The clock of an earlier boot means nothing. Its file stays until the Lease is acquired, as evidence of the holder.
        let last = Renewal::read(lease).filter(|_| shim::renewal::is_stale(lease).is_ok_and(|is_stale| !is_stale));
        let standing = Standing { last, ..Standing::default() };
        Renewals { standing: watch::Sender::new(standing), ..Renewals::default() }
    }

    pub fn standing(&self) -> Standing {
        *self.standing.borrow()
    }

    /// The renewal of all leases that was sent at this time, and has just been committed.
    pub fn next(&self, sent_ns: u64) -> Renewal {
        self.standing().next(sent_ns, boot_ns())
    }

    pub fn renewed(&self, renewal: Renewal) {
        self.standing.send_modify(|standing| standing.last = Some(renewal));
    }

    /// All Pods are known from a list that was requested at `requested`.
    pub fn listed(&self, requested: &Standing) {
        self.standing.send_modify(|standing| {
            standing.listed = requested.tenure();
            standing.listed_after_ns = requested.sent_ns();
        });
    }

    /// Has the Pods listed again once a renewal is committed that was sent after `frozen_at`.
    pub fn request_list_after(&self, frozen_at: Duration) {
        self.standing.send_if_modified(|standing| {
            let is_later = nanos(frozen_at) > standing.frozen_ns;
            standing.frozen_ns = standing.frozen_ns.max(nanos(frozen_at));
            is_later
        });
    }

    /// Records that the store may have lost writes.
    pub fn suspect_rollback(&self) {
        self.standing.send_modify(|standing| standing.rollbacks += 1);
    }

    /// Waits until [`Standing::needs_list`] holds.
    pub async fn list_needed(&self, earlier: &Standing) {
        self.until(|standing| standing.needs_list(earlier)).await;
    }

    /// Waits until another renewal is committed, whenever it was sent.
    pub async fn next_renewal(&self) {
        self.renewed_after(self.standing().last.map_or(0, |last| last.sent_ns)).await;
    }

    /// Waits for another tenure than this.
    pub async fn another_tenure(&self, than: u64) {
        self.until(|standing| standing.tenure() != than).await;
    }

    /// Waits for a renewal that was sent after this time.
    pub async fn renewed_after(&self, boot_ns: u64) {
        self.until(|standing| standing.last.is_some_and(|last| last.sent_ns > boot_ns)).await;
    }

    /// Waits until all Pods have been listed once.
    pub async fn first_list(&self) {
        self.until(|standing| standing.listed != 0).await;
    }

    /// Waits until a container may begin that ends `after` a renewal.
    pub async fn permit(&self, after: Option<Duration>) {
        self.until(|standing| standing.may_begin(after, boot_ns())).await;
    }

    /// Waits until the Lease was renewed so recently that no other agent can have taken the node over.
    pub async fn exclusive(&self) {
        self.permit(Some(EXCLUSIVE)).await;
    }

    async fn until(&self, holds: impl FnMut(&Standing) -> bool) {
        self.standing.subscribe().wait_for(holds).await.expect("the sender lives in `self`");
    }

    /// Keeps the renewals frequent enough for a Pod while it is here.
    pub fn take_in(&self, after: Option<Duration>) -> Option<Short> {
        after.filter(|after| *after < SHORT).map(|_| {
            self.short.fetch_add(1, Ordering::Relaxed);
            Short(self.short.clone())
        })
    }

    pub fn renew_every(&self) -> Duration {
        if self.short.load(Ordering::Relaxed) > 0 { RENEW_OFTEN } else { RENEW_EVERY }
    }
}

/// A Pod that ends soon after a renewal.
pub struct Short(Arc<AtomicUsize>);

impl Drop for Short {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: u64 = 1_000_000_000;
    const AFTER: Option<Duration> = Some(Duration::from_secs(300));

    fn after(before: Standing, sent_ns: u64, answered_ns: u64) -> Standing {
        Standing { last: Some(before.next(sent_ns, answered_ns)), ..before }
    }

    #[test]
    fn nothing_begins_before_the_first_renewal_and_the_list_that_follows_it() {
        let none = Standing::default();
        assert!(!none.may_begin(AFTER, 0));
        assert_eq!(none.left(Duration::from_secs(300), 0), None, "what runs from before is the shims' to end");
        assert!(none.may_begin(None, 0), "what stays for ever is never given up");
        let renewed = after(none, 100 * S, 101 * S);
        assert_eq!(renewed.tenure(), 100 * S);
        assert!(!renewed.may_begin(AFTER, 102 * S));
        let listed = Standing { listed: renewed.tenure(), ..renewed };
        assert!(listed.may_begin(AFTER, 102 * S));
        assert!(listed.may_begin(AFTER, 399 * S) && !listed.may_begin(AFTER, 400 * S), "counted from the sending");
    }

    #[test]
    fn a_new_pod_starts_only_while_no_other_agent_can_hold_the_node() {
        assert_eq!((start_window(AFTER, true), start_window(None, true)), (AFTER, None));
        assert_eq!((start_window(AFTER, false), start_window(None, false)), (Some(EXCLUSIVE), Some(EXCLUSIVE)));
        assert!(EXCLUSIVE < crate::node::holder::DURATION);
    }

    #[test]
    fn a_lapse_is_measured_from_the_sending_to_the_next_answer() {
        let first = Standing { listed: 100 * S, ..after(Standing::default(), 100 * S, 101 * S) };
        let close = after(first, 110 * S, 139 * S);
        assert_eq!((close.tenure(), close.may_begin(AFTER, 140 * S)), (100 * S, true));
        // Sent in time, but nobody knows when it was committed: it may have been after a Pod was given up.
        let late = after(first, 110 * S, 140 * S);
        assert_eq!((late.tenure(), late.may_begin(AFTER, 141 * S)), (110 * S, false));
        assert!(Standing { listed: 110 * S, ..late }.may_begin(AFTER, 141 * S));
    }

    #[test]
    fn an_agent_that_comes_back_soon_is_in_the_same_tenure() {
        let dir = tempfile::tempdir().unwrap();
        let lease = dir.path().join("lease");
        let sent = boot_ns();
        Renewals::default().next(sent).write(&lease).unwrap();
        let next = Renewals::resume(&lease);
        assert!(!next.standing().may_begin(AFTER, boot_ns()), "it has to list its Pods first");
        next.renewed(next.next(sent + S));
        assert_eq!(next.standing().tenure(), sent);
        std::fs::write(&lease, "100 earlier-boot 100 100 100\n").unwrap();
        assert_eq!(Renewals::resume(&lease).standing(), Standing::default());
        assert_eq!(Renewals::resume(Path::new("/no/such/lease")).standing(), Standing::default());
    }

    #[test]
    fn renewals_are_more_frequent_while_a_pod_needs_it() {
        let renewals = Renewals::default();
        assert_eq!(renewals.renew_every(), RENEW_EVERY);
        let long = renewals.take_in(AFTER);
        let short = renewals.take_in(Some(Duration::from_secs(20)));
        assert!(long.is_none());
        assert_eq!(renewals.renew_every(), RENEW_OFTEN);
        drop(short);
        assert_eq!(renewals.renew_every(), RENEW_EVERY);
    }

    #[test]
    fn a_thaw_needs_a_renewal_after_the_freeze_and_a_list_after_that_renewal() {
        let frozen_at = Duration::from_secs(120);
        let renewals = Renewals::default();
        let renew = |sent_ns| renewals.renewed(renewals.standing().next(sent_ns, sent_ns));
        let may_thaw = |now_ns| frozen_at < renewals.standing().thaws_before(now_ns);
        renew(100 * S);
        let first = renewals.standing();
        renewals.listed(&first);
        renewals.request_list_after(frozen_at);
        assert!(!renewals.standing().needs_list(&first), "no list is needed before the renewal");
        renew(125 * S);
        assert_eq!(renewals.standing().tenure(), first.tenure(), "the Lease has not lapsed");
        assert!(renewals.standing().needs_list(&first));
        renewals.listed(&first);
        assert!(!may_thaw(126 * S), "that list was requested before the renewal");
        let second = renewals.standing();
        renewals.listed(&second);
        assert!(may_thaw(126 * S) && !renewals.standing().needs_list(&second));
        assert!(!may_thaw(155 * S), "the node is cut off again");
        renew(200 * S);
        assert!(!may_thaw(201 * S), "the Pod may have been given up since that list");
    }

    #[test]
    fn a_lapse_or_a_rollback_needs_a_new_list() {
        let first = after(Standing::default(), 100 * S, 101 * S);
        assert!(!after(first, 110 * S, 111 * S).needs_list(&first));
        assert!(after(first, 150 * S, 151 * S).needs_list(&first));
        let renewals = Renewals::default();
        renewals.suspect_rollback();
        assert!(renewals.standing().needs_list(&Standing::default()));
    }
}

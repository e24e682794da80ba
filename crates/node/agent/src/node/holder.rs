//! Which agent holds a node. The node's Lease names it in annotations, and every write of the Lease is a compare-and-swap.
//!
//! An id in the data directory is not enough, because a cloned machine has the same one. So the Lease also says where the
//! directory is. The directory's lock guarantees that only one process at a time runs in one place.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use api::time::from_micro_time;
use chrono::{DateTime, TimeDelta, Utc};
use proto::coordination_v1::Lease;

/// How long a Lease must go without a renewal before another agent may take it.
pub const DURATION: Duration = Duration::from_secs(40);
/// How much later than the last renewal that a data directory has noted its agent may have made another.
const UNNOTED: TimeDelta = TimeDelta::seconds(15);
/// A holder that is alive renews within this time.
const RENEWS_WITHIN: Duration = Duration::from_secs(15);

const ID: &str = "raftsman.io/agent-id";
const BOOT: &str = "raftsman.io/agent-boot";
const HOST: &str = "raftsman.io/agent-host";
const LOCATION: &str = "raftsman.io/agent-location";

/// This agent, as a Lease names it.
#[derive(Clone, Debug, Default)]
pub struct Claimant {
    /// The data directory's id; empty if it could not be stored.
    id: String,
    /// This directory in this boot. Equal after a restart of the agent.
    boot: String,
    /// This directory on this machine. Equal after a reboot too.
    host: String,
    /// For error messages.
    location: String,
    /// When an agent last noted a renewal in this directory. All there is to recognize one from before 0.2.0 by.
    noted_at: Option<DateTime<Utc>>,
    /// The store is in the same directory, so the previous holder was this agent, wherever the directory was then.
    is_embedded: bool,
}

impl Claimant {
    /// `renewal` is the file in which renewals are noted for the shims.
    pub fn new(id: String, directory: &Path, renewal: &Path, ip: &str, is_embedded: bool) -> io::Result<Claimant> {
        let about = fs::metadata(directory)?;
        let (device, inode) = (about.dev(), about.ino());
        // Not /etc/machine-id, which is cloned with the disk. Hypervisors give each clone its own product UUID.
        let product = fs::read_to_string("/sys/class/dmi/id/product_uuid");
        let machine = product.map_or_else(|_| format!("{ip}/{device}"), |uuid| uuid.trim().to_owned());
        Ok(Claimant {
            id,
            boot: format!("{}/{device}/{inode}", shim::process::boot_id()?),
            host: format!("{machine}/{inode}"),
            location: format!("{ip}:{}", directory.display()),
            noted_at: fs::metadata(renewal).and_then(|about| about.modified()).ok().map(DateTime::from),
            is_embedded,
        })
    }

    pub fn annotations(&self) -> BTreeMap<String, String> {
        let all = [(ID, &self.id), (BOOT, &self.boot), (HOST, &self.host), (LOCATION, &self.location)];
        all.map(|(key, value)| (key.to_owned(), value.clone())).into()
    }

    fn matches(&self, lease: &Lease, key: &str, own: &str) -> bool {
        annotation(lease, ID).is_some_and(|id| id == self.id || id.is_empty()) && annotation(lease, key) == Some(own)
    }

    /// Whether an earlier process in this directory wrote the Lease, which has not been renewed for `idle`.
    fn succeeds(&self, lease: &Lease, idle: Duration) -> bool {
        if annotation(lease, ID).is_some() {
            // A snapshot of the disk looks like a reboot, but then the original still renews.
            return self.is_embedded || (self.matches(lease, HOST, &self.host) && idle >= RENEWS_WITHIN);
        }
        self.is_embedded || self.noted_at.is_some_and(|noted| renewed_at(lease) <= Some(noted + UNNOTED))
    }
}

fn annotation<'a>(lease: &'a Lease, key: &str) -> Option<&'a str> {
    lease.metadata.as_ref()?.annotations.get(key).map(String::as_str)
}

pub fn renewed_at(lease: &Lease) -> Option<DateTime<Utc>> {
    from_micro_time(lease.spec.as_ref()?.renew_time.as_ref()?)
}

/// Another agent holds the node.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error(
    "node {node} is already in use by another agent ({holder}); stop that agent, or give this one its own --node-name \
     and kubeconfig"
)]
pub struct NameInUse {
    node: String,
    holder: String,
}

impl NameInUse {
    pub fn new(node: &str, lease: Option<&Lease>) -> NameInUse {
        let holder = lease.and_then(|lease| annotation(lease, LOCATION)).unwrap_or("from a release before 0.2.0");
        NameInUse { node: node.to_owned(), holder: holder.to_owned() }
    }
}

/// What this process knows of a Lease so far.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum History {
    #[default]
    Unseen,
    /// Another agent's, with this renewal, first seen at `since` on the boot clock. `has_advanced`: an earlier one was seen.
    Foreign { renewed_at: Option<DateTime<Utc>>, since: Duration, has_advanced: bool },
    /// This process has renewed it, last in this revision.
    Held { renewed_at: Option<DateTime<Utc>>, revision: i64 },
}

impl History {
    /// Records a Lease that this process has to wait for.
    pub fn wait(&mut self, seen: Observation) {
        let stored = seen.lease.and_then(renewed_at);
        let has_advanced = match *self {
            History::Foreign { renewed_at, .. } if seen.lease.is_none() || renewed_at == stored => return,
            History::Foreign { renewed_at, .. } => stored > renewed_at,
            History::Unseen | History::Held { .. } => false,
        };
        *self = History::Foreign { renewed_at: stored, since: seen.boot, has_advanced };
    }

    /// The control plane was unavailable until `boot`. The holder could not renew either, so the wait starts again.
    pub fn interrupt(&mut self, boot: Duration) {
        if let History::Foreign { since, .. } = self {
            *since = boot;
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Verdict {
    /// The Lease is this agent's, or nobody's.
    Renew,
    /// It has expired. Its holder may be partitioned and still run Pods.
    TakeOver,
    /// It is another agent's, which may be dead.
    Wait,
    /// Another agent is renewing it.
    Refuse,
}

#[derive(Clone, Copy, Debug)]
pub struct Observation<'a> {
    pub lease: Option<&'a Lease>,
    /// The control plane has marked the Node as unreachable.
    pub is_unreachable: bool,
    pub now: DateTime<Utc>,
    /// The same moment on the boot clock.
    pub boot: Duration,
}

/// What to do with a Lease as it was just read.
pub fn judge(claimant: &Claimant, history: History, seen: Observation) -> Verdict {
    let has_expired = |since: Duration| seen.boot.saturating_sub(since) >= DURATION;
    let Some(lease) = seen.lease else {
        return match history {
            // It was deleted, and its holder creates it again if it is alive.
            History::Foreign { since, .. } if !has_expired(since) => Verdict::Wait,
            History::Foreign { .. } => Verdict::TakeOver,
            History::Unseen | History::Held { .. } => Verdict::Renew,
        };
    };
    let renewed = renewed_at(lease);
    // This machine's clock alone could be ahead, so the control plane has to agree.
    let age = renewed.map_or(Duration::MAX, |at| (seen.now - at).to_std().unwrap_or_default());
    match history {
        _ if claimant.matches(lease, BOOT, &claimant.boot) => Verdict::Renew,
        History::Held { renewed_at, revision } => {
            let written = lease.metadata.as_ref().and_then(|meta| meta.resource_version.parse::<i64>().ok());
            // An earlier holder's Lease, brought back by a restore; or this agent's, edited by a user.
            let is_stale = written.is_some_and(|written| written < revision) || renewed == renewed_at;
            if is_stale { Verdict::Renew } else { Verdict::Refuse }
        }
        History::Unseen if claimant.succeeds(lease, age) => Verdict::Renew,
        History::Foreign { renewed_at, has_advanced, .. } if renewed > renewed_at => {
            // A renewal from before a reboot can be committed after it. The compare-and-swap lets only one through.
            let may_be_own = !has_advanced && claimant.matches(lease, HOST, &claimant.host);
            if may_be_own { Verdict::Wait } else { Verdict::Refuse }
        }
        // A restore has brought back an earlier renewal, which does not show that its agent is alive.
        History::Foreign { renewed_at, .. } if renewed < renewed_at => Verdict::Wait,
        History::Foreign { since, .. } if claimant.succeeds(lease, seen.boot.saturating_sub(since)) => Verdict::Renew,
        History::Foreign { since, .. } if has_expired(since) => Verdict::TakeOver,
        _ if seen.is_unreachable && age >= DURATION => Verdict::TakeOver,
        _ => Verdict::Wait,
    }
}

#[cfg(test)]
mod tests {
    use api::time::to_micro_time;
    use proto::coordination_v1::LeaseSpec;
    use proto::meta_v1::ObjectMeta;

    use super::Verdict::{Refuse, Renew, TakeOver, Wait};
    use super::*;

    fn at(seconds: i64) -> Option<DateTime<Utc>> {
        DateTime::from_timestamp(1_000_000 + seconds, 0)
    }

    fn agent(id: &str, boot: &str, host: &str) -> Claimant {
        Claimant { id: id.into(), boot: boot.into(), host: host.into(), ..Claimant::default() }
    }

    /// Written in revision 100. `None`: by an agent from before 0.2.0.
    fn lease(holder: Option<Claimant>, renewed: i64) -> Lease {
        let annotations = holder.map(|holder| holder.annotations()).unwrap_or_default();
        Lease {
            metadata: Some(ObjectMeta { annotations, resource_version: "100".into(), ..ObjectMeta::default() }),
            spec: Some(LeaseSpec { renew_time: at(renewed).map(to_micro_time), ..LeaseSpec::default() }),
        }
    }

    fn seen(lease: Option<&Lease>, now: u32) -> Observation<'_> {
        let boot = Duration::from_secs(now.into());
        Observation { lease, is_unreachable: false, now: at(now.into()).unwrap(), boot }
    }

    #[test]
    fn only_the_same_directory_in_the_same_place_resumes_at_once() {
        let held = lease(Some(agent("id", "boot", "host")), 0);
        for (what, starting, verdict) in [
            ("restart", agent("id", "boot", "new address"), Renew),
            ("reboot or disk snapshot", agent("id", "next boot", "host"), Wait),
            ("clone", agent("id", "other boot", "other host"), Wait),
            ("wiped directory", agent("new id", "boot", "host"), Wait),
            ("moved dev cluster", Claimant { is_embedded: true, ..agent("id", "b", "h") }, Renew),
        ] {
            assert_eq!(judge(&starting, History::Unseen, seen(Some(&held), 1)), verdict, "{what}");
        }
        let without_id = lease(Some(agent("", "boot", "host")), 0);
        assert_eq!(judge(&agent("id", "boot", "host"), History::Unseen, seen(Some(&without_id), 1)), Renew);
    }

    #[test]
    fn a_rebooted_agent_resumes_once_a_live_original_would_have_renewed() {
        let (holder, own) = (|| Some(agent("id", "boot", "host")), agent("id", "next boot", "host"));
        let unchanged = lease(holder(), 0);
        let watching = History::Foreign { renewed_at: at(0), since: Duration::from_secs(1), has_advanced: false };
        for (history, lease, now, verdict) in [
            (History::Unseen, &unchanged, 15, Renew),
            (watching, &unchanged, 15, Wait),
            (watching, &unchanged, 16, Renew),
            (watching, &lease(holder(), -10), 16, Wait),
        ] {
            assert_eq!(judge(&own, history, seen(Some(lease), now)), verdict, "{history:?} at {now}");
        }
    }

    #[test]
    fn a_renewal_that_commits_after_a_reboot_is_not_a_second_agent() {
        let (renewal, own) = (|at| lease(Some(agent("id", "boot", "host")), at), agent("id", "next boot", "host"));
        let mut history = History::Unseen;
        for (renewed, now) in [(0, 11), (10, 14), (10, 28)] {
            let lease = renewal(renewed);
            assert_eq!(judge(&own, history, seen(Some(&lease), now)), Wait, "at {now}");
            history.wait(seen(Some(&lease), now));
        }
        assert_eq!([10, 20].map(|renewed| judge(&own, history, seen(Some(&renewal(renewed)), 29))), [Renew, Refuse]);
    }

    #[test]
    fn an_outage_does_not_expire_a_foreign_lease() {
        let (own, held) = (agent("a", "b", "h"), lease(Some(agent("x", "y", "z")), 0));
        let mut history = History::Foreign { renewed_at: at(0), since: Duration::from_secs(1), has_advanced: false };
        history.interrupt(Duration::from_secs(300));
        assert_eq!([301, 340].map(|now| judge(&own, history, seen(Some(&held), now))), [Wait, TakeOver]);
    }

    #[test]
    fn an_upgraded_agent_recognizes_its_lease_by_the_last_renewal_that_it_noted() {
        let old = lease(None, 100);
        for (noted_at, verdict) in [(at(100), Renew), (at(90), Renew), (at(500), Renew), (at(50), Wait), (None, Wait)] {
            let starting = Claimant { noted_at, ..agent("id", "boot", "host") };
            assert_eq!(judge(&starting, History::Unseen, seen(Some(&old), 101)), verdict, "{noted_at:?}");
        }
    }

    #[test]
    fn a_foreign_lease_is_taken_only_after_it_has_expired() {
        let (own, other) = (agent("a", "b", "h"), || Some(agent("x", "y", "z")));
        let watching = History::Foreign { renewed_at: at(0), since: Duration::from_secs(5), has_advanced: false };
        let (unchanged, renewed) = (lease(other(), 0), lease(other(), 10));
        for (lease, now, verdict) in [
            (Some(&unchanged), 44, Wait),
            (Some(&unchanged), 45, TakeOver),
            (Some(&renewed), 11, Refuse),
            (Some(&renewed), 99, Refuse),
            (None, 44, Wait),
            (None, 45, TakeOver),
        ] {
            assert_eq!(judge(&own, watching, seen(lease, now)), verdict, "at {now}");
        }
        for (is_unreachable, now, verdict) in [(false, 9000, Wait), (true, 30, Wait), (true, 60, TakeOver)] {
            let seen = Observation { is_unreachable, ..seen(Some(&unchanged), now) };
            assert_eq!(judge(&own, History::Unseen, seen), verdict, "{is_unreachable} at {now}");
        }
    }

    #[test]
    fn a_holder_yields_to_a_successor_but_not_to_a_restored_predecessor() {
        let own = agent("id", "boot", "host");
        let held = |revision| History::Held { renewed_at: at(50), revision };
        for (what, lease, revision, verdict) in [
            ("successor", lease(Some(agent("x", "y", "z")), 95), 90, Refuse),
            ("identical twin", lease(Some(agent("id", "other boot", "host")), 55), 90, Refuse),
            ("old agent", lease(None, 55), 90, Refuse),
            ("restore", lease(Some(agent("x", "y", "z")), 0), 110, Renew),
            ("annotations removed", lease(None, 50), 90, Renew),
            ("lost response", lease(Some(own.clone()), 60), 90, Renew),
        ] {
            assert_eq!(judge(&own, held(revision), seen(Some(&lease), 100)), verdict, "{what}");
        }
        assert_eq!(judge(&own, held(90), seen(None, 100)), Renew);
    }
}

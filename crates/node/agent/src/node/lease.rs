//! The nodes' Leases in kube-node-lease, renewed many to a Commit; what the control plane and the shims take for a sign of life.
//!
//! A renewal is committed only while its Node exists, by uid: a Node that was deleted gives up its Pods as one that fell silent
//! does, so its agent must not go on as if nothing had happened. It is also committed only if the Lease is still as it was just
//! read, so that two agents never both hold a node; see [`super::holder`].
//!
//! A single node reads nothing after a successful renewal. Its next Commit requires that the Lease and the Node still have the
//! resource versions that it knows, and it reads them only if that Commit fails.

use std::collections::HashMap;
use std::time::Duration;

use api::kind::Kind;
use api::meta::Object;
use api::time::{from_micro_time, to_micro_time};
use chrono::{DateTime, Utc};
use client::{Client, Error, Group, GroupResult, ListOptions, Precondition, Write};
use proto::coordination_v1::{Lease, LeaseSpec};
use proto::core_v1::Node;
use proto::meta_v1::{ObjectMeta, OwnerReference};
use shim::clock::boot_ns;

use super::holder::{Claimant, DURATION, History, NameInUse, Observation, Verdict, judge, renewed_at};

pub const NAMESPACE: &str = "kube-node-lease";
/// How long a renewal may take before another server is asked, and how much longer for each Lease.
const RENEW_WITHIN: Duration = Duration::from_secs(5);
const RENEW_WITHIN_EACH: Duration = Duration::from_millis(10);
/// The same after two timeouts in a row. The servers are then probably overloaded, and starting again would add to their load.
const RENEW_WITHIN_OVERLOAD: Duration = Duration::from_secs(15);
/// How long after a renewal the next one may do without reads. Until the Lease expires no other agent writes it, so its resource
/// version is unambiguous even if the store has been rolled back and reuses revisions.
const SKIP_READS_WITHIN: Duration = Duration::from_secs(DURATION.as_secs() / 2);

/// Keeps the leases of some nodes.
pub struct LeaseKeeper {
    client: Client,
    claimant: Claimant,
    nodes: Vec<Kept>,
    /// Since the last renewal that got its responses.
    timeouts: u32,
    /// Only for a single node, and only if the last renewal succeeded.
    confirmed: Option<Confirmed>,
}

/// What a successful renewal has shown to be stored.
struct Confirmed {
    node: Box<Node>,
    /// When the renewal began, on the boot clock.
    sent: u64,
}

#[derive(Default)]
struct Kept {
    name: String,
    /// The Node, as a reference: a Lease goes with its Node.
    owner: Option<OwnerReference>,
    is_unreachable: bool,
    history: History,
    /// The time in the last renewal that was sent. It may be stored although its response was lost.
    sent_at: Option<DateTime<Utc>>,
    /// The time in a renewal without reads whose outcome is unknown. The next one follows at once, so this one may still overtake it.
    in_flight: Option<DateTime<Utc>>,
    /// When this data directory took the Lease from another agent. The Lease keeps it as `acquireTime` over restarts.
    took_over_at: Option<DateTime<Utc>>,
    transitions: i32,
}

/// What one round of renewals came to.
#[derive(Debug, Default, PartialEq)]
pub struct Renewed {
    /// Every lease was renewed, by a request sent at this time of the boot clock.
    pub all_at: Option<u64>,
    /// Why not.
    pub error: Option<String>,
    /// A Node object is missing: it was deleted, and has to be registered anew.
    pub unregistered: bool,
    /// A Node's status has to be reported: the control plane doubts it.
    pub doubted: bool,
    /// A Lease is not as it was last written, so the store may have lost writes.
    pub rolled_back: bool,
    /// Another agent holds a node, and this one has to exit.
    pub refused: Option<NameInUse>,
    /// The Node as it is stored, if there is only one.
    pub node: Option<Box<Node>>,
}

/// What renewing one Lease came to.
enum Outcome {
    /// In this revision.
    Renewed(i64),
    /// The Node doesn't exist, or is another of that name.
    Unregistered(String),
    Failed(String),
}

impl LeaseKeeper {
    pub fn new(client: Client, claimant: Claimant, names: &[String]) -> LeaseKeeper {
        let nodes = names.iter().map(|name| Kept { name: name.clone(), ..Kept::default() }).collect();
        LeaseKeeper { client: client.for_lease_renewals(), claimant, nodes, timeouts: 0, confirmed: None }
    }

    /// For a caller that writes the Node. The next renewal reads it, which saves a refused Commit.
    pub fn expect_node_change(&mut self) {
        self.confirmed = None;
    }

    /// When this data directory last took a node from another agent.
    pub fn took_over_at(&self) -> Option<DateTime<Utc>> {
        self.nodes.iter().filter_map(|node| node.took_over_at).max()
    }

    /// Renews all leases once; those that don't exist are made.
    pub async fn renew(&mut self) -> Renewed {
        let base = if self.timeouts < 2 { RENEW_WITHIN } else { RENEW_WITHIN_OVERLOAD };
        let within = base + RENEW_WITHIN_EACH * u32::try_from(self.nodes.len()).unwrap_or(u32::MAX);
        let server = self.client.server();
        let (sent, mut renewed) = (boot_ns(), Renewed::default());
        match tokio::time::timeout(within, self.renew_now(&mut renewed)).await {
            Ok(Ok(())) => {
                self.timeouts = 0;
                renewed.all_at = renewed.error.is_none().then_some(sent);
                let node = renewed.node.clone().filter(|_| renewed.error.is_none());
                self.confirmed = node.map(|node| Confirmed { node, sent });
                return renewed;
            }
            Ok(Err(error)) => renewed.error = Some(error.to_string()),
            Err(_) => {
                renewed.error = Some(format!("{} did not respond within {} s", server.url, within.as_secs()));
                self.timeouts = self.timeouts.saturating_add(1);
                self.client.move_on(&server);
            }
        }
        self.nodes.iter_mut().for_each(|node| node.history.interrupt(Duration::from_nanos(boot_ns())));
        renewed
    }

    async fn renew_now(&mut self, renewed: &mut Renewed) -> Result<(), Error> {
        if self.renew_without_reads(renewed).await? {
            return Ok(());
        }
        self.know_nodes(renewed).await?;
        let stored = self.read().await?;
        let (now, boot) = (Utc::now(), Duration::from_nanos(boot_ns()));
        let mut groups = Vec::with_capacity(self.nodes.len());
        for node in &mut self.nodes {
            let lease = stored.get(&node.name);
            let seen = Observation { lease, is_unreachable: node.is_unreachable, now, boot };
            if node.may_write(judge(&self.claimant, node.history, seen), seen, renewed) {
                let version = lease.map(|lease| lease.resource_version().to_owned());
                groups.push(node.renewal(&self.claimant, version, now, self.client.now()));
                node.sent_at = from_micro_time(&to_micro_time(now));
            }
        }
        if groups.len() < self.nodes.len() {
            return Ok(());
        }
        for (node, result) in self.nodes.iter_mut().zip(self.client.commit(groups).await?) {
            match outcome(result) {
                Outcome::Renewed(revision) => {
                    node.history = History::Held { renewed_at: node.sent_at, revision };
                    node.in_flight = None;
                }
                Outcome::Unregistered(error) => {
                    (node.owner, renewed.unregistered, renewed.error) = (None, true, Some(error));
                }
                Outcome::Failed(error) => renewed.error = Some(error),
            }
        }
        Ok(())
    }

    /// Returns whether the Lease was renewed. After any failure the reads follow, which also fail over to another server.
    async fn renew_without_reads(&mut self, renewed: &mut Renewed) -> Result<bool, Error> {
        let is_recent =
            |last: &Confirmed| Duration::from_nanos(boot_ns().saturating_sub(last.sent)) < SKIP_READS_WITHIN;
        let Some(Confirmed { node, .. }) = self.confirmed.take().filter(is_recent) else { return Ok(false) };
        let [kept] = &mut self.nodes[..] else { return Ok(false) };
        let History::Held { revision, .. } = kept.history else { return Ok(false) };
        let now = Utc::now();
        let mut group = kept.renewal(&self.claimant, Some(revision.to_string()), now, self.client.now());
        group.preconditions = vec![Precondition::seen(Node::INFO, node.meta())];
        kept.sent_at = from_micro_time(&to_micro_time(now));
        let results = self.client.commit(vec![group]).await?;
        let [GroupResult::Committed { revision }] = results[..] else {
            kept.in_flight = kept.sent_at.filter(|_| matches!(results[..], [GroupResult::Unknown { .. }]));
            return Ok(false);
        };
        kept.history = History::Held { renewed_at: kept.sent_at, revision };
        renewed.doubted = is_doubted(&node);
        renewed.node = Some(node);
        Ok(true)
    }

    /// Looks the Nodes up whose uid is not known. One that is alone is looked at each time, for what is thought of it.
    async fn know_nodes(&mut self, renewed: &mut Renewed) -> Result<(), Error> {
        let alone = self.nodes.len() == 1;
        for kept in self.nodes.iter_mut().filter(|kept| alone || kept.owner.is_none()) {
            let node = self.client.get::<Node>("", &kept.name).await;
            let node = node.inspect_err(|error| renewed.unregistered |= error.is_not_found())?;
            renewed.doubted |= is_doubted(&node);
            kept.is_unreachable = readiness(&node) == Some("Unknown");
            kept.owner = Some(owner(&node));
            renewed.node = alone.then(|| Box::new(node));
        }
        Ok(())
    }

    /// The Leases that exist, by name.
    async fn read(&self) -> Result<HashMap<String, Lease>, Error> {
        let leases = match &self.nodes[..] {
            [node] => match self.client.get::<Lease>(NAMESPACE, &node.name).await {
                Err(error) if error.is_not_found() => Vec::new(),
                lease => vec![lease?],
            },
            _ => self.client.list::<Lease>(ListOptions::namespace(NAMESPACE)).await?.items,
        };
        Ok(leases.into_iter().filter_map(|lease| Some((lease.metadata.as_ref()?.name.clone(), lease))).collect())
    }
}

impl Kept {
    /// Whether `time` is that of a renewal whose response may have been lost.
    fn may_have_stored(&self, time: Option<DateTime<Utc>>) -> bool {
        time == self.sent_at || (time.is_some() && time == self.in_flight)
    }

    /// Notes a verdict, and returns whether the Lease is to be written.
    fn may_write(&mut self, verdict: Verdict, seen: Observation, renewed: &mut Renewed) -> bool {
        let (stored, spec) = (seen.lease.and_then(renewed_at), seen.lease.and_then(|lease| lease.spec.as_ref()));
        let transitions = spec.and_then(|spec| spec.lease_transitions).unwrap_or(0);
        match (verdict, self.history) {
            (Verdict::Renew, History::Held { revision, .. }) if self.may_have_stored(stored) => {
                self.history = History::Held { renewed_at: stored, revision };
            }
            (Verdict::Renew, History::Held { renewed_at, .. }) => renewed.rolled_back |= stored != renewed_at,
            (Verdict::Renew, _) => {
                self.took_over_at = spec.and_then(|spec| from_micro_time(spec.acquire_time.as_ref()?));
                self.transitions = transitions;
            }
            (Verdict::TakeOver, _) => {
                tracing::warn!(
                    node = self.name,
                    "taking over the node because the Lease of its previous agent has expired"
                );
                (self.took_over_at, self.transitions) = (Some(seen.now), transitions.saturating_add(1));
            }
            (Verdict::Wait, _) => {
                self.history.wait(seen);
                let (name, seconds) = (&self.name, DURATION.as_secs());
                let waiting = format!(
                    "another agent holds node {name}, or this host has just rebooted; waiting up to {seconds} s"
                );
                renewed.error = Some(waiting);
            }
            (Verdict::Refuse, _) => {
                let refused = NameInUse::new(&self.name, seen.lease);
                (renewed.error, renewed.refused) = (Some(refused.to_string()), Some(refused));
            }
        }
        matches!(verdict, Verdict::Renew | Verdict::TakeOver)
    }

    /// Replaces the Lease that has the resource version `stored`, or creates it.
    fn renewal(
        &self,
        claimant: &Claimant,
        stored: Option<String>,
        now: DateTime<Utc>,
        cluster_time: DateTime<Utc>,
    ) -> Group {
        let mut annotations = claimant.annotations();
        annotations.insert(api::clock::OFFSET_ANNOTATION.to_owned(), (now - cluster_time).num_seconds().to_string());
        let lease = Lease {
            metadata: Some(ObjectMeta {
                namespace: NAMESPACE.to_owned(),
                name: self.name.clone(),
                resource_version: stored.clone().unwrap_or_default(),
                annotations,
                owner_references: self.owner.iter().cloned().collect(),
                ..ObjectMeta::default()
            }),
            spec: Some(LeaseSpec {
                holder_identity: Some(self.name.clone()),
                lease_duration_seconds: i32::try_from(DURATION.as_secs()).ok(),
                renew_time: Some(to_micro_time(now)),
                acquire_time: self.took_over_at.map(to_micro_time),
                lease_transitions: (self.transitions > 0).then_some(self.transitions),
                ..LeaseSpec::default()
            }),
        };
        Group {
            writes: vec![if stored.is_some() { Write::update(lease) } else { Write::create(lease) }],
            preconditions: self.owner.iter().map(|node| Precondition::seen(Node::INFO, &seen(node))).collect(),
            fence: None,
        }
    }
}

fn owner(node: &Node) -> OwnerReference {
    let metadata = node.metadata.clone().unwrap_or_default();
    OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Node".to_owned(),
        name: metadata.name,
        uid: metadata.uid,
        ..OwnerReference::default()
    }
}

fn seen(node: &OwnerReference) -> ObjectMeta {
    ObjectMeta { name: node.name.clone(), uid: node.uid.clone(), ..ObjectMeta::default() }
}

/// The Lease is the group's first, the Node its second.
fn outcome(result: GroupResult) -> Outcome {
    match result {
        GroupResult::Committed { revision } => Outcome::Renewed(revision),
        GroupResult::Unknown { error } => Outcome::Failed(error),
        GroupResult::Refused { status, failed: Some(1) } if matches!(status.code, 404 | 409) => {
            Outcome::Unregistered(status.message)
        }
        GroupResult::Refused { status, .. } => Outcome::Failed(status.message),
    }
}

fn is_doubted(node: &Node) -> bool {
    readiness(node) != Some("True")
}

/// The status of the Node's condition Ready.
fn readiness(node: &Node) -> Option<&str> {
    Some(&api::condition::find(&node.status.as_ref()?.conditions, "Ready")?.status)
}

#[cfg(test)]
mod tests {
    use proto::core_v1::{NodeCondition, NodeStatus};
    use proto::meta_v1::Status;

    use super::*;

    #[test]
    fn a_renewal_tells_a_missing_lease_from_a_missing_node() {
        let refused = |code, failed| {
            let status = Status { code, message: "why".into(), ..Status::default() };
            outcome(GroupResult::Refused { status: Box::new(status), failed })
        };
        assert!(matches!(refused(404, Some(0)), Outcome::Failed(_)));
        assert!(matches!(refused(404, Some(1)), Outcome::Unregistered(_)));
        assert!(matches!(refused(409, Some(1)), Outcome::Unregistered(_)), "another uid");
        assert!(matches!(refused(409, Some(0)), Outcome::Failed(_)));
        assert!(matches!(refused(503, None), Outcome::Failed(_)));
        assert!(matches!(outcome(GroupResult::Unknown { error: "lost".into() }), Outcome::Failed(_)));
    }

    #[test]
    fn a_renewal_that_has_overtaken_the_next_one_is_no_rollback() {
        let at = |second| DateTime::from_timestamp(second, 0);
        let rolled_back = [10, 30].map(|stored| {
            let history = History::Held { renewed_at: at(20), revision: 1 };
            let mut node = Kept { history, in_flight: at(30), sent_at: at(31), ..Kept::default() };
            let spec = Some(LeaseSpec { renew_time: at(stored).map(to_micro_time), ..LeaseSpec::default() });
            let lease = Lease { spec, metadata: None };
            let seen =
                Observation { lease: Some(&lease), is_unreachable: false, now: Utc::now(), boot: Duration::ZERO };
            let mut renewed = Renewed::default();
            node.may_write(Verdict::Renew, seen, &mut renewed);
            renewed.rolled_back
        });
        assert_eq!(rolled_back, [true, false]);
    }

    #[test]
    fn a_renewal_whose_response_was_lost_is_no_rollback() {
        let at = |second| DateTime::from_timestamp(second, 0);
        let history = History::Held { renewed_at: at(20), revision: 1 };
        let rolled_back = [10, 20, 30].map(|stored| {
            let spec = Some(LeaseSpec { renew_time: at(stored).map(to_micro_time), ..LeaseSpec::default() });
            let (lease, mut renewed) = (Lease { spec, metadata: None }, Renewed::default());
            let seen =
                Observation { lease: Some(&lease), is_unreachable: false, now: Utc::now(), boot: Duration::ZERO };
            let mut node = Kept { history, ..Kept::default() };
            // The second renewal is never stored.
            for sent in [30, 40] {
                node.sent_at = at(sent);
                node.may_write(Verdict::Renew, seen, &mut renewed);
            }
            renewed.rolled_back
        });
        assert_eq!(rolled_back, [true, false, false]);
    }

    #[test]
    fn a_node_may_lack_the_condition_ready() {
        let node = |ready: &str| Node {
            status: Some(NodeStatus {
                conditions: vec![NodeCondition { r#type: "Ready".into(), status: ready.into(), ..Default::default() }],
                ..Default::default()
            }),
            ..Default::default()
        };
        assert_eq!((readiness(&node("True")), readiness(&node("Unknown"))), (Some("True"), Some("Unknown")));
        assert_eq!(readiness(&Node::default()), None);
    }
}

//! Which nodes a workload may use, and how many of its Pods fit them.

use serde_json::Value;

use super::{Demand, Room, State};
use crate::checkers::queues::avoided::other_exclusions;
use crate::object::{Object, unix_time};

/// For how many seconds an interrupted gang keeps free nodes after it has returned its quota.
const GANG_KEPT: i64 = 120;

impl<'a> State<'a> {
    /// For how many Pods a gang may keep free room, because it has lost a node.
    fn kept_for_gang(&self, job: &'a Value) -> i64 {
        let other_causes =
            ["", "Preempted", "ClusterQueueStopped", "LocalQueueStopped", "FailedCreate", "PodsReadyTimeout"];
        if !job.is_gang() || other_causes.contains(&job.text("status.queue.eviction.reason")) {
            return 0;
        }
        let returned =
            job.list("status.conditions").iter().find(|it| it["type"] == "Admitted" && it["status"] == "False");
        let has_expired =
            returned.and_then(|it| it.time("lastTransitionTime")).is_some_and(|at| at + GANG_KEPT < unix_time(self.at));
        if has_expired { 0 } else { self.whole(job).max }
    }

    /// The most nodes that the Job excludes. It excludes none that it cannot do without.
    pub fn avoided<'d>(&self, demand: &Demand<'d>) -> Vec<&'d str> {
        let is_strict = demand.job.at("status.avoidance.strict") == true;
        let names = |with_suspects: bool| {
            let is_suspect = |it: &Value| {
                it.number("expirations") > 0 || it["common"] == true || (with_suspects && it.number("failures") > 0)
            };
            let entries = demand.job.list("status.avoidance.nodes").iter();
            let own = entries.filter(|it| it.has("avoidedUntil") || (is_strict && is_suspect(it)));
            Vec::from_iter(own.map(|it| it.text("name")).chain(other_exclusions(demand.job)))
        };
        let in_any_flavor = Demand { flavor: "", ..*demand };
        [names(true), names(false)]
            .into_iter()
            .find(|it| it.is_empty() || self.fits_without(&in_any_flavor, it))
            .unwrap_or_default()
    }

    /// Whether the other usable nodes would fit it if they were empty.
    pub fn fits_without(&self, demand: &Demand, excluded: &[&str]) -> bool {
        demand.flavors().into_iter().any(|flavor| {
            let others = self.all("Node").filter(|node| is_usable(node) && !excluded.contains(&node.name()));
            let suitable = others.filter(|node| self.suits(node, demand.pod, flavor));
            suitable.map(|node| demand.within(|it| it.allocatable(node))).sum::<i64>() >= demand.min
        })
    }

    pub(super) fn fitting_nodes(&self, demand: &Demand, flavor: &str, room: Room) -> i64 {
        let holders = matches!(room, Room::AtLeast(_)).then(|| self.others(demand)).into_iter().flatten();
        let holders = holders.map(|job| (job, self.held(job, room), self.kept_for_gang(job)));
        let holders = Vec::from_iter(holders.filter(|(_, held, kept)| *held != [0, 0] || *kept > 0));
        let fitting = |node: &Value| {
            let name = node.name();
            let is_nominated = |pod: &Value| {
                matches!(room, Room::AtLeast(_))
                    && pod.text("status.nominatedNodeName") == name
                    && pod.owner() != demand.job.uid()
            };
            let pods = Vec::from_iter(self.staying(room).filter(|pod| pod.node() == name || is_nominated(pod)));
            let held = Vec::from_iter(holders.iter().map(|&(job, [admitted, waiting], kept)| {
                let suits = |flavor: &str| self.suits(node, job.at("spec.template"), flavor);
                let admitted = admitted * i64::from(admitted > 0 && suits(job.flavor()));
                let kept = kept * i64::from(kept > 0 && self.whole(job).flavors().into_iter().any(suits));
                (
                    job,
                    admitted.max(kept) + waiting * i64::from(job.hold().list("nodes").iter().any(|held| held == name)),
                )
            }));
            demand.within(|resource| {
                let held = held.iter().map(|(job, pods)| pods * resource.per_pod(job));
                resource.allocatable(node) - pods.iter().map(|pod| resource.of(pod)).chain(held).sum::<i64>()
            })
        };
        let avoided = if matches!(room, Room::AtLeast(_)) { self.avoided(demand) } else { Vec::new() };
        let nodes = self.all("Node").filter(|node| match room {
            Room::Empty => true,
            Room::Surviving => node.condition("Ready").is_some(),
            Room::AtMost(_) | Room::AtLeast(_) => is_usable(node) && !avoided.contains(&node.name()),
        });
        let nodes = nodes.filter(|node| self.suits(node, demand.pod, flavor));
        if claims(demand.pod).next().is_none() {
            return nodes.map(fitting).sum();
        }
        // The first Pod binds a claim to its node, and room that is held for another of its users does so in advance.
        let shares_claim =
            |job: &Value| claims(job.at("spec.template")).any(|it| claims(demand.pod).any(|own| own == it));
        let sharers = Vec::from_iter(holders.iter().filter(|(job, ..)| shares_claim(job)));
        if sharers.is_empty() {
            return nodes.map(fitting).max().unwrap_or_default();
        }
        let may_bind = |node: &&Value| {
            sharers.iter().any(|&&(job, [admitted, _], kept)| {
                admitted > 0 || kept > 0 || job.hold().list("nodes").iter().any(|held| held == node.name())
            })
        };
        nodes.filter(may_bind).map(fitting).min().unwrap_or_default()
    }

    /// Whether the node's labels, its own taints and the claims allow the Pod there.
    pub fn suits(&self, node: &Value, pod: &Value, flavor: &str) -> bool {
        let flavor = self.named("ResourceFlavor", flavor);
        let selectors = [pod.at("spec.nodeSelector"), flavor.at("spec.nodeLabels")];
        let is_tolerated = |taint: &Value| {
            let mut tolerations = [pod, flavor].into_iter().flat_map(|it| it.list("spec.tolerations"));
            taint.text("key").starts_with("node.kubernetes.io/") || tolerations.any(|it| it["key"] == taint["key"])
        };
        let is_reachable = |name: &str| {
            let claim = self.named("PersistentVolumeClaim", name);
            let selected = claim.annotation("volume.kubernetes.io/selected-node");
            !claim.is_null() && (selected.is_null() || selected == node.name())
        };
        selectors
            .into_iter()
            .filter_map(Value::as_object)
            .flatten()
            .all(|(key, it)| node.at("metadata.labels")[key] == *it)
            && node.list("spec.taints").iter().all(is_tolerated)
            && claims(pod).all(is_reachable)
    }
}

fn claims(pod: &Value) -> impl Iterator<Item = &str> {
    pod.list("spec.volumes").iter().filter_map(|it| it.at("persistentVolumeClaim.claimName").as_str())
}

fn is_usable(node: &Value) -> bool {
    node.at("spec.unschedulable") != true && node.condition("Ready").is_some()
}

//! When hosts were down, and which Pods that interrupted. Both follow from the injected faults and the containers' runs,
//! not from what the product reports.

use std::time::Duration;

use super::trace::{PodTimes, Trace};
use crate::object::Object;
use crate::record::{Entry, Event, NodeFault, Record};

/// The Pods of a vanished node are given up within this time, because the seeds shorten their toleration.
const LOSS_NOTICED: Duration = Duration::from_secs(25);
/// The journal and a container's run date the same outage at most this far apart.
const PRECISION: Duration = Duration::from_millis(5);

pub struct Outage<'a> {
    pub node: &'a str,
    pub from: Duration,
    /// `None` if the node never returns.
    pub until: Option<Duration>,
}

pub fn of(record: &Record) -> Vec<Outage<'_>> {
    let mut outages = Vec::new();
    for Entry { at, event } in &record.journal {
        match event {
            Event::NodeFault { node, fault } if *fault != NodeFault::FailsPods => {
                outages.push(Outage { node, from: *at, until: None });
            }
            Event::NodeRecovered { node, fault } if *fault != NodeFault::FailsPods => {
                outages.iter_mut().filter(|it| it.node == node).for_each(|it| it.until = it.until.or(Some(*at)));
            }
            _ => {}
        }
    }
    outages
}

impl<'a> Trace<'a> {
    /// The outages of the Pod's node between its binding and its end.
    pub fn outages_of(&self, times: &PodTimes) -> impl Iterator<Item = &Outage<'a>> {
        let own = self.outages.iter().filter(|it| it.node == times.pod.node());
        own.filter(|it| it.from <= times.ended && it.until.is_none_or(|until| times.bound < Some(until)))
    }

    /// By when the cluster can know what became of the node's Pods. A new leader starts the node's timeout again.
    pub fn resolved(&self, outage: &Outage) -> Duration {
        let delay =
            |by: Duration, at: &Duration| if *at <= by { by.max(self.deadline(*at) + LOSS_NOTICED) } else { by };
        outage.until.unwrap_or_else(|| self.restarts.iter().fold(outage.from + LOSS_NOTICED, delay))
    }

    /// The outage that ended the Pod's container.
    pub fn killer(&self, times: &PodTimes) -> Option<&Outage<'a>> {
        self.outages_of(times).find(|outage| self.was_running(times, outage.from) == Some(true))
    }

    /// `None` if its container never ran.
    fn was_running(&self, times: &PodTimes, at: Duration) -> Option<bool> {
        let run = self.record.runs.iter().rfind(|run| run.pod_uid == times.pod.uid())?;
        Some(run.started <= at && run.ended.is_none_or(|ended| ended + PRECISION >= at))
    }

    /// Whether an outage killed the Pod, kept it from starting, or made it fail by killing a peer.
    pub fn is_lost(&self, times: &PodTimes) -> bool {
        let has_lost_peer = |entry: &Entry| match &entry.event {
            Event::PeerLost { pod_uid, node } if pod_uid == times.pod.uid() => {
                let mut killers = self.pods_of(times.job).filter_map(|peer| self.killer(peer));
                killers.any(|it| it.node == node && self.was_running(times, it.from) == Some(true))
            }
            _ => false,
        };
        self.outages_of(times).any(|outage| self.was_running(times, outage.from) != Some(false))
            || (times.pod.text("status.phase") == "Failed" && self.record.journal.iter().any(has_lost_peer))
    }
}

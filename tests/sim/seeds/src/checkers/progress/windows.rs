//! When progress is required. That follows from the injected faults alone, and never from what the product reports.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::probe::PROGRESS_WITHIN;
use crate::record::{Event, Health, Record};

/// After a reboot, an agent must see for this long that no clone of its machine renews the Lease. Each outage restarts that.
const REBOOT_WAIT: Duration = Duration::from_secs(15);

type Machines<'a> = BTreeMap<&'a str, &'a Health>;

/// Periods of different majorities may overlap.
pub struct Windows {
    /// The longest periods in which the same majority of servers is healthy and connected, and each of the nodes is healthy
    /// and reaches one of them.
    pub healthy: Vec<Range<Duration>>,
    /// The same less the [`REBOOT_WAIT`], sorted by their starts.
    pub working: Vec<Range<Duration>>,
}

pub fn windows(record: &Record, nodes: &[&str]) -> Windows {
    let healthy = healthy_periods(record, nodes);
    let reboots = Vec::from_iter(record.journal.iter().filter_map(|entry| match &entry.event {
        Event::PoweredOff { machine } if nodes.contains(&machine.as_str()) => Some(entry.at),
        _ => None,
    }));
    let has_recovered = |reboot: Duration, by: Duration| {
        let mut later = healthy.iter().filter(|period| reboot <= period.start);
        later.any(|period| period.start + REBOOT_WAIT + PROGRESS_WITHIN <= period.end.min(by))
    };
    let mut windows = healthy.clone();
    for window in &mut windows {
        if reboots.iter().any(|reboot| *reboot <= window.start && !has_recovered(*reboot, window.start)) {
            window.start += REBOOT_WAIT;
        }
    }
    windows.retain(|window| window.start <= window.end);
    windows.sort_by_key(|window| window.start);
    Windows { healthy, working: windows }
}

fn healthy_periods(record: &Record, nodes: &[&str]) -> Vec<Range<Duration>> {
    let (mut machines, mut open, mut windows) = (Machines::new(), BTreeMap::new(), Vec::new());
    let branch = &record.branches[0];
    for entry in record.journal.iter().filter(|entry| entry.at < branch.ended) {
        let Event::Health { machine, health } = &entry.event else { continue };
        machines.insert(machine, health);
        // The record begins with a cluster that is ready, and has nothing to recover from.
        let at = if entry.at <= branch.started { Duration::ZERO } else { entry.at };
        let mut current = majorities(&machines);
        current.retain(|servers| nodes.iter().all(|node| servers.iter().any(|it| are_linked(&machines, node, it))));
        windows.extend(open.extract_if(.., |servers, _| !current.contains(servers)).map(|(_, start)| start..at));
        for servers in current {
            open.entry(servers).or_insert(at);
        }
    }
    windows.extend(open.into_values().map(|start| start..branch.ended));
    windows
}

fn majorities<'a>(machines: &Machines<'a>) -> Vec<Vec<&'a str>> {
    let members: Vec<&str> = machines.iter().filter(|(_, health)| health.is_member).map(|(name, _)| *name).collect();
    let mut groups: Vec<Vec<&str>> = vec![Vec::new()];
    for member in members.iter().filter(|member| machines[**member].is_healthy) {
        let linked = groups.iter().filter(|group| group.iter().all(|other| are_linked(machines, member, other)));
        let larger: Vec<_> = linked.map(|group| [&group[..], &[*member]].concat()).collect();
        groups.extend(larger);
    }
    groups.retain(|group| 2 * group.len() > members.len());
    groups
}

/// Whether both are healthy, and each reaches the other.
fn are_linked(machines: &Machines, one: &str, other: &str) -> bool {
    let reaches = |from: &str, to: &str| machines.get(from).is_some_and(|it| it.is_healthy && !it.blocked.contains(to));
    reaches(one, other) && reaches(other, one)
}

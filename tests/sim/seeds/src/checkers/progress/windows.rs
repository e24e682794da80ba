//! When progress is required. That follows from the injected faults alone, and never from what the product reports.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::record::{Event, Health, Record};

type Machines<'a> = BTreeMap<&'a str, &'a Health>;

/// The longest periods in which the same majority of servers is healthy and connected, and each of `nodes` is healthy and
/// reaches one of them. They are sorted by their starts, and those of different majorities may overlap.
pub fn windows(record: &Record, nodes: &[&str]) -> Vec<Range<Duration>> {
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
    windows.sort_by_key(|window| window.start);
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

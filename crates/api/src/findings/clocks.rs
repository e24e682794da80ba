//! Finds the machines whose clocks disagree with the rest.

use std::collections::BTreeMap;

use chrono::{DateTime, TimeDelta, Utc};
use proto::raftsman_v1::ClusterStatus;

use super::{Finding, Kind, Subject, names};

/// Clocks agree if they differ by at most this many seconds.
const TOLERANCE: u64 = 30;

struct Clock {
    /// `None` for the client's machine.
    subject: Option<Subject>,
    /// Seconds ahead of the cluster's time.
    offset: i64,
}

impl Clock {
    fn agrees_with(&self, other: &Clock) -> bool {
        self.offset.abs_diff(other.offset) <= TOLERANCE
    }

    fn name(&self) -> String {
        match &self.subject {
            Some(Subject::Server(name)) => format!("server {name}"),
            Some(Subject::Node(name)) => format!("node {name}"),
            None => "this machine".to_owned(),
        }
    }

    fn describe(&self, reference: &Clock) -> String {
        let seconds = u32::try_from(self.offset.abs_diff(reference.offset)).unwrap_or(u32::MAX);
        // Offsets are truncated, and the format rounds down: a day must not be shown as 23h.
        let amount = crate::duration::human(TimeDelta::seconds(i64::from(seconds) + i64::from(seconds / 1000)));
        format!("{} is {amount} {}", self.name(), if self.offset > reference.offset { "ahead" } else { "behind" })
    }
}

fn clocks(offsets: &BTreeMap<String, i64>, subject: fn(String) -> Subject) -> Vec<Clock> {
    offsets.iter().map(|(name, offset)| Clock { subject: Some(subject(name.clone())), offset: *offset }).collect()
}

/// The servers and the client vote, and the nodes break a tie. So a client names the only server if it is the one that is wrong.
pub(super) fn finding(cluster: &ClusterStatus, client_time: Option<DateTime<Utc>>) -> Option<Finding> {
    let mut voters = clocks(&cluster.member_clock_offsets, Subject::Server);
    voters
        .extend(client_time.map(|time| Clock { subject: None, offset: time.timestamp().saturating_sub(cluster.time) }));
    let nodes = clocks(&cluster.node_clock_offsets, Subject::Node);
    let votes =
        |clocks: &[Clock], candidate: &Clock| clocks.iter().filter(|clock| clock.agrees_with(candidate)).count();
    let reference = voters.iter().max_by_key(|candidate| (votes(&voters, candidate), votes(&nodes, candidate)))?;
    let wrong = Vec::from_iter(voters.iter().chain(&nodes).filter(|clock| !clock.agrees_with(reference)));
    if wrong.is_empty() {
        return None;
    }
    let described = names(wrong.iter().map(|clock| clock.describe(reference)).collect());
    let message =
        format!("clocks that differ from that of {}: {described}; synchronize them with NTP", reference.name());
    Some(Finding::new(Kind::ClockSkew, message).about(wrong.iter().filter_map(|clock| clock.subject.clone())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(servers: &[i64], nodes: &[i64], own: i64) -> String {
        let entry = |(index, hours): (usize, &i64)| (index.to_string(), hours * 3600);
        let cluster = ClusterStatus {
            member_clock_offsets: servers.iter().enumerate().map(entry).collect(),
            node_clock_offsets: nodes.iter().enumerate().map(entry).collect(),
            ..ClusterStatus::default()
        };
        let found = finding(&cluster, Some(DateTime::UNIX_EPOCH + TimeDelta::hours(own)));
        found.map(|found| found.message.split([':', ';']).nth(1).unwrap().trim().to_owned()).unwrap_or_default()
    }

    #[test]
    fn the_minority_is_named() {
        assert_eq!(named(&[0, 0, 0], &[0], 0), "");
        assert_eq!(named(&[], &[], 500_000), "", "an older server reports no clocks");
        assert_eq!(named(&[0, 960, 0], &[], 0), "server 1 is 40d ahead");
        assert_eq!(named(&[0], &[0, -9], 0), "node 1 is 9h behind");
        assert_eq!(named(&[0], &[], -24), "server 0 is 24h ahead");
        assert_eq!(named(&[0], &[0], -24), "this machine is 24h behind");
    }
}

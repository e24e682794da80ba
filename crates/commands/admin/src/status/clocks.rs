//! Finds the machines whose clocks disagree with the rest.

use chrono::{DateTime, TimeDelta, Utc};
use proto::raftsman_v1::ClusterStatus;

/// Clocks agree if they differ by at most this many seconds.
const TOLERANCE: u64 = 30;

/// The machine whose clock counts as right, and a description of each that differs. `received` is the local time of the response.
///
/// The servers and this machine vote, and the nodes break a tie. So the only server is named if it is the one that is wrong.
pub fn skewed(cluster: &ClusterStatus, received: DateTime<Utc>) -> Option<(String, Vec<String>)> {
    let servers = cluster.member_clock_offsets.iter().map(|(name, offset)| (format!("server {name}"), *offset));
    let own = ("this machine".to_owned(), received.timestamp().saturating_sub(cluster.time));
    let voters: Vec<_> = servers.chain([own]).collect();
    let nodes: Vec<_> =
        cluster.node_clock_offsets.iter().map(|(name, offset)| (format!("node {name}"), *offset)).collect();
    let votes = |clocks: &[(String, i64)], offset: i64| {
        clocks.iter().filter(|(_, other)| other.abs_diff(offset) <= TOLERANCE).count()
    };
    let (reference, right) =
        voters.iter().max_by_key(|(_, offset)| (votes(&voters, *offset), votes(&nodes, *offset)))?;
    let describe = |(name, offset): &(String, i64)| {
        let seconds = u32::try_from(offset.abs_diff(*right)).unwrap_or(u32::MAX);
        // Offsets are truncated, and the format rounds down: a day must not be shown as 23h.
        let amount = api::duration::human(TimeDelta::seconds(i64::from(seconds) + i64::from(seconds / 1000)));
        format!("{name} is {amount} {}", if offset > right { "ahead" } else { "behind" })
    };
    let wrong = voters.iter().chain(&nodes).filter(|(_, offset)| offset.abs_diff(*right) > TOLERANCE);
    let wrong: Vec<String> = wrong.map(describe).collect();
    (!wrong.is_empty()).then(|| (reference.clone(), wrong))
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
        skewed(&cluster, DateTime::UNIX_EPOCH + TimeDelta::hours(own)).unwrap_or_default().1.join(", ")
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

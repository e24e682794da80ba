//! Groups the CronJobs of the Schedules view into pipelines.

use std::collections::{BTreeMap, HashMap};

/// The CronJobs of one namespace that dependencies link, each group upstream first. `upstream` has all CronJobs, each with
/// the names that it depends on.
pub(super) fn groups<'a>(mut upstream: BTreeMap<&'a str, &'a [String]>) -> Vec<Vec<&'a str>> {
    let mut neighbours: HashMap<&str, Vec<&str>> = HashMap::new();
    for (name, others) in &upstream {
        for other in *others {
            neighbours.entry(name).or_default().push(other);
            neighbours.entry(other).or_default().push(name);
        }
    }
    // `pipeline::steps` reads all that it is given, so each call gets one group only.
    let mut groups = Vec::new();
    while let Some(first) = upstream.keys().next().copied() {
        let (mut group, mut pending) = (BTreeMap::new(), vec![first]);
        while let Some(name) = pending.pop() {
            group.extend(upstream.remove_entry(name));
            pending.extend(neighbours.remove(name).unwrap_or_default());
        }
        groups.push(api::pipeline::steps(first, &group));
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn linked_cron_jobs_are_together_and_upstream_first() {
        let all = [("a", "z"), ("b", ""), ("c", "a z"), ("d", "deleted"), ("e", "deleted"), ("z", "")];
        let all = all.map(|(name, after)| (name, Vec::from_iter(after.split_whitespace().map(str::to_owned))));
        let groups = groups(all.iter().map(|(name, after)| (*name, &after[..])).collect());
        assert_eq!(groups, [vec!["z", "a", "c"], vec!["b"], vec!["d", "e"]]);
    }
}

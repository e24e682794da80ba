//! A watch cache or informer holds exactly what the store held at the revision that it reports, and catches up once faults end.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::core_v1::Pod;

use crate::record::{Branch, CacheSample, Findings, Record, Stored};

pub fn check(record: &Record, findings: &mut Findings) {
    for sample in &record.caches {
        let has = |branch: &Branch| (branch.initial_revision..=branch.last_revision()).contains(&sample.revision);
        if !record.branches.iter().any(has) {
            findings.exempt("unobserved revision");
        }
    }
    for branch in &record.branches {
        let (mut histories, known) = (BTreeMap::new(), branch.initial_revision..=branch.last_revision());
        for sample @ CacheSample { cache, resource, revision, checksum, due, .. } in &record.caches {
            let history = histories.entry((resource, sample.omits_finished_pods));
            let history = history.or_insert_with(|| checksums(branch, sample));
            let expected = |revision: &i64| history.range(..=*revision).next_back().map_or(0, |(_, sum)| *sum);
            if known.contains(revision) {
                let at = branch.revision(*revision).map_or(branch.started, |revision| revision.at);
                findings.require(*checksum == expected(revision), at, resource, || {
                    format!("{cache} has the checksum {checksum} at revision {revision}, not {}", expected(revision))
                });
            }
            if due > revision && known.contains(due) {
                findings.require(*checksum == expected(due), branch.ended, resource, || {
                    format!("{cache} is stuck at revision {revision}, and lacks changes up to {due}")
                });
            }
        }
    }
}

/// The checksum of what the sample's cache selects, by the revisions at which it changes.
fn checksums(branch: &Branch, sample: &CacheSample) -> BTreeMap<i64, i64> {
    let prefix = format!("/registry/{}/", sample.resource);
    let is_finished = |pod: &Pod| pod.status.as_ref().is_some_and(|is| matches!(&*is.phase, "Succeeded" | "Failed"));
    let weight = |stored: &Arc<Stored>| {
        if sample.omits_finished_pods && stored.object().is_some_and(is_finished) { 0 } else { stored.revision }
    };
    let initial = branch.initial.iter().filter(|(key, _)| key.starts_with(&prefix));
    let mut sum = initial.map(|(_, stored)| weight(stored)).fold(0, i64::wrapping_add);
    let mut sums = BTreeMap::from([(branch.initial_revision, sum)]);
    for (revision, change) in branch.changes().filter(|(_, change)| change.key.starts_with(&prefix)) {
        sum = sum.wrapping_add(change.after.as_ref().map_or(0, weight) - change.before.as_ref().map_or(0, weight));
        sums.insert(revision.number, sum);
    }
    sums
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::test_records::{history, violations};

    #[test]
    fn a_cache_neither_misses_a_deletion_nor_stays_behind() {
        for (revision, due, expected) in [(1, 1, 0), (2, 0, 1), (1, 2, 1)] {
            let mut record = history("/registry/jobs/default/a", &["a", ""]);
            record.caches.push(CacheSample {
                resource: "jobs".into(),
                revision,
                checksum: 1,
                due,
                ..Default::default()
            });
            assert_eq!(violations(check, &record), expected);
        }
    }
}

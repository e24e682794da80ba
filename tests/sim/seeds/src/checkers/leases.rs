//! A lease lasts at least its TTL from its last acknowledged renewal, and an abandoned one expires once the cluster is healthy.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::record::{Event, Findings, Lease, Record};

/// For an election, after which the TTL starts again.
const EXPIRY_MARGIN: Duration = Duration::from_secs(12);

pub fn check(record: &Record, findings: &mut Findings) {
    let healed = record.journal.iter().rfind(|entry| entry.event == Event::Healed).map(|entry| entry.at);
    let Some(last) = record.branches.last() else { return };
    for branch in &record.branches {
        let deletions = branch.changes().filter(|(_, change)| change.after.is_none());
        let deleted: BTreeMap<_, _> = deletions.map(|(revision, change)| (&change.key, revision.at)).collect();
        for Lease { key, ttl, renewed } in &branch.leases {
            if let Some(at) = deleted.get(key) {
                findings.require(*at >= *renewed + *ttl, *at, key, || {
                    format!("it expired, although it was renewed for {ttl:?} at {renewed:.3?}")
                });
            }
            let due = healed.unwrap_or_default().max(*renewed) + *ttl + EXPIRY_MARGIN;
            if !findings.exempts(due >= last.ended, "expiry due after the end") {
                findings.require(!last.last.contains_key(key), due, key, || {
                    format!("it has not expired, although it was last renewed for {ttl:?} at {renewed:.3?}")
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::test_records::{history, violations};

    #[test]
    fn a_lease_expires_but_not_early() {
        for (values, ttl, expected) in [(["a", ""], 2, 0), (["a", ""], 3, 1), (["a", "a"], 2, 1)] {
            let (mut record, ttl) = (history("k", &values), Duration::from_secs(ttl));
            record.branches[0].leases.push(Lease { key: "k".into(), ttl, renewed: Duration::ZERO });
            assert_eq!(violations(check, &record), expected);
        }
    }
}

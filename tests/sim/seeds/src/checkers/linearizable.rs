//! The store is linearizable. Revisions give the order, so nothing is searched: each response matches the history at its revision,
//! and that revision is no older than any that was known when the request was sent.

use crate::record::{Findings, Operation, Record, Request};

pub fn check(record: &Record, findings: &mut Findings) {
    for (old, new) in record.branches.iter().zip(record.branches.iter().skip(1)) {
        findings.require(new.initial_revision > old.last_revision(), new.started, "the restore", || {
            format!("it went back from revision {} to {}", old.last_revision(), new.initial_revision)
        });
    }
    for branch in &record.branches {
        let completed = || branch.operations.iter().filter_map(|op| Some((op, op.response.as_ref()?)));
        let mut known: Vec<_> = completed().map(|(op, response)| (op.ended, response.revision)).collect();
        known.extend(branch.revisions.iter().map(|revision| (revision.at, revision.number)));
        known.sort();
        let (mut known, mut newest) = (known.into_iter().peekable(), branch.initial_revision);
        for (Operation { member, sent, ended, key, request, .. }, response) in completed() {
            while let Some((_, revision)) = known.next_if(|(at, _)| at < sent) {
                newest = newest.max(revision);
            }
            let read = response.revision - i64::from(response.wrote);
            findings.require(read >= newest, *ended, key, || {
                format!("{member} ran {request:?} on revision {read}, after revision {newest} was known")
            });
            // The last revisions before a restore may have reached no watch.
            if findings.exempts(read > branch.last_revision(), "unobserved revision") {
                continue;
            }
            let stored = branch.value_at(key, read).map(|stored| (stored.revision, stored.bytes.clone()));
            let writes = match request {
                Request::Get => false,
                Request::Put { .. } => true,
                Request::Delete => stored.is_some(),
                Request::CompareAndSwap { revision, .. } => *revision == stored.as_ref().map_or(0, |stored| stored.0),
            };
            findings.require(response.found == stored && response.wrote == writes, *ended, key, || {
                format!("{member} returned {response:?} for {request:?}, but the history has {stored:?}")
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::test_records::{history, violations};
    use crate::record::Response;

    #[test]
    fn a_read_is_neither_stale_nor_wrong() {
        for (revision, value, expected) in [(2, "b", 0), (1, "a", 1), (2, "a", 1)] {
            let (mut record, at) = (history("", &["a", "b"]), std::time::Duration::from_secs(3));
            let response = Some(Response { revision, wrote: false, found: Some((revision, value.into())) });
            record.branches[0].operations.push(Operation { sent: at, ended: at, response, ..Operation::default() });
            assert_eq!(violations(check, &record), expected);
        }
    }
}

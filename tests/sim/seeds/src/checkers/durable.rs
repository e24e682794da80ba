//! An acknowledged write is in the history once, a refused one never, and any other at most once. At the end, every member holds
//! what that history leads to. A restore returns to a state of that history.

use std::collections::BTreeMap;

use crate::record::{Branch, Findings, MemberContent, Operation, Record, Request, Versions};

pub fn check(record: &Record, findings: &mut Findings) {
    record.branches.windows(2).for_each(|pair| check_restore(&pair[0], &pair[1], findings));
    for (index, branch) in record.branches.iter().enumerate() {
        let mut written: BTreeMap<_, Vec<i64>> = BTreeMap::new();
        for (revision, change) in branch.changes() {
            let value = change.after.as_ref().map(|stored| &stored.bytes[..]);
            written.entry((&change.key, value)).or_default().push(revision.number);
        }
        let is_rolled_back = |revision| index + 1 < record.branches.len() && revision > branch.last_revision();
        for Operation { member, sent, key, request, response, .. } in &branch.operations {
            let value = match request {
                Request::Get => continue,
                Request::Delete => None,
                Request::Put { value } | Request::CompareAndSwap { value, .. } => Some(value.as_bytes()),
            };
            let found = written.get(&(key, value)).map_or(&[][..], Vec::as_slice);
            let acknowledged = response.as_ref().filter(|response| response.wrote).map(|response| response.revision);
            if findings.exempts(value.is_none() && acknowledged.is_none(), "deletion without a known effect") {
                continue;
            }
            let is_kept = acknowledged.is_none_or(|revision| {
                found.contains(&revision) || findings.exempts(is_rolled_back(revision), "unobserved before a restore")
            });
            let allowed = usize::from(response.is_none() || acknowledged.is_some());
            findings.require(is_kept && (value.is_none() || found.len() <= allowed), *sent, key, || {
                format!("{member} acknowledged {request:?} at {acknowledged:?}, and the history has it at {found:?}")
            });
        }
        for content in &branch.contents {
            if findings.exempts(content.revision > branch.last_revision(), "unobserved revision") {
                continue;
            }
            check_content(branch, content, findings);
        }
    }
}

/// Compares the keys outside `/registry/`, which a restore does not rewrite.
fn check_restore(old: &Branch, new: &Branch, findings: &mut Findings) {
    let kept = new.initial.values().map(|stored| stored.revision).filter(|revision| *revision <= old.last_revision());
    let newest = kept.max().unwrap_or(old.last_revision());
    let difference = |revision| {
        let keys = old.last.keys().chain(new.initial.keys());
        keys.filter(|key| !key.starts_with("/registry/")).find(|key| {
            old.value_at(key, revision).map(|stored| &stored.bytes) != new.initial.get(*key).map(|stored| &stored.bytes)
        })
    };
    // The snapshot's last revisions may have been deletions.
    let holds = (newest..=old.last_revision()).any(|revision| difference(revision).is_none());
    findings.require(holds, new.started, difference(newest).map_or("", |key| key), || {
        format!("the restored state matches no revision from {newest} on")
    });
}

fn check_content(branch: &Branch, content: &MemberContent, findings: &mut Findings) {
    let mut expected: Versions = branch.initial.iter().map(|(key, stored)| (key.clone(), stored.revision)).collect();
    for (revision, change) in branch.changes().take_while(|(revision, _)| revision.number <= content.revision) {
        match change.after {
            Some(_) => expected.insert(change.key.clone(), revision.number),
            None => expected.remove(&change.key),
        };
    }
    let versions = |key| (content.versions.get(key), expected.get(key));
    let wrong = expected.keys().chain(content.versions.keys()).find(|key| versions(*key).0 != versions(*key).1);
    findings.require(wrong.is_none(), branch.ended, wrong.map_or("", |key| key), || {
        let (found, expected) = wrong.map(versions).unwrap_or_default();
        format!("{} has it at revision {found:?}, and the history at {expected:?}", content.member)
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::test_records::{history, violations};
    use crate::record::Response;

    #[test]
    fn a_restore_returns_to_an_earlier_state() {
        for (value, expected) in [("a", 0), ("c", 1), ("", 1)] {
            let mut record = history("k", &["a", "b"]);
            record
                .branches
                .push(Branch { initial: history("k", &[value]).branches.remove(0).last, ..Branch::default() });
            assert_eq!(violations(check, &record), expected);
        }
    }

    #[test]
    fn a_write_is_neither_lost_nor_repeated() {
        for (values, last, expected) in [(["a", "b"], 2, 0), (["b", "c"], 2, 1), (["a", "a"], 2, 1), (["a", "b"], 1, 1)]
        {
            let mut record = history("", &values);
            let (request, versions) = (Request::Put { value: "a".into() }, [(String::new(), last)].into());
            let response = Some(Response { revision: 1, wrote: true, found: None });
            record.branches[0].operations.push(Operation { request, response, ..Operation::default() });
            record.branches[0].contents.push(MemberContent { revision: 2, versions, ..MemberContent::default() });
            assert_eq!(violations(check, &record), expected);
        }
    }
}

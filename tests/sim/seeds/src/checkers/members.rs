//! The members agree: their contents have the same hash, none reports corruption, and no term has two leaders.

use std::collections::BTreeMap;

use crate::record::{Findings, MemberStatus, Record};

pub fn check(record: &Record, findings: &mut Findings) {
    for branch in &record.branches {
        let mut leaders = BTreeMap::new();
        for MemberStatus { member, at, term, is_leader, errors } in &branch.members {
            findings.require(!errors.iter().any(|error| error.contains("CORRUPT")), *at, member, || errors.join("; "));
            if *is_leader {
                let first = *leaders.entry(term).or_insert(member);
                findings.require(first == member, *at, member, || format!("it leads term {term}, as {first} did"));
            }
        }
        for (one, other) in branch.contents.iter().zip(branch.contents.iter().skip(1)) {
            findings.require(one.hash == other.hash, branch.ended, &one.member, || {
                format!("its hash at revision {} differs from that of {}", one.revision, other.member)
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::test_records::{history, violations};
    use crate::record::MemberContent;

    #[test]
    fn members_have_one_hash_and_one_leader() {
        for (other, hash, error, expected) in
            [("a", 0, "", 0), ("b", 0, "", 1), ("a", 1, "", 1), ("a", 0, "CORRUPT", 2)]
        {
            let mut record = history("", &[]);
            for (member, hash) in [("a", (0, 0)), (other, (hash, 0))] {
                let (member, errors) = (member.to_owned(), vec![error.to_owned()]);
                record.branches[0].members.push(MemberStatus { member, is_leader: true, errors, ..Default::default() });
                record.branches[0].contents.push(MemberContent { hash, ..Default::default() });
            }
            assert_eq!(violations(check, &record), expected);
        }
    }
}

//! No deposed leader writes: when a leader's write is applied, its lock is still the one that it acquired.

use crate::record::{FencedWrite, Findings, Record};

pub fn check(record: &Record, findings: &mut Findings) {
    for FencedWrite { server, lock, epoch, revision } in &record.fenced_writes {
        let key = format!("/registry/raftsman.io/claims/{lock}");
        let is_observed = record.branches.iter().any(|branch| branch.revision(*revision).is_some());
        if findings.exempts(!is_observed, "unobserved revision") {
            continue;
        }
        for branch in &record.branches {
            let Some(written) = branch.revision(*revision) else { continue };
            let held = branch.value_at(&key, *revision).map(|stored| stored.revision);
            findings.require(held == Some(*epoch), written.at, &written.changes[0].key, || {
                format!("{server} wrote revision {revision} in epoch {epoch} of {lock}, whose epoch was {held:?}")
            });
        }
    }
    if record.fenced_writes.is_empty()
        && let Some(run) = record.runs.first()
    {
        findings.require(false, run.started, &run.pod_uid, || "it ran, but no leader has logged a write".to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::test_records::{history, violations};

    #[test]
    fn only_the_latest_epoch_writes() {
        for (epoch, expected) in [(2, 0), (1, 1)] {
            let mut record = history("/registry/raftsman.io/claims/scheduler", &["a", "b"]);
            record.branches[0].push(Default::default(), [("pod".to_owned(), None)]);
            record.fenced_writes.push(FencedWrite { server: "a".into(), lock: "scheduler".into(), epoch, revision: 3 });
            assert_eq!(violations(check, &record), expected);
        }
    }
}

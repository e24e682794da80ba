//! No Pod is alive twice. It runs on one node, each start of a container happens once, and nothing of it runs after the API has
//! shown it as finished or removed, which is what allows a replacement. A container that is frozen by then must never be thawed.
//!
//! Of the two documented fencing gaps only the paused host can occur, because simulated containers have no shim to kill.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::core_v1::Pod;

use crate::record::{Branch, ContainerRun, Entry, Event, Findings, Record};

/// How long a host may run its containers after a pause.
const RESUME_GAP: Duration = Duration::from_secs(1);

pub fn check(record: &Record, findings: &mut Findings) {
    let mut runs: BTreeMap<&str, Vec<&ContainerRun>> = BTreeMap::new();
    for run in &record.runs {
        let earlier = runs.entry(&run.pod_uid).or_default();
        let conflict = earlier.iter().find(|first| repeats(first, run) && !is_rolled_back(record, first, run));
        if conflict.is_none() && earlier.iter().any(|first| repeats(first, run)) {
            findings.exempt("repeated after a restore");
        } else {
            findings.require(conflict.is_none(), run.started, &run.pod_uid, || format!("{run:?} repeats {conflict:?}"));
        }
        earlier.push(run);
    }
    for branch in &record.branches {
        for (revision, change) in branch.changes() {
            let Some(pod) = change.before::<Pod>().filter(|pod| !is_finished(pod)) else { continue };
            if change.after::<Pod>().is_some_and(|pod| !is_finished(pod)) {
                continue;
            }
            let state = change.after::<Pod>().map_or("removed", phase);
            let runs = runs.get(uid(pod)).map_or(&[][..], Vec::as_slice);
            if state == "Succeeded" {
                findings.require(!runs.is_empty(), revision.at, &change.key, || {
                    "it has succeeded without running".to_owned()
                });
            }
            for run in runs.iter().filter(|run| run.started < branch.ended) {
                // A restore may bring the Pod back, and remove its replacement.
                let is_restored = record.branches.last().is_some_and(|last| last.started > branch.started);
                let has_ended = run.stands_still(revision.at, if is_restored { branch.ended } else { Duration::MAX });
                let was_paused = !has_ended && record.journal.iter().any(|entry| ends_on_resume(run, entry));
                if findings.exempts(was_paused, "paused host") {
                    continue;
                }
                findings.require(has_ended, revision.at, &change.key, || format!("it is {state}, but alive: {run:?}"));
            }
        }
    }
    let Some(branch) = record.branches.last() else { return };
    for run in record.runs.iter().filter(|run| run.ended.is_none() && run.started < branch.started) {
        let exists = branch.last.values().filter_map(|stored| stored.object()).any(|pod| uid(pod) == run.pod_uid);
        findings.require(exists, branch.ended, &run.pod_uid, || format!("a restore has removed the Pod of {run:?}"));
    }
}

fn repeats(first: &ContainerRun, second: &ContainerRun) -> bool {
    let follows = first.number < second.number && first.ended.is_some_and(|ended| ended <= second.started);
    first.node != second.node || (first.container == second.container && !follows)
}

/// Whether a restore has undone the Pod's binding, or has brought it back after its node had deleted its records.
fn is_rolled_back(record: &Record, first: &ContainerRun, second: &ContainerRun) -> bool {
    let is_it = |pod: &&Pod| uid(pod) == first.pod_uid;
    let undoes = |(old, new): (&Branch, &Branch)| {
        let Some(pod) = new.initial.values().filter_map(|stored| stored.object()).find(is_it) else { return false };
        let was_removed = !old.last.values().filter_map(|stored| stored.object()).any(|pod| is_it(&pod));
        let is_unbound = pod.spec.as_ref().is_none_or(|spec| spec.node_name.is_empty());
        new.started < second.started && (is_unbound || (was_removed && first.started < new.started))
    };
    record.branches.iter().zip(record.branches.iter().skip(1)).any(undoes)
}

fn ends_on_resume(run: &ContainerRun, entry: &Entry) -> bool {
    matches!(&entry.event, Event::Resumed { machine } if *machine == run.node)
        && run.ended.is_some_and(|ended| ended.abs_diff(entry.at) < RESUME_GAP)
}

fn uid(pod: &Pod) -> &str {
    pod.metadata.as_ref().map_or("", |metadata| &metadata.uid)
}

fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().map_or("", |status| &status.phase)
}

fn is_finished(pod: &Pod) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::test_records::{history, violations};
    use crate::record::Stored;

    #[test]
    fn a_restart_is_new_on_the_same_node_and_ends_before_the_pod() {
        for (node, number, ended, expected) in [("", 1, 5, 0), ("n2", 1, 5, 1), ("", 0, 5, 1), ("", 1, 6, 1)] {
            let (mut record, at) = (history("", &[]), Duration::from_secs);
            record.branches[0].push(at(0), [("pod".to_owned(), Some(Stored::of(Pod::default())))]);
            record.branches[0].push(at(5), [("pod".to_owned(), None)]);
            let first = ContainerRun { ended: Some(at(1)), ..ContainerRun::default() };
            let (node, ended) = (node.to_owned(), Some(at(ended)));
            record.runs = vec![first.clone(), ContainerRun { node, number, started: at(2), ended, ..first }];
            assert_eq!(violations(check, &record), expected);
        }
    }

    #[test]
    fn a_container_outlives_its_pod_only_while_it_stays_frozen() {
        let at = Duration::from_secs;
        for (freezes, expected) in [
            (vec![(4, None)], 0),
            (vec![(1, Some(2)), (4, None)], 0),
            (vec![(6, None)], 1),
            (vec![(1, Some(2))], 1),
            (vec![(4, Some(7)), (8, None)], 1),
        ] {
            let mut record = history("", &[]);
            record.branches[0].push(at(0), [("pod".to_owned(), Some(Stored::of(Pod::default())))]);
            record.branches[0].push(at(5), [("pod".to_owned(), None)]);
            let freezes = freezes.into_iter().map(|(frozen, thawed)| (at(frozen), thawed.map(at))).collect();
            record.runs = vec![ContainerRun { ended: Some(at(9)), freezes, ..ContainerRun::default() }];
            assert_eq!(violations(check, &record), expected, "{:?}", record.runs);
        }
    }

    #[test]
    fn a_removed_pod_may_be_thawed_only_after_a_restore() {
        let at = Duration::from_secs;
        for (thawed, expected) in [(99, 1), (101, 0)] {
            let mut record = history("", &[]);
            record.branches[0].push(at(0), [("pod".to_owned(), Some(Stored::of(Pod::default())))]);
            record.branches[0].push(at(5), [("pod".to_owned(), None)]);
            record.branches.push(Branch { started: at(100), ended: at(200), ..Branch::default() });
            let freezes = [(at(4), Some(at(thawed)))].into();
            record.runs = vec![ContainerRun { ended: Some(at(150)), freezes, ..ContainerRun::default() }];
            assert_eq!(violations(check, &record), expected, "{thawed}");
        }
    }
}

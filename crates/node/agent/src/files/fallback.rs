//! After an attempt has failed right after resuming, its task tries the parent of its checkpoint, and then the newest settled one.
//!
//! The servers count those failures in the record of the current checkpoint. If every candidate fails, no checkpoint was at fault,
//! and further attempts start from the current one again. So does a retry of the Job.
//!
//! A rank also fails when it loses a peer, which its node cannot tell from a bad checkpoint. So a gang tries the current one twice.

use proto::raftsman_v1::{CheckpointFallback, TaskResult};

use super::ledger::Blame;

/// The checkpoint to start with, and what a failure would mean. `chain` begins with the current checkpoint.
pub fn choose<'a>(chain: &[&'a TaskResult], job_uid: &str, is_gang: bool) -> (Option<&'a TaskResult>, Option<Blame>) {
    let Some(&current) = chain.first() else { return (None, None) };
    let origin = current.checkpoint.clone().unwrap_or_default();
    let find = |id: &str| chain.iter().copied().find(|link| link.id == id);
    let parent = find(&origin.parent);
    // A bug that always strikes after a certain save would otherwise repeat the work before it, and use no retry.
    let is_redone = !origin.skipped.is_empty() && origin.copy == 0 && origin.job_uid == job_uid;
    // So would a rank that always fails at once, while its peer saves.
    let is_blamer = |fallback: &CheckpointFallback| origin.gang.is_some_and(|gang| gang.id == fallback.attempt);
    if is_redone || parent.and_then(|parent| parent.fallback.as_ref()).is_some_and(is_blamer) {
        return (Some(current), None);
    }
    let mut candidates = vec![Some(current)];
    candidates.extend(parent.map(Some));
    // What a program has left at its own exit may be days of work, and is rarely torn.
    if origin.parent.is_empty() && (origin.copy > 0 || origin.unsettled) {
        candidates.push(None);
    }
    candidates.extend(find(&origin.settled).filter(|_| origin.settled != origin.parent).map(Some));
    if is_gang && candidates.len() > 1 {
        candidates.insert(0, Some(current));
    }
    let fallback = current.fallback.as_ref().filter(|fallback| fallback.job_uid == job_uid);
    let failures = fallback.map_or(0, |fallback| fallback.failures);
    match candidates.get(failures as usize) {
        Some(start) if candidates.len() > 1 => {
            let has_older = failures as usize + 1 < candidates.len();
            (*start, Some(Blame { id: current.id.clone(), failures: failures + 1, has_older }))
        }
        _ => (Some(current), None),
    }
}

#[cfg(test)]
mod tests {
    use proto::raftsman_v1::{CheckpointOrigin, GangAttempt};

    use super::*;

    /// The start of each attempt while all fail, with `+` if its failure is free.
    fn starts(parent: &str, settled: &str, copy: u32, job_uid: &str) -> String {
        starts_of(false, parent, settled, copy, job_uid)
    }

    fn starts_of(is_gang: bool, parent: &str, settled: &str, copy: u32, job_uid: &str) -> String {
        let origin = CheckpointOrigin { parent: parent.into(), settled: settled.into(), copy, ..Default::default() };
        let link = |id: &str| TaskResult { id: id.into(), ..TaskResult::default() };
        let mut current = TaskResult { checkpoint: Some(origin), ..link("c") };
        let older = [link("p"), link("s")];
        let mut attempt = || {
            let (start, blame) = choose(&[&current, &older[0], &older[1]], job_uid, is_gang);
            let free = if blame.as_ref().is_some_and(|blame| blame.has_older) { "+" } else { "" };
            let text = format!("{}{free}", start.map_or("empty", |start| &start.id));
            if let Some(blame) = blame {
                current.fallback =
                    Some(CheckpointFallback { job_uid: "job".into(), failures: blame.failures, attempt: 0 });
            }
            text
        };
        [attempt(), attempt(), attempt(), attempt()].join(" ")
    }

    #[test]
    fn each_older_checkpoint_is_tried_once_and_then_the_current_one_stays() {
        assert_eq!(starts("p", "s", 3, "job"), "c+ p+ s c");
        assert_eq!(starts("p", "p", 3, "job"), "c+ p c c");
        assert_eq!(starts("", "", 1, "job"), "c+ empty c c");
        assert_eq!(starts("", "", 0, "job"), "c c c c");
        assert_eq!(starts("evicted", "", 3, "job"), "c c c c");
        assert_eq!(starts("p", "s", 3, "retry"), "c+ c+ c+ c+", "the failures of another Job do not count");
    }

    #[test]
    fn what_a_fallback_has_left_at_its_exit_causes_no_further_fallback() {
        for (skipped, copy, job, is_free) in
            [("", 0, "job", true), ("c", 0, "job", false), ("c", 1, "job", true), ("c", 0, "retry", true)]
        {
            let origin = CheckpointOrigin {
                parent: "p".into(),
                skipped: skipped.into(),
                copy,
                job_uid: "job".into(),
                ..CheckpointOrigin::default()
            };
            let current = TaskResult { checkpoint: Some(origin), ..TaskResult::default() };
            let parent = TaskResult { id: "p".into(), ..TaskResult::default() };
            assert_eq!(choose(&[&current, &parent], job, false).1.is_some(), is_free, "{skipped} {copy} {job}");
        }
    }

    #[test]
    fn a_gang_tries_its_current_checkpoint_twice() {
        assert_eq!(starts_of(true, "p", "s", 3, "job"), "c+ c+ p+ s");
        assert_eq!(starts_of(true, "p", "p", 3, "job"), "c+ c+ p c");
        assert_eq!(starts_of(true, "", "", 0, "job"), "c c c c");
    }

    #[test]
    fn a_rank_that_always_fails_while_its_peer_saves_uses_retries() {
        for (failed_attempt, is_free) in [(4, true), (5, false)] {
            let gang = Some(GangAttempt { id: 5, ..GangAttempt::default() });
            let origin = CheckpointOrigin { parent: "p".into(), gang, ..CheckpointOrigin::default() };
            let current = TaskResult { checkpoint: Some(origin), ..TaskResult::default() };
            let fallback = Some(CheckpointFallback { attempt: failed_attempt, ..CheckpointFallback::default() });
            let parent = TaskResult { id: "p".into(), fallback, ..TaskResult::default() };
            assert_eq!(choose(&[&current, &parent], "job", true).1.is_some(), is_free);
        }
    }
}

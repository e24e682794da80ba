//! After an attempt has failed right after resuming, its task tries the parent of its checkpoint, and then the newest settled one.
//!
//! The servers count those failures in the record of the current checkpoint. If every candidate fails, no checkpoint was at fault,
//! and further attempts start from the current one again. So does a retry of the Job.

use proto::raftsman_v1::TaskResult;

use super::ledger::Blame;

/// The checkpoint to start with, and what a failure would mean. `chain` begins with the current checkpoint.
pub fn choose<'a>(chain: &[&'a TaskResult], job_uid: &str) -> (Option<&'a TaskResult>, Option<Blame>) {
    let Some(&current) = chain.first() else { return (None, None) };
    let origin = current.checkpoint.clone().unwrap_or_default();
    let find = |id: &str| chain.iter().copied().find(|link| link.id == id);
    let mut candidates = vec![Some(current)];
    candidates.extend(find(&origin.parent).map(Some));
    // What a program has left at its own exit may be days of work, and is rarely torn.
    if origin.parent.is_empty() && (origin.copy > 0 || origin.unsettled) {
        candidates.push(None);
    }
    candidates.extend(find(&origin.settled).filter(|_| origin.settled != origin.parent).map(Some));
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
    use proto::raftsman_v1::{CheckpointFallback, CheckpointOrigin};

    use super::*;

    /// The start of each attempt while all fail, with `+` if its failure is free.
    fn starts(parent: &str, settled: &str, copy: u32, job_uid: &str) -> String {
        let origin = CheckpointOrigin { parent: parent.into(), settled: settled.into(), copy, ..Default::default() };
        let link = |id: &str| TaskResult { id: id.into(), ..TaskResult::default() };
        let mut current = TaskResult { checkpoint: Some(origin), ..link("c") };
        let older = [link("p"), link("s")];
        let mut attempt = || {
            let (start, blame) = choose(&[&current, &older[0], &older[1]], job_uid);
            let free = if blame.as_ref().is_some_and(|blame| blame.has_older) { "+" } else { "" };
            let text = format!("{}{free}", start.map_or("empty", |start| &start.id));
            if let Some(blame) = blame {
                current.fallback = Some(CheckpointFallback { job_uid: "job".into(), failures: blame.failures });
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
}

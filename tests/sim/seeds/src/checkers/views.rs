//! At the end, the CLI, the console and the metrics show the same verdicts, and those fit what really ran.

use std::collections::BTreeMap;

use super::night::{FAILURES, Night};
use crate::object::Object;
use crate::record::{Event, Findings, Record};

pub fn check(record: &Record, findings: &mut Findings) {
    let mut views: BTreeMap<&str, Vec<(&str, &str)>> = BTreeMap::new();
    for entry in &record.journal {
        if let Event::View { source, uid, verdict } = &entry.event {
            views.entry(uid).or_default().push((source, verdict));
        }
    }
    let Some(night) = Night::of(record, findings) else { return };
    let ended = record.branches[0].ended;
    for (uid, mut shown) in views {
        let gauge =
            shown.iter().position(|(source, _)| *source == "last_run_failed").map(|index| shown.remove(index).1);
        let verdict = shown[0].1;
        let (object, is_true) = if let Some(run) = night.run(uid) {
            (run.job, run.ended.map(|_| run.may_be(&[verdict])))
        } else if let Some(cron_job) = night.cron_jobs.get(uid) {
            let is_failing = FAILURES.contains(&verdict);
            let expected = if is_failing || verdict == "Rejected" { "1" } else { "0" };
            findings.require(gauge.unwrap_or("0") == expected, ended, cron_job.object.name(), || {
                format!("last_run_failed is {gauge:?}, but the verdict is {verdict:?}")
            });
            let fits = || night.is_failing(uid, i64::MAX).map(|truth| truth == is_failing);
            (cron_job.object, if verdict == "Rejected" { Some(may_have_rejected_jobs(record)) } else { fits() })
        } else {
            findings.exempt("unknown Job or CronJob");
            continue;
        };
        findings.require(shown.iter().all(|(_, other)| *other == verdict), ended, object.name(), || {
            format!("views differ: {shown:?}")
        });
        let Some(is_true) = is_true else {
            findings.exempt("unfinished, or a race decides the verdict");
            continue;
        };
        findings.require(is_true, ended, object.name(), || {
            let runs = night.runs_of(uid).chain(night.run(uid)).map(|run| (run.job.name(), &run.verdicts));
            format!("{shown:?} does not fit what ran: {:?}", Vec::from_iter(runs))
        });
    }
}

/// A quota forbids Jobs, and so does the store's alarm for full disks.
fn may_have_rejected_jobs(record: &Record) -> bool {
    let had_quota = record.branches[0].changes().any(|(_, change)| change.key.ends_with("/no-jobs"));
    had_quota || record.journal.iter().any(|entry| matches!(entry.event, Event::Fault { kind: "full disk", .. }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::night::fixtures::Script;

    #[test]
    fn only_a_fault_that_refuses_writes_explains_a_rejected_run() {
        for (kind, expected) in [("full disk", &[][..]), ("kill", &["does not fit"])] {
            let mut script = Script::new();
            script.note(Event::Fault { kind, detail: String::new() });
            for (source, verdict) in [("cron list", "Rejected"), ("last_run_failed", "1")] {
                script.note(Event::View { source, uid: "cron".to_owned(), verdict: verdict.to_owned() });
            }
            script.expect(check, expected);
        }
    }

    #[test]
    fn a_backfill_must_not_hide_a_failure_in_any_view() {
        for (shown, expected) in [
            (["Failed", "Failed", "1"], &[][..]),
            (["Failed", "Succeeded", "1"], &["views differ"]),
            (["Failed", "Failed", "0"], &["last_run_failed"]),
            (["Succeeded", "Succeeded", "0"], &["does not fit"]),
        ] {
            let mut script = Script::new();
            script.day(20, "BackoffLimitExceeded");
            script.day(10, "Complete");
            for (source, verdict) in ["cron list", "console", "last_run_failed"].into_iter().zip(shown) {
                script.note(Event::View { source, uid: "cron".to_owned(), verdict: verdict.to_owned() });
            }
            script.expect(check, expected);
        }
    }
}

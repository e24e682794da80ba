//! The runs of CronJobs that count as failed although no Job has failed: the time was missed or skipped, or the Job was
//! replaced or deleted before it finished.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde_json::Value;

use super::replay::{Step, Write, json};
use super::schedules::settled;
use crate::object::Object;
use crate::record::Branch;

/// The workloads use a name in only one namespace.
#[derive(Default)]
pub struct LostRuns<'a> {
    gaps: Vec<Gap<'a>>,
    /// The last version of each run that was removed unfinished, by name.
    removed: BTreeMap<&'a str, &'a Value>,
    /// The names of the Jobs that have succeeded.
    succeeded: BTreeSet<&'a str>,
    /// The UID of a dependent, and a run that had succeeded before it was created, as by a backfill.
    repaired: BTreeSet<(&'a str, &'a str)>,
}

/// The times that one write has given up. `schedules` checks that it was allowed to.
struct Gap<'a> {
    cron_job: &'a Value,
    times: RangeInclusive<i64>,
    /// The Jobs that existed then. The same write may have started the last of the times.
    jobs: BTreeSet<&'a str>,
}

fn given_up(cron_job: &Value) -> i64 {
    cron_job.number("status.counts.missed") + cron_job.number("status.counts.skipped")
}

impl<'a> LostRuns<'a> {
    /// Forgets what the restore at the start of this branch has undone.
    pub fn restore(&mut self, branch: &Branch) {
        let restored = |uid: &str| branch.initial.values().map(|stored| json(stored)).find(|it| it.uid() == uid);
        self.gaps.retain(|gap| restored(gap.cron_job.uid()).is_none_or(|it| given_up(it) >= given_up(gap.cron_job)));
        self.removed.retain(|_, job| restored(job.uid()).is_none());
        self.succeeded.clear();
    }

    pub fn follow(&mut self, step: &Step<'a>) {
        for Write { old, new, .. } in step.writes("CronJob") {
            if !old.is_null() && given_up(new) > given_up(old) {
                let jobs = step.all("Job").map(Object::original_name).collect();
                self.gaps.push(Gap { cron_job: new, times: settled(old) + 1..=settled(new), jobs });
            }
        }
        for Write { old, new, .. } in step.writes("Job") {
            if old.is_null() {
                let names = new.list("spec.dependsOn").iter().map(|on| on.text("name"));
                self.repaired.extend(names.filter(|name| self.succeeded.contains(name)).map(|name| (new.uid(), name)));
            }
            if new.result() == Some("Complete") {
                self.succeeded.insert(new.original_name());
            } else if new.is_null() && old.result().is_none() {
                self.removed.insert(old.original_name(), old);
            }
        }
    }

    /// The lost run that meets this dependency of the Job: its last version, or `null` if it had no Job.
    pub fn meeting(&self, job: &Value, dependency: &Value) -> Option<&'a Value> {
        let (name, cron_job) = (dependency.text("name"), dependency["cronJob"].as_str()?);
        match dependency.text("condition") {
            "Finished" => {}
            "Failed" if !self.repaired.contains(&(job.uid(), name)) => {}
            _ => return None,
        }
        self.removed.get(name).copied().or_else(|| {
            let number: i64 = name.rsplit_once('-')?.1.parse().ok()?;
            let mut gaps = self.gaps.iter().filter(|gap| gap.cron_job.name() == cron_job && !gap.jobs.contains(name));
            // The name of a run counts seconds or minutes.
            gaps.any(|gap| gap.times.contains(&number) || gap.times.contains(&(number * 60))).then_some(&Value::Null)
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::checkers::dependencies;
    use crate::checkers::replay::fixtures::{job, object};
    use crate::checkers::test_records::{history, violations};
    use crate::record::{Record, Stored};

    type Put = (String, Option<Stored>);

    /// The run for second 30.
    const RUN: &str = "extract-1893456030";

    fn cron_job(name: &str, second: u32, counter: &str, count: u32) -> Put {
        let status = json!({"settledTime": format!("2030-01-01T00:00:{second:02}Z"), "counts": {counter: count}});
        object("CronJob", name, "", json!({"status": status}))
    }

    fn missed() -> Put {
        cron_job("extract", 30, "missed", 1)
    }

    fn removal() -> Put {
        (RUN.to_owned(), None)
    }

    fn record<const N: usize>(writes: [Put; N]) -> Record {
        let mut record = history("", &[]);
        for write in ["extract", "other"].map(|name| cron_job(name, 0, "missed", 0)).into_iter().chain(writes) {
            record.branches[0].push(Default::default(), [write]);
        }
        record
    }

    fn may_start(condition: &str, mut record: Record) -> bool {
        let spec = json!({"dependsOn": [{"cronJob": "extract", "name": RUN, "condition": condition}]});
        for write in [object("Job", "next", "", json!({"spec": spec})), object("Pod", "p", "next", json!({}))] {
            record.branches.last_mut().unwrap().push(Default::default(), [write]);
        }
        violations(dependencies::check, &record) == 0
    }

    #[test]
    fn a_handler_starts_only_if_its_own_time_was_given_up() {
        assert!(may_start("Failed", record([missed()])));
        assert!(may_start("Finished", record([cron_job("extract", 45, "skipped", 3)])));
        assert!(!may_start("Complete", record([missed()])));
        for (case, record) in [
            ("still to come", record([])),
            ("an earlier time", record([cron_job("extract", 29, "missed", 1)])),
            ("a later time", record([cron_job("extract", 30, "started", 1), cron_job("extract", 45, "missed", 1)])),
            ("another CronJob", record([cron_job("other", 30, "missed", 1)])),
            ("started", record([job(RUN, "Admitted"), missed()])),
            ("backfilled", record([missed(), job(RUN, "Complete")])),
        ] {
            assert!(!may_start("Failed", record), "{case}");
        }
    }

    #[test]
    fn a_handler_starts_only_if_its_run_was_removed_unfinished() {
        assert!(may_start("Failed", record([job(RUN, "Admitted"), removal()])));
        assert!(!may_start("Complete", record([job(RUN, "Admitted"), removal()])));
        assert!(!may_start("Failed", record([job(RUN, "Admitted")])));
        assert!(!may_start("Failed", record([job(RUN, "Admitted"), job(RUN, "Complete"), removal()])));
    }

    #[test]
    fn a_loss_that_a_restore_has_undone_starts_no_handler() {
        for (mut lost, mut snapshot, expected) in [
            (record([missed()]), record([missed()]), true),
            (record([missed()]), record([]), false),
            (record([job(RUN, "Admitted"), removal()]), record([job(RUN, "Admitted")]), false),
        ] {
            lost.branches.push(Branch { initial: snapshot.branches.remove(0).last, ..Branch::default() });
            assert_eq!(may_start("Failed", lost), expected);
        }
    }
}

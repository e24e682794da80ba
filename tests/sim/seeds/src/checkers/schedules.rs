//! Each scheduled time of a CronJob is started once, or counted as missed or skipped for a reason that its policy allows.

use std::collections::BTreeMap;

use chrono::DateTime;
use croner::Cron;
use serde_json::Value;

use super::replay::{Step, Write, clock_errors, json, replay};
use crate::object::{Object, unix_time};
use crate::record::{Findings, Record};

pub fn check(record: &Record, findings: &mut Findings) {
    for branch in &record.branches {
        // The last version of each run, by CronJob and time.
        let initial = branch.initial.values().map(|stored| json(stored));
        let mut runs: BTreeMap<_, _> = initial.filter_map(|job| Some((run_of(job)?, job))).collect();
        replay(branch, |step| {
            for cron_job in step.writes("CronJob").filter(|it| it.old.uid() == it.new.uid()) {
                let latest_clock = unix_time(step.at) + clock_errors(record, step.at).1;
                check_progress(step, cron_job, latest_clock, findings);
            }
            for job in step.writes("Job") {
                let Some(run) = run_of(job.new) else { continue };
                let earlier = runs.insert(run, job.new);
                if job.old.is_null() {
                    let cron_job = step.writes("CronJob").find(|it| it.new.uid() == run.0).map(|it| it.old);
                    // The documented gap: a run that was deleted before its result was recorded can start again.
                    let is_gap = |it: &Value| {
                        is_set_back(it) && it.list("status.runs").iter().all(|run| run["name"] != job.new.name())
                    };
                    if findings.exempts(earlier.is_some() && cron_job.is_some_and(is_gap), "clock set back") {
                        continue;
                    }
                    let holds = cron_job.is_some() && earlier.is_none();
                    findings.require(holds, step.at, job.key, || {
                        "started twice, or not recorded in its CronJob".to_owned()
                    });
                }
            }
        });
    }
}

/// The CronJob's UID and the time, if the schedule has started this Job.
fn run_of(job: &Value) -> Option<(&str, i64)> {
    let is_by_user = job.has("status.retryOf") || job.annotation("cronjob.kubernetes.io/instantiate").is_string();
    let time = job.annotation("batch.kubernetes.io/cronjob-scheduled-timestamp").time("")?;
    (!is_by_user).then_some((job.owner(), time))
}

/// No time up to this one will start.
pub fn settled(cron_job: &Value) -> i64 {
    let fields = ["status.settledTime", "status.lastScheduleTime", "metadata.creationTimestamp"];
    fields.iter().find_map(|field| cron_job.time(field)).expect("an object has a creation time")
}

fn is_set_back(cron_job: &Value) -> bool {
    Some(settled(cron_job)) < cron_job.time("status.lastScheduleTime")
}

/// The first unsettled time, and the period. The workloads' schedules all have a constant one.
fn upcoming(cron_job: &Value) -> (i64, i64) {
    let schedule = cron_job.text("spec.schedule");
    let next = |after: i64| match schedule.strip_prefix("@every ") {
        Some(period) => after + period.trim_end_matches('s').parse::<i64>().expect("a period is in seconds"),
        None => {
            let cron: Cron = schedule.parse().expect("the schedule is valid");
            let after = DateTime::from_timestamp(after, 0).expect("the time is in range");
            cron.find_next_occurrence(&after, false).expect("the schedule never ends").timestamp()
        }
    };
    let first = next(settled(cron_job));
    (first, next(first) - first)
}

fn check_progress(step: &Step, write: Write, latest_clock: i64, findings: &mut Findings) {
    let Write { old, new, .. } = write;
    let [started, skipped, missed] =
        ["started", "skipped", "missed"].map(|it| write.increase(&format!("status.counts.{it}")));
    let (first, period) = upcoming(old);
    let passed = ((settled(new) - first).div_euclid(period) + 1).max(0);
    let time_of = |job: &Value| run_of(job).filter(|run| run.0 == new.uid()).map(|run| run.1);
    let created: Vec<i64> = step.created("Job").filter_map(|job| time_of(job.new)).collect();
    if [passed, started, skipped, missed] == [0; 4] && created.is_empty() {
        return;
    }
    // After the clock was set back, times that had passed before are not counted again.
    let catches_up = is_set_back(old) && Some(settled(new)) == old.time("status.lastScheduleTime");
    let may_recount = is_set_back(old) && created.is_empty();
    if catches_up || may_recount {
        findings.exempt("clock set back");
    }
    let gives_up = skipped + missed > 0 && !findings.exempts(old["spec"] != new["spec"], "given up by an edit");
    let mut require = |holds: bool, problem: &str| {
        findings.require(holds, step.at, write.key, || {
            format!("{problem}: of {passed} times from {first}, {started} started, {skipped} skipped, {missed} missed; Jobs for {created:?}")
        });
    };
    if !catches_up {
        require(started + skipped + missed == passed, "miscounted");
    }
    if !may_recount {
        require(started == created.len() as i64, "miscounted starts");
    }
    for time in &created {
        require((first..=settled(new)).contains(time) && (time - first) % period == 0, "started off schedule");
        require(*time <= latest_clock && !old.is_suspended(), "started early or while suspended");
        let default = if old.text("spec.concurrencyPolicy") == "Allow" { i64::MAX } else { 1 };
        let running =
            step.all("Job").filter(|job| job.owner() == new.uid() && job.result().is_none() && !job.is_deleting());
        let running = running.filter(|job| time_of(job).is_some() || job.number("status.active") > 0).count() as i64;
        require(
            running <= old.at("spec.maxConcurrentRuns").as_i64().unwrap_or(default),
            "exceeded the concurrency limit",
        );
    }
    if gives_up {
        let delay = latest_clock - (first + (skipped + missed - 1) * period);
        let never_waits = old.text("spec.catchUp") == "None";
        let deadline =
            old.at("spec.startingDeadlineSeconds").as_i64().unwrap_or(if never_waits { 60 } else { i64::MAX });
        let superseded = period * old.number("spec.catchUpLimit").max(1);
        require(delay >= deadline.min(superseded) || (never_waits && skipped > 0), "gave up too early");
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::checkers::replay::fixtures::*;

    #[test]
    fn a_time_must_not_pass_uncounted() {
        let cron_job = |(minute, missed)| {
            let status = json!({"settledTime": format!("2030-01-01T00:0{minute}:00Z"), "counts": {"missed": missed}});
            object("CronJob", "c", "", json!({"spec": {"schedule": "* * * * *"}, "status": status}))
        };
        assert_last_violates(super::check, [(0, 0), (2, 2), (5, 4)].map(cron_job), "miscounted");
    }
}

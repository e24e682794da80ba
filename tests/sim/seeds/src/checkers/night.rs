//! What really ran: how each Job ended and why, derived from the writes alone. It ignores the verdicts, root causes and
//! CronJob records that the product stores.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;

use super::replay::{Step, Write, clock_errors, replay};
use crate::object::{Object, unix_time};
use crate::record::{Findings, Record};

pub const FAILURES: [&str; 3] = ["Failed", "Blocked", "Replaced"];
/// In seconds. Beyond this, the servers discard what they have dated in the future, and may repeat an alert.
const SKEW_MAX: i64 = 300;

/// A revision, and its true Unix time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    pub revision: i64,
    pub second: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Root<'a> {
    /// The UID of a Job that did not succeed.
    Job(&'a str),
    /// The name of a run that has no Job.
    Missing(&'a str),
    NotNeeded,
}

/// One attempt.
pub struct Run<'a> {
    /// As it was when it ended.
    pub job: &'a Value,
    pub created: Moment,
    pub ended: Option<Moment>,
    /// The revision of its last version before the end. The server that ended it knew all that is older.
    pub last_open: i64,
    /// When its status first showed that a Pod had run.
    pub ran: Option<Moment>,
    /// When its status first listed its dependencies.
    pub examined: Option<Moment>,
    /// There are several if a race decides, such as between two dependencies.
    pub verdicts: BTreeSet<&'static str>,
    /// Likewise, the root causes that may have blocked it.
    pub roots: BTreeSet<Root<'a>>,
    has_failed_index: bool,
}

impl Run<'_> {
    pub fn may_be(&self, verdicts: &[&str]) -> bool {
        self.verdicts.iter().any(|verdict| verdicts.contains(verdict))
    }

    pub fn must_be(&self, verdicts: &[&str]) -> bool {
        self.ended.is_some() && self.verdicts.iter().all(|verdict| verdicts.contains(verdict))
    }

    pub fn has_ended_by(&self, revision: i64) -> bool {
        self.ended.is_some_and(|ended| ended.revision <= revision)
    }

    /// The scheduled time of a CronJob's run, in milliseconds.
    pub fn time(&self) -> Option<i64> {
        let text = self.job.annotation("batch.kubernetes.io/cronjob-scheduled-timestamp").as_str()?;
        Some(chrono::DateTime::parse_from_rfc3339(text).ok()?.timestamp_millis())
    }

    pub fn is_scheduled(&self) -> bool {
        let is_manual = self.job.annotation("cronjob.kubernetes.io/instantiate").is_string();
        self.time().is_some() && !is_manual && !self.job.has("status.retryOf")
    }
}

pub struct CronJob<'a> {
    /// Its last version.
    pub object: &'a Value,
    pub exists: bool,
    pub was_rescheduled: bool,
}

impl CronJob<'_> {
    /// In seconds. The workloads' other schedule is every minute.
    pub fn period(&self) -> i64 {
        let period = self.object.text("spec.schedule").strip_prefix("@every ").unwrap_or("60s");
        period.trim_end_matches('s').parse().expect("a period is in seconds")
    }
}

#[derive(Default)]
pub struct Night<'a> {
    /// In the order of their creation.
    pub runs: Vec<Run<'a>>,
    /// By UID.
    pub cron_jobs: BTreeMap<&'a str, CronJob<'a>>,
    /// The most seconds by which two clocks have differed.
    pub skew: i64,
}

impl<'a> Night<'a> {
    /// `None` after a restore, which undoes results that have been reported, and after a large clock step.
    pub fn of(record: &'a Record, findings: &mut Findings) -> Option<Night<'a>> {
        let [branch] = &record.branches[..] else {
            findings.exempt("whole run: restore");
            return None;
        };
        let (behind, ahead) = clock_errors(record, Duration::MAX);
        if findings.exempts(behind + ahead >= SKEW_MAX, "whole run: clock skew") {
            return None;
        }
        let mut night = Night { skew: behind + ahead, ..Night::default() };
        replay(branch, |step| {
            step.writes("CronJob").for_each(|write| night.follow_cron_job(write));
            // A Job's dependencies may end in its own revision.
            let ending: Vec<_> = step.writes("Job").filter_map(|write| night.follow_job(step, write)).collect();
            for (index, write) in ending.repeat(ending.len()) {
                (night.runs[index].verdicts, night.runs[index].roots) = night.judge(step, write);
            }
        });
        Some(night)
    }

    pub fn run(&self, uid: &str) -> Option<&Run<'a>> {
        self.runs.iter().find(|run| run.job.uid() == uid)
    }

    /// The Job of this name and its retries. The workloads use a name in only one namespace.
    pub fn attempts(&self, name: &str) -> impl Iterator<Item = &Run<'a>> {
        self.runs.iter().filter(move |run| run.job.original_name() == name)
    }

    pub fn runs_of(&self, cron_job_uid: &str) -> impl Iterator<Item = &Run<'a>> {
        self.runs.iter().filter(move |run| run.job.owner() == cron_job_uid)
    }

    /// Whether the latest scheduled time that had succeeded or failed by this revision had failed. `None` if a race decides.
    pub fn is_failing(&self, cron_job_uid: &str, revision: i64) -> Option<bool> {
        let mut ended: Vec<&Run> = self.runs_of(cron_job_uid).filter(|run| run.has_ended_by(revision)).collect();
        ended.sort_by_key(|run| run.ended);
        let mut times = BTreeMap::new();
        for run in ended {
            let time = (run.time(), run.job.original_name());
            if run.must_be(&FAILURES) || run.must_be(&["Succeeded", "Skipped"]) {
                times.insert(time, run.must_be(&FAILURES));
            } else if !run.must_be(&["Cancelled"]) || times.get(&time) == Some(&false) {
                return None;
            }
        }
        Some(times.last_key_value().is_some_and(|(_, has_failed)| *has_failed))
    }

    fn follow_cron_job(&mut self, Write { old, new, .. }: Write<'a>) {
        if old.is_null() {
            self.cron_jobs.insert(new.uid(), CronJob { object: new, exists: true, was_rescheduled: false });
        } else if let Some(known) = self.cron_jobs.get_mut(old.uid()) {
            known.exists = !new.is_null() && !new.is_deleting();
            if !new.is_null() {
                known.was_rescheduled |= old.at("spec.schedule") != new.at("spec.schedule");
                known.object = new;
            }
        }
    }

    /// Returns the run's index and the write, if that ends it.
    fn follow_job(&mut self, step: &Step<'a>, write: Write<'a>) -> Option<(usize, Write<'a>)> {
        let now = Moment { revision: step.revision, second: unix_time(step.at) };
        let job = if write.new.is_null() { write.old } else { write.new };
        let index = self.runs.iter().position(|run| run.job.uid() == job.uid()).unwrap_or_else(|| {
            let (verdicts, roots) = Default::default();
            self.runs.push(Run {
                job,
                created: now,
                ended: None,
                last_open: 0,
                ran: None,
                examined: None,
                verdicts,
                roots,
                has_failed_index: false,
            });
            self.runs.len() - 1
        });
        let run = &mut self.runs[index];
        if run.ended.is_some() && !write.finishes_job() {
            return None;
        }
        run.job = job;
        run.has_failed_index |= !job.text("status.failedIndexes").is_empty();
        run.examined = run.examined.or(job.has("status.dependencies").then_some(now));
        if ["status.ready", "status.succeeded", "status.failed"].iter().any(|count| job.number(count) > 0) {
            run.ran = run.ran.or(Some(now));
        }
        (job.result().is_some() || job.is_deleting() || write.new.is_null()).then(|| {
            (run.ended, run.last_open) = (Some(now), write.old_revision);
            (index, write)
        })
    }

    fn judge(&self, step: &Step<'a>, write: Write<'a>) -> (BTreeSet<&'static str>, BTreeSet<Root<'a>>) {
        let job = if write.new.is_null() { write.old } else { write.new };
        let only = |verdict| (BTreeSet::from([verdict]), BTreeSet::new());
        let reason = match (job.result(), job.condition("Failed").map(|failed| failed.text("reason"))) {
            (None, _) if is_replaced(step, job) => return only("Replaced"),
            (None, _) | (_, Some("Cancelled")) => return only("Cancelled"),
            (_, None) => return only("Succeeded"),
            (_, Some(reason)) => reason,
        };
        if !matches!(reason, "DependencyFailed" | "FailedIndexes" | "MaxFailedIndexesExceeded") {
            return only("Failed");
        }
        let dependencies = job.list("spec.dependsOn");
        let roots: BTreeSet<Root> = dependencies.iter().flat_map(|on| self.roots(step, job, on)).collect();
        let mut verdicts: BTreeSet<_> =
            roots.iter().map(|root| if *root == Root::NotNeeded { "Skipped" } else { "Blocked" }).collect();
        // An index can also fail by itself, or because an upstream Job has succeeded without it.
        if roots.is_empty() || dependencies.iter().any(|on| on["condition"] == "IndexComplete") {
            verdicts.insert("Failed");
        }
        (verdicts, roots)
    }

    /// The root causes that one dependency of a failed Job can have passed on.
    fn roots(&self, step: &Step<'a>, job: &'a Value, on: &'a Value) -> Vec<Root<'a>> {
        let (name, by_index) = (on.text("name"), on["condition"] == "IndexComplete");
        let known = job.list("status.dependencies").iter().find(|known| known["name"] == name).unwrap_or(&Value::Null);
        if !by_index && known["state"] != "Failed" {
            return Vec::new();
        }
        let is_meant = |run: &&Run| by_index || known.text("uid").is_empty() || run.job.uid() == known["uid"];
        let mut roots = Vec::new();
        for upstream in self.attempts(name).filter(is_meant) {
            let has_failed = upstream.may_be(&["Failed", "Replaced", "Cancelled"]);
            roots.extend(&upstream.roots);
            roots.extend((has_failed || upstream.has_failed_index).then(|| Root::Job(upstream.job.uid())));
            roots.extend((upstream.may_be(&["Succeeded"]) && on["condition"] == "Failed").then_some(Root::NotNeeded));
        }
        // Only its CronJob remembers a run whose Job is gone.
        let is_kept = step.all("CronJob").any(|cron_job| cron_job.name() == on["cronJob"] && !cron_job.is_deleting());
        let is_forgotten = !is_kept && known.text("uid").is_empty();
        let came_later = self.attempts(name).all(|run| !run.has_ended_by(step.revision));
        if on.has("cronJob") && (is_forgotten || came_later) {
            roots.push(Root::Missing(name));
        }
        // A handler is not needed after a paused or unknown run. After any other missing one, it runs.
        let is_paused_or_unknown =
            |root: &Root| matches!(root, Root::Missing(name) if !is_recorded_as_missed(step, name));
        for root in roots.iter_mut().filter(|root| on["condition"] == "Failed" && is_paused_or_unknown(root)) {
            *root = Root::NotNeeded;
        }
        roots
    }
}

/// Whether the run of this name lies in a gap of its CronJob. A name counts seconds or minutes.
fn is_recorded_as_missed(step: &Step, run: &str) -> bool {
    let Some((name, Ok(number))) = run.rsplit_once('-').map(|(name, number)| (name, number.parse::<i64>())) else {
        return false;
    };
    step.all("CronJob")
        .filter(|cron_job| cron_job.name() == name && !cron_job.is_deleting())
        .flat_map(|cron_job| cron_job.list("status.gaps"))
        .map(|gap| gap.time("firstTime")..=gap.time("lastTime"))
        .any(|gap| gap.contains(&Some(number)) || gap.contains(&Some(number * 60)))
}

/// Only the CronJob controller deletes a run in the same revision in which it takes it off its list.
fn is_replaced(step: &Step, job: &Value) -> bool {
    let lists = |cron_job: &Value| cron_job.list("status.active").iter().any(|active| active["name"] == job.name());
    step.writes("CronJob").any(|Write { old, new, .. }| {
        new.uid() == job.owner() && new.text("spec.concurrencyPolicy") == "Replace" && lists(old) && !lists(new)
    })
}

#[cfg(test)]
pub mod fixtures {
    use serde_json::json;

    use super::super::replay::fixtures::object;
    use super::*;
    use crate::record::{Branch, Event, Stored};

    /// A record that grows by one second with each write.
    pub struct Script(pub Record);

    impl Script {
        /// A cluster with the CronJob `cron`, and the webhook `all`, for which a start is late after 10 s.
        pub fn new() -> Script {
            let mut script = Script(Record { branches: vec![Branch::default()], ..Record::default() });
            let events = ["failed", "recovered", "late", "missed", "stuck"];
            let webhook = json!({"name": "all", "settings": {"events": events, "startWithinSeconds": 10}});
            script.raw("/registry/raftsman.io/webhooks/all", &webhook);
            script.write(object("CronJob", "cron", "", json!({"spec": {"schedule": "@every 30s"}})));
            script
        }

        fn now(&self) -> Duration {
            self.0.branches[0].ended
        }

        pub fn wait(&mut self, seconds: u64) {
            self.0.branches[0].ended += Duration::from_secs(seconds);
        }

        pub fn write(&mut self, write: (String, Option<Stored>)) {
            self.wait(1);
            let now = self.now();
            self.0.branches[0].push(now, [write]);
        }

        pub fn raw(&mut self, key: &str, value: &Value) {
            self.write((key.to_owned(), Some(Stored::new(value.to_string().as_bytes()))));
        }

        /// Creates a Job, and ends it as `Complete`, or else as failed for this reason.
        pub fn run(&mut self, name: &str, owner: &str, mut job: Value, end: &str) {
            self.write(object("Job", name, owner, job.clone()));
            let kind = if end == "Complete" { end } else { "Failed" };
            job["status"]["conditions"] = json!([{"type": kind, "status": "True", "reason": end}]);
            self.write(object("Job", name, owner, job));
        }

        /// The run of `cron` for this day.
        pub fn day(&mut self, day: u32, end: &str) {
            let time = format!("2029-12-{day:02}T00:00:00Z");
            let job = json!({"metadata": {"annotations": {"batch.kubernetes.io/cronjob-scheduled-timestamp": time}}});
            self.run(&format!("cron-{day}"), "cron", job, end);
        }

        /// A Job that fails because of its dependency.
        pub fn follow(&mut self, name: &str, upstream: &str, condition: &str) {
            let spec = json!({"dependsOn": [{"name": upstream, "condition": condition}]});
            let status = json!({"dependencies": [{"name": upstream, "state": "Failed"}]});
            self.run(name, "", json!({"spec": spec, "status": status}), "DependencyFailed");
        }

        pub fn note(&mut self, event: Event) {
            self.0.journal.push(crate::record::Entry { at: self.now(), event });
        }

        /// Writes an event to the outbox, and delivers it.
        pub fn send(&mut self, kind: &str, data: &Value) {
            let body = json!({"id": self.0.journal.len().to_string(), "type": kind, "data": data});
            self.raw(&format!("/raftsman.io/webhooks/outbox/{}", body["id"]), &json!({"event": body}));
            self.note(Event::Delivery { webhook: "all".to_owned(), body, accepted: true });
        }

        /// Asserts that there is one violation for each text, in this order.
        #[track_caller]
        pub fn expect(&self, check: fn(&Record, &mut Findings), texts: &[&str]) {
            let mut findings = Findings::default();
            check(&self.0, &mut findings);
            let mut pairs = findings.violations.iter().zip(texts);
            let holds = findings.violations.len() == texts.len() && pairs.all(|(it, text)| it.message.contains(text));
            assert!(holds, "{findings:#?}");
        }
    }
}

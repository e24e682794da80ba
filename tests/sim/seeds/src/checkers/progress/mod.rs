//! While a majority of servers is healthy and connected, every node and CLI that reaches one of them starts, cancels and
//! finishes work, and CronJobs fire.
//!
//! A step of a probe fails if it is pending for longer than [`PROGRESS_WITHIN`] inside one of the [`windows`]. A step that
//! an outage interrupts gets that time again afterwards.

mod jobs;
#[cfg(test)]
mod tests;
mod windows;

use std::ops::Range;
use std::time::Duration;

use jobs::{History, Job};
use windows::{Windows, windows};

use super::replay::clock_errors;
use crate::probe::{Attempt, CRON_PERIOD, PROGRESS_WITHIN, Probe, Verb, job_key};
use crate::record::{Event, Findings, Record};

const NO_WINDOW: &str = "no healthy majority within reach";

pub fn check(record: &Record, findings: &mut Findings) {
    let history = History::of(record);
    for (name, job) in &history.jobs {
        Subject { key: job_key(name), windows: windows(record, &[job.node]), findings }.job(job);
    }
    let mut cron_job = Subject { key: history.cron_key.to_owned(), windows: windows(record, &[]), findings };
    cron_job.ticks(record, &history);
    for entry in &record.journal {
        match &entry.event {
            Event::Probe(probe) => {
                let jobs: Vec<&Job> = probe.jobs.iter().filter_map(|name| history.jobs.get(name.as_str())).collect();
                // Logs come from the nodes.
                let nodes: Vec<&str> = jobs.iter().filter(|_| probe.verb == Verb::Follow).map(|job| job.node).collect();
                let mut command = Subject { key: job_key(&probe.jobs[0]), windows: windows(record, &nodes), findings };
                command.command(probe, &jobs, entry.at);
                probe.failures.iter().for_each(|attempt| command.failure(record, probe.verb, &jobs, attempt));
            }
            Event::Settled { is_at_rest } => findings.require(*is_at_rest, entry.at, "the workload", || {
                "it has not come to rest during the endless fault".to_owned()
            }),
            _ => {}
        }
    }
}

/// A Job, CronJob or command, and the periods in which it must make progress.
struct Subject<'a> {
    key: String,
    windows: Windows,
    findings: &'a mut Findings,
}

impl Subject<'_> {
    /// Judges a step that became possible at `since`. If it was never `done`, it stopped being needed at `withdrawn`.
    fn step(&mut self, what: &str, since: Duration, done: Option<Duration>, withdrawn: Option<Duration>) {
        let end = done.or(withdrawn).unwrap_or(Duration::MAX);
        let overdue = self.windows.working.iter().find_map(|window| {
            let due = window.start.max(since) + PROGRESS_WITHIN;
            (due < window.end.min(end)).then_some(due)
        });
        if overdue.is_none()
            && (self.findings.exempts(done.is_none(), "withdrawn before it was due")
                || self.findings.exempts(!self.covers(end..end), NO_WINDOW))
        {
            return;
        }
        self.findings.require(overdue.is_none(), overdue.unwrap_or(end), &self.key, || {
            let outcome = done.map_or("never came".to_owned(), |done| format!("took {:.3?}", done - since));
            format!("{what} was possible from {since:.3?} and {outcome}, despite {PROGRESS_WITHIN:?} with a healthy majority")
        });
    }

    fn covers(&self, period: Range<Duration>) -> bool {
        self.windows.healthy.iter().any(|window| window.start <= period.start && period.end <= window.end)
    }

    /// Fails, unless an outage during this period or the recovery from an earlier one can be the cause.
    fn fail_unless_outage(&mut self, during: &Range<Duration>, message: String) {
        if !self.findings.exempts(!self.covers(during.start.saturating_sub(PROGRESS_WITHIN)..during.end), NO_WINDOW) {
            self.findings.require(false, during.end, &self.key, || message);
        }
    }

    fn job(&mut self, job: &Job) {
        let Job { node, created, run, finished, deleted, .. } = *job;
        self.step(&format!("its start on {node}"), created, run.map(|run| run.started), finished.or(deleted));
        if let Some(exited) = run.and_then(|run| run.ended).filter(|at| deleted.is_none_or(|deleted| *at < deleted)) {
            self.step("its result", exited, finished, deleted);
        }
        if let Some(deleted) = deleted.filter(|_| run.is_some() || job.pod_ended.is_some()) {
            self.step(&format!("the end of its cancelled Pod on {node}"), deleted, job.pod_ended, None);
        }
        if let Some(failed) = finished.filter(|_| job.has_failed) {
            self.fail_unless_outage(&(created..failed), format!("it has failed on the healthy node {node}"));
        }
    }

    fn ticks(&mut self, record: &Record, history: &History) {
        for (index, previous) in history.ticks.iter().enumerate() {
            let next = history.ticks.get(index + 1).copied();
            // A clock that was ahead has started a run early, and one that is behind starts it late.
            let (behind, ahead) = clock_errors(record, next.unwrap_or(Duration::MAX));
            let skew = Duration::from_secs((behind + ahead).unsigned_abs());
            if !self.findings.exempts(skew > CRON_PERIOD, "a clock has jumped") {
                self.step("its next run", *previous + CRON_PERIOD + skew, next, history.suspended);
            }
        }
    }

    fn command(&mut self, probe: &Probe, jobs: &[&Job], ended: Duration) {
        let command = probe.verb.command();
        let awaited = |since: Duration, job: &&Job| Some(since.max(job.finished?));
        let since =
            if probe.verb.writes() { Some(probe.started) } else { jobs.iter().try_fold(probe.started, awaited) };
        match since {
            Some(since) => {
                self.step(&format!("the end of `{command}`"), since, probe.is_done.then_some(ended), Some(ended))
            }
            None => self.findings.exempt("an awaited job never finished"),
        }
        if probe.is_done {
            let is_true_of = |job: &Job| match probe.verb {
                Verb::Submit => true,
                Verb::Cancel => job.deleted.is_some(),
                Verb::Watch | Verb::Follow => {
                    job.has_failed || job.run.and_then(|run| run.ended).is_some_and(|at| at <= ended)
                }
            };
            let holds = jobs.len() == probe.jobs.len() && jobs.iter().copied().all(is_true_of);
            self.findings
                .require(holds, ended, &self.key, || format!("`{command}` has succeeded without doing its work"));
        }
    }

    /// A command that only reads can always fail over. One that writes may not know its outcome if a server has just failed.
    fn failure(&mut self, record: &Record, verb: Verb, jobs: &[&Job], Attempt { during, error }: &Attempt) {
        let recently = during.start.saturating_sub(PROGRESS_WITHIN).max(record.branches[0].started)..during.end;
        let mut recent = record.journal.iter().filter(|entry| recently.contains(&entry.at));
        let has_new_fault = recent.any(|entry| matches!(entry.event, Event::Fault { .. } | Event::Health { .. }));
        if !self.findings.exempts(verb.writes() && has_new_fault, "a write was repeated after a new fault")
            && !self.findings.exempts(!verb.writes() && jobs.iter().any(|job| job.has_failed), "an awaited job failed")
        {
            self.fail_unless_outage(
                during,
                format!("`{}` from {:.3?} has failed: {error}", verb.command(), during.start),
            );
        }
    }
}

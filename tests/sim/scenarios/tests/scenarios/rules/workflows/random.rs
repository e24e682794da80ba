//! Random workflows. After each action its Jobs, Pods and outputs must become those of the [`Model`].

use std::collections::BTreeSet;

use client::api::job_state::JobState;
use client::api::meta::Object;
use client::api::time;
use proto::batch_v1::{CronJob, Job};
use proto::meta_v1::Time;
use serde_json::{Value, json};
use tests::dice::{Dice, rounds};

use super::model::{CRON_JOBS, Condition, Dependency, Model, Run, Spec};
use super::stage::{Stage, index_of, job_spec};
use crate::rules::in_cluster;

const ACTIONS: usize = 30;
const DAY: i64 = 86_400;
/// The schedules are settled up to this day, counted from 1970. Backfills cover the days before it.
const TODAY: i64 = 20_000;

/// `RAFTSMAN_WORKFLOWS=200` plays more, and `RAFTSMAN_SEED=n` begins at another seed.
#[test]
fn random_workflows_behave_like_the_model() {
    in_cluster(|client| {
        for seed in (rounds("RAFTSMAN_SEED", 1) as u64..).take(rounds("RAFTSMAN_WORKFLOWS", 8)) {
            Play::new(Stage::new(client.new_namespace(&format!("model-{seed}"))), seed).run();
        }
    });
}

struct Play {
    stage: Stage,
    model: Model,
    dice: Dice,
    /// Of both schedules, so many days have passed.
    days: i64,
    history: Vec<String>,
}

fn at(seconds: i64) -> Option<Time> {
    time::from_time(&Time { seconds: Some(seconds), nanos: None }).map(time::to_time)
}

fn indexed(size: i32) -> Value {
    json!({"completionMode": "Indexed", "completions": size, "parallelism": size, "backoffLimit": 0})
}

/// The name and the spec of a day's run.
fn run_of(cron_job: usize, day: i64, is_backfill: bool) -> (String, Spec) {
    let name = |cron_job: usize| format!("{}-{}", CRON_JOBS[cron_job], day * 1_440);
    let depends_on = (cron_job == 1).then(|| Dependency::new(&name(0), Condition::Complete)).into_iter().collect();
    (name(cron_job), Spec { size: 1, depends_on, run: Some(Run { cron_job, is_backfill, day }), ..Spec::default() })
}

impl Play {
    fn new(stage: Stage, seed: u64) -> Play {
        let model = Model { forbids: seed.is_multiple_of(4), ..Model::default() };
        for (name, depends_on) in CRON_JOBS.into_iter().zip([json!([]), json!([{"cronJob": CRON_JOBS[0]}])]) {
            let mut job = indexed(1);
            job["dependsOn"] = depends_on;
            let spec = json!({
                "schedule": "@daily", "catchUp": "All", "stopAfter": time::rfc3339(time::opt(&at(TODAY * DAY)).unwrap()),
                "concurrencyPolicy": if model.forbids { "Forbid" } else { "Allow" },
                "successfulJobsHistoryLimit": 0, "failedJobsHistoryLimit": 100, "jobTemplate": {"spec": job_spec(job)},
            });
            stage.cli.create(
                &json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec}),
            );
            stage.change(name, true, |cron_job: &mut CronJob| {
                cron_job.status.get_or_insert_default().last_schedule_time = at(TODAY * DAY);
            });
        }
        let history = vec![format!("RAFTSMAN_SEED={seed}")];
        Play { stage, model, dice: Dice::seeded(seed), days: 0, history }
    }

    fn run(mut self) {
        // Half of the plays are mostly about CronJobs.
        let is_cron = self.dice.roll(2) == 0 || self.model.forbids;
        while self.history.len() <= ACTIONS {
            let action = match self.dice.roll(20) {
                0..=1 if is_cron => self.pass_days(),
                2 if is_cron => self.backfill(),
                3 if is_cron && !self.model.forbids => self.run_by_hand(),
                0..=3 => self.submit(),
                4..=12 => self.finish_pod(),
                13..=15 => self.retry(),
                16 => self.cancel(),
                17 => self.suspend(),
                _ => self.scale(),
            };
            if let Some(action) = action {
                self.history.push(action);
                self.model.settle();
                self.compare();
            }
        }
    }

    fn pick(&mut self, is: impl Fn(&Model, usize) -> bool) -> Option<usize> {
        let found: Vec<usize> = (0..self.model.jobs.len()).filter(|at| is(&self.model, *at)).collect();
        found.get(self.dice.roll(found.len() as u64) as usize).copied()
    }

    /// The latest try of a Job that is no run of a CronJob, and has not finished.
    fn pick_unfinished(&mut self) -> Option<usize> {
        self.pick(|model, at| {
            let job = &model.jobs[at];
            job.result.is_none() && job.spec.run.is_none() && model.latest(&job.base) == Some(at)
        })
    }

    fn submit(&mut self) -> Option<String> {
        let name = format!("job{}", self.model.jobs.len());
        let (size, succeeds_early, expires) =
            (1 + self.dice.roll(3) as i32, self.dice.roll(5) == 0, self.dice.roll(5) == 0);
        let mut spec = Spec { size, succeeds_early, expires, ..Spec::default() };
        for _ in 0..self.dice.roll(3) {
            let parent = self.pick(|model, at| !model.jobs[at].deleted && model.jobs[at].spec.run.is_none());
            // If one failure reached a Job on two paths, timing would decide which of them it records.
            let ancestry = |name: &str| self.model.ancestry(name);
            let is_apart =
                |name: &&String| spec.depends_on.iter().all(|on| ancestry(&on.name).is_disjoint(&ancestry(name)));
            let name = parent.map(|at| &self.model.jobs[at].base).filter(is_apart);
            let conditions = [Condition::Complete, Condition::IndexComplete, Condition::Finished, Condition::Failed];
            let condition = conditions[[0, 0, 1, 1, 1, 2, 3][self.dice.roll(7) as usize]];
            spec.depends_on.extend(name.map(|name| Dependency::new(name, condition)));
        }
        let mut sent = indexed(size);
        let on = |on: &Dependency| json!({"name": on.name, "condition": format!("{:?}", on.condition)});
        sent["dependsOn"] = spec.depends_on.iter().map(on).collect();
        sent["successPolicy"] = succeeds_early.then(|| json!({"rules": [{"succeededIndexes": "0"}]})).into();
        sent["ttlSecondsAfterFinished"] = expires.then_some(0).into();
        self.stage.create_job(&name, sent.clone());
        self.model.create(&name, spec);
        Some(format!("submit {name} {sent}"))
    }

    fn finish_pod(&mut self) -> Option<String> {
        let at = self.pick(|model, at| !model.jobs[at].running.is_empty())?;
        let job = &self.model.jobs[at];
        let index = *job.running.iter().nth(self.dice.roll(job.running.len() as u64) as usize)?;
        let (name, succeeds) = (job.name.clone(), self.dice.roll(4) > 0);
        let output = format!("{name}/{index}@{}", self.history.len());
        self.stage.finish(&self.stage.pod(&name, Some(index)), succeeds, &output);
        self.model.finish_pod(at, index, succeeds.then_some(output));
        Some(format!("index {index} of {name} {}", if succeeds { "succeeds" } else { "fails" }))
    }

    fn retry(&mut self) -> Option<String> {
        let at = self.pick(|model, at| {
            model.affected(at).into_keys().all(|other| model.covers_retry(other)) && model.can_retry(at)
        })?;
        let name = self.model.jobs[at].base.clone();
        self.stage.cli.raftsman(&["job", "retry", &name]).ok();
        self.model.retry(at);
        Some(format!("retry {name}"))
    }

    fn cancel(&mut self) -> Option<String> {
        let at = self.pick_unfinished()?;
        let name = self.model.jobs[at].base.clone();
        self.stage.cli.raftsman(&["job", "cancel", &name]).ok();
        self.model.cancel(at);
        Some(format!("cancel {name}"))
    }

    fn suspend(&mut self) -> Option<String> {
        let at = self.pick_unfinished()?;
        let job = &mut self.model.jobs[at];
        job.spec.suspended ^= true;
        let verb = if job.spec.suspended { "suspend" } else { "resume" };
        self.stage.cli.raftsman(&["job", verb, &job.base]).ok();
        Some(format!("{verb} {}", job.base))
    }

    fn scale(&mut self) -> Option<String> {
        let (at, size) = (self.pick_unfinished()?, 1 + self.dice.roll(4) as i32);
        let job = &self.model.jobs[at];
        // An index that has opened stays open, also if the other Job drops it. The model does not track that.
        let is_followed =
            self.model.jobs.iter().any(|other| other.spec.depends_on.iter().any(|on| on.name == job.base));
        if size == job.spec.size || (size < job.spec.size && is_followed) {
            return None;
        }
        let name = job.name.clone();
        self.stage.change(&name, false, |job: &mut Job| {
            let spec = job.spec.get_or_insert_default();
            (spec.completions, spec.parallelism) = (Some(size), Some(size));
        });
        self.model.scale(at, size);
        Some(format!("scale {name} to {size}"))
    }

    /// Moving `stopAfter` makes more days due, as an outage would.
    fn pass_days(&mut self) -> Option<String> {
        let passed = self.days + 1..=self.days + 1 + self.dice.roll(2) as i64;
        self.days = *passed.end();
        for (cron_job, name) in CRON_JOBS.into_iter().enumerate() {
            let stop = at((TODAY + self.days) * DAY);
            self.stage
                .change(name, false, |cron_job: &mut CronJob| cron_job.spec.get_or_insert_default().stop_after = stop);
            self.model.due[cron_job].extend(passed.clone().map(|day| run_of(cron_job, TODAY + day, false)));
        }
        Some(format!("days {passed:?} pass"))
    }

    /// A manual run of the second CronJob follows the latest manual run of the first.
    fn run_by_hand(&mut self) -> Option<String> {
        let gathered = self.model.jobs.iter().rfind(|job| job.name.starts_with("manual0") && job.name == job.base);
        let depends_on = gathered.map(|job| Dependency::new(&job.name, Condition::Complete));
        let depends_on: Vec<Dependency> = depends_on.filter(|_| self.dice.roll(3) > 0).into_iter().collect();
        let cron_job = depends_on.len();
        let name = format!("manual{cron_job}x{}", self.model.jobs.len());
        self.stage.cli.raftsman(&["cron", "run", CRON_JOBS[cron_job], "--name", &name]).ok();
        let run = Some(Run { cron_job, is_backfill: false, day: TODAY });
        self.model.create(&name, Spec { size: 1, depends_on, run, ..Spec::default() });
        Some(format!("run {name}"))
    }

    fn backfill(&mut self) -> Option<String> {
        if std::mem::replace(&mut self.model.is_backfilled, true) {
            return None;
        }
        let [from, to] = [3, 1].map(|ago| time::rfc3339(time::opt(&at((TODAY - ago) * DAY)).unwrap()));
        for (cron_job, name) in CRON_JOBS.into_iter().enumerate() {
            self.stage.cli.raftsman(&["cron", "backfill", name, "--from", &from, "--to", &to]).ok();
            for (name, spec) in (TODAY - 3..TODAY).map(|day| run_of(cron_job, day, true)) {
                self.model.create(&name, spec);
            }
        }
        Some("backfill".to_owned())
    }

    fn expected(&self) -> BTreeSet<String> {
        let mut lines = BTreeSet::new();
        for job in self.model.jobs.iter().filter(|job| !job.deleted) {
            lines.insert(format!("job {} {:?}", job.name, job.result));
            for index in &job.running {
                let input = |on: &Dependency| {
                    let name = if job.spec.run.is_some() { CRON_JOBS[0] } else { &on.name };
                    Some(format!("{name}={}", self.model.input(on, *index)?))
                };
                let inputs: BTreeSet<String> = job.spec.depends_on.iter().filter_map(input).collect();
                lines.insert(format!("pod {} {index} {inputs:?}", job.name));
            }
        }
        lines
    }

    fn observed(&self) -> Result<BTreeSet<String>, String> {
        let mut lines = BTreeSet::new();
        for job in self.stage.list::<Job>() {
            let state = JobState::of(&job);
            let is_suspended = job.spec.as_ref().is_some_and(|spec| spec.suspend == Some(true));
            if job.status == Some(Default::default())
                || (!state.is_finished() && is_suspended != (state == JobState::Suspended))
            {
                return Err(format!("{} is not reconciled", job.name()));
            }
            let name = job.name();
            if !state.is_finished() {
                let done = job.status.as_ref().map_or(0, |status| status.succeeded);
                lines.insert(format!("succeeded {name} {done}"));
            }
            lines.insert(format!("job {name} {:?}", state.is_finished().then_some(state == JobState::Complete)));
        }
        for pod in self.stage.pending() {
            let input =
                |(key, text): (&String, &String)| Some(format!("{}={text}", key.strip_prefix("output.raftsman.io/")?));
            let inputs: BTreeSet<String> = pod.meta().annotations.iter().filter_map(input).collect();
            let line = format!("pod {} {} {inputs:?}", pod.controller().unwrap().name, index_of(&pod).unwrap());
            assert!(lines.insert(line), "two Pods of one index after {:#?}", self.history);
        }
        Ok(lines)
    }

    fn compare(&self) {
        let mut expected = self.expected();
        let unfinished = self.model.jobs.iter().filter(|job| job.result.is_none());
        expected.extend(unfinished.map(|job| format!("succeeded {} {}", job.name, job.succeeded())));
        self.stage.until(|| {
            let observed = self.observed()?;
            let (missing, extra): (Vec<_>, Vec<_>) =
                (expected.difference(&observed).collect(), observed.difference(&expected).collect());
            let history = self.history.join("\n");
            if observed == expected {
                Ok(())
            } else {
                Err(format!("missing {missing:#?}, extra {extra:#?} after\n{history}"))
            }
        });
    }
}

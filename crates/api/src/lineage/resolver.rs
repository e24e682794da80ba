//! The rule for outdated results, applied transitively.

use std::collections::HashMap;

use proto::batch_v1::{CronJob, CronJobRun, Job, JobInput, JobLineage};
use proto::raftsman_v1::Outdated;
use serde_json::{Value, json};

use super::is_from;
use crate::advice::Command;
use crate::job_state::ended_at;
use crate::meta::Object;
use crate::time::{self, Instant};
use crate::verdict::Verdict;
use crate::{cron_records, cron_run, retry, text};

/// Bytes of a name in a message. Whoever may write a Job's status can put any text there.
const NAME_MAX: usize = 253;

/// One finished attempt.
#[derive(Clone, Debug)]
pub struct Attempt {
    pub job: String,
    pub verdict: Verdict,
    pub end: Option<Instant>,
    pub lineage: JobLineage,
    /// The CronJob whose record is all that remains of it.
    pub recorded_by: Option<String>,
}

impl Attempt {
    /// `None` if the Job has not finished.
    pub fn of(job: &Job) -> Option<Attempt> {
        let (verdict, end) = (Verdict::ended(job)?, ended_at(job));
        Some(Attempt { job: job.name().to_owned(), verdict, end, lineage: super::of(job), recorded_by: None })
    }

    fn has_provided(&self, input: &JobInput) -> bool {
        match time::opt(&input.read_before) {
            // Data from before cluster version 4 counts as current unless the times rule that out.
            Some(read) => self.end <= Some(read),
            None => input.version.is_empty() || self.lineage.uid.is_empty() || is_from(input, &self.lineage),
        }
    }

    fn renewal(&self, namespace: &str, latest: bool) -> Command {
        let Some(cron_job) = &self.recorded_by else {
            let retry = Command::on("raftsman job retry", &self.job, namespace);
            return retry.flag("--uid", &self.lineage.uid).words("--rerun").words(if latest { "--latest" } else { "" });
        };
        match cron_run::time_in(&self.job).map(time::rfc3339) {
            Some(at) => Command::backfill(cron_job, namespace, &at, &at).words("--rerun"),
            None => Command::on("raftsman cron run", cron_job, namespace),
        }
    }
}

/// Adds a CronJob's record of a run to its `attempts`, unless it is about one of them.
pub fn add_record(attempts: &mut Vec<Attempt>, cron_job: &str, run: &CronJobRun) {
    let (end, lineage) = (time::opt(&run.finish_time), run.lineage.clone().unwrap_or_default());
    let covers =
        |other: &Attempt| if lineage.uid.is_empty() { other.end >= end } else { other.lineage.uid == lineage.uid };
    if !attempts.iter().any(covers) {
        let recorded_by = Some(cron_job.to_owned());
        attempts.push(Attempt { job: run.name.clone(), verdict: cron_records::kind(run), end, lineage, recorded_by });
    }
}

/// Returns the finished attempts of a name, given also its CronJob or "". Those that ended in the same second are in order.
type Source<'a> = Box<dyn FnMut(&str, &str) -> Vec<Attempt> + 'a>;

/// Whether an attempt of this CronJob is renewed with the current template.
type TakesTemplate<'a> = Box<dyn Fn(&Attempt, &str) -> bool + 'a>;

/// Judges the results of one namespace, each at most once.
pub struct Resolver<'a> {
    namespace: &'a str,
    source: Source<'a>,
    takes_template: TakesTemplate<'a>,
    /// The [`standing`] attempts of each name.
    attempts: HashMap<String, Vec<Attempt>>,
    /// The names whose latest success is outdated.
    outdated: HashMap<String, Outdated>,
}

impl<'a> Resolver<'a> {
    pub fn new(namespace: &'a str, source: impl FnMut(&str, &str) -> Vec<Attempt> + 'a) -> Resolver<'a> {
        Resolver {
            namespace,
            source: Box::new(source),
            takes_template: Box::new(|_, _| true),
            attempts: HashMap::new(),
            outdated: HashMap::new(),
        }
    }

    /// Decides which runs of CronJobs are renewed with `--latest`. By default, all are.
    #[must_use]
    pub fn renewing_with(self, takes_template: impl Fn(&Attempt, &str) -> bool + 'a) -> Resolver<'a> {
        Resolver { takes_template: Box::new(takes_template), ..self }
    }

    /// Why the latest success of the Job `name` and its retries is outdated, if it is. `cron_job` owns it, or is empty.
    pub fn outdated(&mut self, name: &str, cron_job: &str) -> Option<Outdated> {
        enum Step {
            Load(String, String),
            Judge(String, String),
        }
        // Depth first without recursion, because a chain can be long. Reused names can form a cycle.
        let mut stack = vec![Step::Load(name.to_owned(), cron_job.to_owned())];
        while let Some(step) = stack.pop() {
            match step {
                Step::Load(name, _) if self.attempts.contains_key(&name) => {}
                Step::Load(name, cron_job) => {
                    let attempts = standing((self.source)(&name, &cron_job));
                    stack.push(Step::Judge(name.clone(), cron_job));
                    let inputs = attempts.first().into_iter().flat_map(|success| &success.lineage.inputs);
                    stack.extend(inputs.map(|input| Step::Load(input.name.clone(), input.cron_job.clone())));
                    self.attempts.insert(name, attempts);
                }
                Step::Judge(name, cron_job) => {
                    self.outdated.extend(self.judge(&name, &cron_job).map(|outdated| (name, outdated)));
                }
            }
        }
        self.outdated.get(name).cloned()
    }

    /// Its inputs have been judged.
    fn judge(&self, name: &str, cron_job: &str) -> Option<Outdated> {
        let success = self.attempts[name].first()?;
        let (job, inputs) = (&success.job, &success.lineage.inputs);
        let describe = |input: &JobInput, reason: &str, verb: &str, state: &str, renewal: Outdated| {
            let input = text::line(&input.name, NAME_MAX);
            let message = format!("{job} {verb} a result of {input} that {state}");
            Outdated { job: job.clone(), input, reason: reason.to_owned(), message, ..renewal }
        };
        // A Job that has read a later, failed attempt has nothing from the success before that.
        let mut of_successes = inputs
            .iter()
            .filter(|input| !self.attempts[&input.name].iter().skip(1).any(|it| is_from(input, &it.lineage)));
        // Renewing this result has no effect while an input is outdated itself.
        if let Some((input, upstream)) = of_successes.find_map(|it| Some((it, self.outdated.get(&it.name)?))) {
            return Some(describe(input, "InputOutdated", "was computed from", "is outdated", upstream.clone()));
        }
        let input = inputs.iter().find(|input| {
            let current = &self.attempts[&input.name];
            !current.is_empty() && !current.iter().any(|attempt| attempt.has_provided(input))
        })?;
        let latest =
            success.recorded_by.is_some() || (!cron_job.is_empty() && (self.takes_template)(success, cron_job));
        let renewal = Outdated {
            latest,
            command: success.renewal(self.namespace, latest).line().to_owned(),
            rerun_job: job.clone(),
            rerun_uid: if success.recorded_by.is_none() { success.lineage.uid.clone() } else { String::new() },
            ..Outdated::default()
        };
        let (reason, verb) = if input.kept {
            ("KeptWork", "keeps work that an earlier attempt computed from")
        } else {
            ("InputReplaced", "was computed from")
        };
        Some(describe(input, reason, verb, "has since been replaced", renewal))
    }
}

/// The latest success, and the later attempts that supersede it. Empty without a success, since only a success replaces a result.
fn standing(mut attempts: Vec<Attempt>) -> Vec<Attempt> {
    attempts.sort_by_key(|attempt| attempt.end);
    let success = attempts.iter().rposition(|attempt| attempt.verdict == Verdict::Succeeded).unwrap_or(attempts.len());
    attempts.into_iter().skip(success).filter(|attempt| attempt.verdict.supersedes(Verdict::Succeeded)).collect()
}

/// Judges from these Jobs alone.
pub fn among_jobs<'a>(namespace: &'a str, jobs: impl IntoIterator<Item = &'a Job>) -> Resolver<'a> {
    let mut by_name = HashMap::<&str, Vec<&Job>>::new();
    for job in jobs.into_iter().filter(|job| job.namespace() == namespace && !retry::is_name_reused(job)) {
        by_name.entry(retry::known_as(job)).or_default().push(job);
    }
    Resolver::new(namespace, move |name, _| {
        let mut jobs = by_name.remove(name).unwrap_or_default();
        jobs.sort_by_key(|job| retry::order(job));
        jobs.into_iter().filter_map(Attempt::of).collect()
    })
}

/// Judges from the `status.runs` of these CronJobs alone.
pub fn among_records<'a>(namespace: &'a str, cron_jobs: impl IntoIterator<Item = &'a CronJob>) -> Resolver<'a> {
    let cron_jobs = cron_jobs.into_iter().filter(|cron_job| cron_job.namespace() == namespace);
    let runs: HashMap<&str, &[CronJobRun]> =
        cron_jobs.filter_map(|cron_job| Some((cron_job.name(), &cron_job.status.as_ref()?.runs[..]))).collect();
    Resolver::new(namespace, move |name, cron_job| {
        let mut attempts = Vec::new();
        if let Some(run) = runs.get(cron_job).and_then(|runs| runs.iter().rfind(|run| run.name == name)) {
            add_record(&mut attempts, cron_job, run);
        }
        attempts
    })
}

/// One line with the cause and the command.
pub fn warning(outdated: &Outdated) -> String {
    format!("this result is outdated: {}; renew it with `{}`", outdated.message, outdated.command)
}

/// For an explanation.
pub fn next_step(outdated: &Outdated) -> String {
    format!("Renew it, and what follows it: `{}`.", outdated.command)
}

/// As the CLI prints it.
pub fn to_json(it: &Outdated) -> Value {
    json!({
        "job": it.job, "input": it.input, "reason": it.reason, "message": it.message, "command": it.command,
        "rerunJob": it.rerun_job, "rerunUid": it.rerun_uid, "latest": it.latest,
    })
}

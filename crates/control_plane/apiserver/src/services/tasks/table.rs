//! The task table of one Job for one caller. A source that cannot be read yields a warning, and never costs a row.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use api::indexes::{Indexes, is_indexed};
use api::meta::Object;
use api::parameters::COLUMNS_MAX;
use api::status::StatusError;
use api::tasks::attempts::{self, PodRuns};
use api::tasks::outputs::Outputs;
use api::tasks::states::States;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::{Target, pods as pod_resource};
use apiserver_core::storage::cache::Filter;
use proto::batch_v1::Job;
use proto::core_v1::Pod;
use proto::raftsman_v1::{LogRun, Task, TaskValue};

use super::parameters::Reader;
use super::pods::{self, ByUid, MEASURED_MAX, Pods};
use super::{JOBS_MAX, Tasks};

/// A page ends after the row that exceeds this.
const PARAMETER_BYTES_MAX: usize = 1 << 20;
/// For the parameters of one page, and again for its runs. Together they are below the timeout of clients.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(10);
/// Beyond this many, no warning about a single task is added.
const WARNINGS_MAX: usize = 10;

/// Which of the costly parts of a task to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Detail {
    pub parameters: bool,
    pub attempts: bool,
}

impl Detail {
    pub const ALL: Detail = Detail { parameters: true, attempts: true };
}

pub(crate) struct Table {
    service: Tasks,
    ctx: RequestContext,
    /// The Job, after the attempts that it continues.
    jobs: Vec<Job>,
    pods: Pods,
    states: States,
    outputs: Outputs,
    may_read_pods: bool,
    may_read_logs: bool,
    reader: Option<Reader>,
    /// The table of parameters has failed as a whole, and is not tried again.
    lacks_parameters: bool,
    parameter_names: Vec<String>,
    warnings: BTreeSet<String>,
}

impl Table {
    pub(super) fn new(service: Tasks, ctx: RequestContext, mut jobs: Vec<Job>) -> Table {
        let mut warnings = BTreeSet::new();
        if jobs.len() > JOBS_MAX {
            jobs.drain(..jobs.len() - JOBS_MAX);
            warnings.insert(format!("only the attempts of the last {JOBS_MAX} retries are listed"));
        }
        let job = jobs.last().expect("the Job itself is there");
        let pods = Pods::of(&service.registry, &jobs);
        let may = |verb, subresource| {
            let authorizer = &service.registry.authorizer;
            let target = Target { resource: pod_resource(), namespace: job.namespace(), name: "" };
            let permit = authorizer.permit(&ctx.identity, verb, target, subresource);
            permit.is_ok_and(|permit| authorizer.require_all(&ctx.identity, &permit, &Filter::default()).is_ok())
        };
        let may_read_logs = may("get", "log");
        let may_read_pods = may_read_logs || may("list", "");
        if !may_read_logs {
            let missing = if may_read_pods { "attempts whose Pods were deleted" } else { "attempts and their figures" };
            warnings.insert(format!("{missing} are not shown, because you lack the permission to get pods/log"));
        }
        if job.spec.as_ref().is_some_and(|spec| !is_indexed(spec) && spec.completions != Some(1)) {
            warnings.insert("the Job is not Indexed, so all its Pods are attempts of one task".to_owned());
        }
        let template = job.spec.as_ref().and_then(|spec| spec.template.as_ref());
        if template.is_none() {
            warnings.insert("any parameters are missing, because the Job's record has no template".to_owned());
        }
        let outputs = Outputs::of(job);
        warnings.extend(outputs.warnings().iter().cloned());
        Table {
            states: States::of(job, &pods.started()),
            service,
            ctx,
            jobs,
            pods,
            outputs,
            may_read_pods,
            may_read_logs,
            reader: None,
            lacks_parameters: false,
            parameter_names: Vec::new(),
            warnings,
        }
    }

    /// The same table with nothing read yet.
    pub fn reopen(&self) -> Table {
        Table::new(self.service.clone(), self.ctx.clone(), self.jobs.clone())
    }

    /// Whether the caller may read Pods, logs and parameters. Two tables of a Job with the same permissions have the same rows.
    pub fn permissions(&self) -> [bool; 3] {
        let namespace = self.job().namespace();
        let may_read = |id| self.service.files.may_get(&self.ctx, namespace, id);
        [self.may_read_pods, self.may_read_logs, super::parameters::upload(self.job()).is_some_and(may_read)]
    }

    pub fn job(&self) -> &Job {
        self.jobs.last().expect("the Job itself is there")
    }

    pub fn states(&self) -> &States {
        &self.states
    }

    /// Those of the rows that have been read.
    pub fn parameter_names(&self) -> &[String] {
        &self.parameter_names
    }

    pub fn output_names(&self) -> &[String] {
        self.outputs.names()
    }

    /// Whether the caller may see the attempts of deleted Pods.
    pub fn reads_archive(&self) -> bool {
        self.may_read_logs
    }

    /// What the rows that have been read lack.
    pub fn warnings(&self) -> Vec<String> {
        self.warnings.iter().cloned().collect()
    }

    /// The tasks of these increasing indexes. If their parameters are long, only the first ones, but at least one.
    pub async fn read(&mut self, mut indexes: &[u32], detail: Detail) -> Vec<Task> {
        let mut parameters = Vec::new();
        if detail.parameters && !self.lacks_parameters {
            let read = tokio::time::timeout(SOURCE_TIMEOUT, self.read_parameters(indexes, &mut parameters)).await;
            match read.unwrap_or_else(|_| Err(timed_out())) {
                Ok(count) => indexes = &indexes[..count],
                Err(error) => {
                    self.lacks_parameters = true;
                    self.warnings.insert(format!("cannot read the parameters of tasks: {}", error.message()));
                }
            }
        }
        let mut known = Known::default();
        if detail.attempts && self.may_read_pods {
            self.read_attempts(indexes, &mut known).await;
        }
        let mut tasks = self.assemble(indexes, &known);
        if detail.attempts && self.may_read_logs {
            let room = WARNINGS_MAX.saturating_sub(self.warnings.len());
            let unlisted = Vec::from_iter(self.unlisted_pods(&tasks, &known).take(room));
            self.warnings.extend(unlisted);
        }
        for (task, row) in tasks.iter_mut().zip(parameters) {
            task.parameters = row;
        }
        tasks
    }

    fn assemble(&self, indexes: &[u32], known: &Known) -> Vec<Task> {
        let mut by_index: HashMap<u32, Vec<&PodRuns>> = HashMap::new();
        for (index, pod) in known.pods.values().filter_map(|pod| Some((pod.index()?, pod))) {
            by_index.entry(index).or_default().push(pod);
        }
        let task = |&index: &u32| {
            let pods = by_index.get(&index).map_or(&[][..], Vec::as_slice);
            let wait = known.waits.get(&index).map(String::as_str);
            let task = attempts::task(&self.jobs, index, self.states.get(index), pods, wait, self.ctx.now);
            Task { outputs: self.outputs.get(index).to_vec(), ..task }
        };
        indexes.iter().map(task).collect()
    }

    /// A warning for each deleted Pod that a Job names, and that is not among the attempts. A task without figures has its own.
    fn unlisted_pods<'a>(&'a self, tasks: &'a [Task], known: &'a Known) -> impl Iterator<Item = String> {
        tasks.iter().filter(|task| !attempts::lacks_figures(task)).flat_map(move |task| {
            let unlisted = attempts::unlisted_failures(&self.jobs, task);
            let deleted = unlisted.filter(|failure| !known.existing.contains(&failure.last_pod));
            deleted.map(|failure| attempts::unlisted_warning(task.index, failure))
        })
    }

    /// Returns how many of the indexes fit on a page.
    async fn read_parameters(&mut self, indexes: &[u32], rows: &mut Vec<Vec<TaskValue>>) -> Result<usize, StatusError> {
        if self.reader.is_none() {
            let job = self.jobs.last().expect("the Job itself is there");
            self.reader = Reader::open(&self.service.files, &self.ctx, job).await?;
        }
        let Some(reader) = &mut self.reader else { return Ok(indexes.len()) };
        let mut bytes = 0;
        for &index in indexes {
            let mut values = Vec::new();
            match reader.row(index).await? {
                Ok(row) => {
                    values.extend(row.into_iter().map(|(name, value)| TaskValue { name, value, is_literal: false }))
                }
                Err(error) if self.warnings.len() < WARNINGS_MAX => {
                    self.warnings.insert(format!("cannot read the parameters of some tasks: {error}"));
                }
                Err(_) => {}
            }
            for TaskValue { name, value, .. } in &values {
                bytes += name.len() + value.len();
                if self.parameter_names.len() < COLUMNS_MAX && !self.parameter_names.contains(name) {
                    self.parameter_names.push(name.clone());
                }
            }
            rows.push(values);
            if bytes > PARAMETER_BYTES_MAX {
                break;
            }
        }
        Ok(rows.len())
    }

    async fn read_attempts(&mut self, indexes: &[u32], known: &mut Known) {
        for &index in indexes {
            for pod in self.pods.get(index).iter().filter_map(pods::Cached::decode) {
                known.waits.extend(wait(&pod).map(|reason| (index, reason)));
                known.existing.insert(pod.name().to_owned());
                known.pods.insert(pod.uid().to_owned(), pods::runs(&pod));
            }
        }
        if self.may_read_logs && !indexes.is_empty() {
            let read = tokio::time::timeout(SOURCE_TIMEOUT, self.read_archive(indexes, known)).await;
            let problems = read.unwrap_or_else(|_| Err(timed_out()));
            let problems = problems.unwrap_or_else(|error| BTreeSet::from([error.message().to_owned()]));
            self.warnings.extend(problems.iter().map(|problem| format!("attempts may be missing: {problem}")));
        }
        if !pods::measure(&self.service.registry, &mut known.pods).await {
            self.warnings
                .insert(format!("only the {MEASURED_MAX} oldest running tasks of a page have current figures"));
        }
    }

    /// Returns why runs may be missing.
    async fn read_archive(&self, indexes: &[u32], known: &mut Known) -> Result<BTreeSet<String>, StatusError> {
        let archive = &self.service.archive;
        let selected = self.job().spec.as_ref().is_some_and(is_indexed);
        let selected: Option<Indexes> = selected.then(|| indexes.iter().map(|index| index.cast_signed()).collect());
        let mut problems = BTreeSet::new();
        for job in &self.jobs {
            let found = archive.archived_runs(&self.ctx, job, selected.as_ref()).await?;
            known.add(found.runs);
            problems.extend(found.warnings);
        }
        // Asking every node is costly, so it needs a sign that a run is missing or outdated.
        let tasks = self.assemble(indexes, known);
        let lacks_runs = tasks.iter().any(attempts::lacks_figures)
            || self.unlisted_pods(&tasks, known).next().is_some()
            || attempts::lack_reasons(&tasks, &self.jobs);
        if !problems.is_empty() || !lacks_runs {
            return Ok(problems);
        }
        for job in &self.jobs {
            let Some(runs) = archive.unarchived_runs(&self.ctx, job, selected.as_ref()).await? else { continue };
            known.add(runs);
            // A run may have moved from its node to the archive in between.
            known.add(archive.archived_runs(&self.ctx, job, selected.as_ref()).await?.runs);
        }
        Ok(problems)
    }
}

/// What has been read about the Pods of a page.
#[derive(Default)]
struct Known {
    pods: ByUid,
    /// The names of those that have not been deleted.
    existing: HashSet<String>,
    /// By index, why its Pod does not run.
    waits: HashMap<u32, String>,
}

impl Known {
    fn add(&mut self, runs: Vec<LogRun>) {
        for run in runs {
            self.pods.entry(run.pod_uid.clone()).or_default().add(run);
        }
    }
}

fn wait(pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref().filter(|status| status.phase == "Pending")?;
    Some(api::why::pod::wait(pod.spec.as_ref()?, status)?.0.reason)
}

fn timed_out() -> StatusError {
    api::status::failure(504, "Timeout", "a server, node or bucket did not respond in time".to_owned())
}

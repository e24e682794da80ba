//! Explains a Job, or the record of a deleted one, with the last log lines of its failed Pods.
//!
//! The wording and grouping are in [`api::why::explanation`]. This module chooses which logs to read, within bounds.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use api::advice::Command;
use api::indexes::Indexes;
use api::job_state::JobState;
use api::meta::Object;
use api::why::explanation::{self, Evidence, LogTail};
use api::why::{failure, reason, usage};
use api::{job_record, text, time};
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::{Target, pods, resource_of};
use apiserver_files::log_archive::{LogArchive, Runs};
use futures::StreamExt;
use proto::batch_v1::{Job, JobFailure};
use proto::core_v1::{Node, Pod};
use proto::raftsman_v1::{ContainerUsage, JobExplanation, LiveUsage, LogRun, LogRunFilter, UsageRequest};
use tracing::Instrument;

use crate::registry::{Registry, StatusError};
use crate::services::queues::{self, Places};
use crate::services::tasks::Tasks;
use crate::services::{history, lineage};

/// Logs that one request reads. Each group gets at least one.
const LOGS_MAX: usize = 100;
/// Running Pods that one request checks for failed containers, and whose nodes it checks for network problems.
const PODS_MAX: usize = 1000;
/// Running Pods whose usage one request asks for.
const MEASURED_PODS_MAX: usize = 200;
const USAGE_TIMEOUT: Duration = Duration::from_secs(3);
const READS_AT_ONCE: usize = 16;
/// The end of a log that is searched for an error.
const LINES: usize = 100;
/// For listing the failed runs. After that, a node may still have the latest Pod of each group.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);
/// For choosing the runs, which includes that list.
const CHOOSE_TIMEOUT: Duration = Duration::from_secs(6);
const READ_TIMEOUT: Duration = Duration::from_secs(4);
const NOTICE_MAX: usize = 300;

#[derive(Clone)]
pub struct Explainer {
    registry: Arc<Registry>,
    archive: Arc<LogArchive>,
    tasks: Tasks,
}

impl Explainer {
    pub fn new(registry: Arc<Registry>, archive: Arc<LogArchive>, tasks: Tasks) -> Explainer {
        Explainer { registry, archive, tasks }
    }

    /// Authorizes `get jobs`, and `get pods/log` for the log lines. An empty `uid` means the existing Job or else the newest
    /// record. Logs that cannot be read are reported in `log_notice`, not as an error.
    pub async fn explain(
        &self,
        ctx: &RequestContext,
        namespace: &str,
        name: &str,
        uid: &str,
    ) -> Result<JobExplanation, StatusError> {
        let history::Found { job, record, .. } = history::find(&self.registry, ctx, namespace, name, uid).await?;
        let mut evidence = explanation::evidence(&job);
        let mut notice = None;
        if !evidence.is_empty() || has_unrecorded_failures(&job) {
            let span = tracing::debug_span!("explain", namespace, name);
            notice = self.add_logs(ctx, &job, &mut evidence).instrument(span).await.err();
        }
        let mut explained = explanation::of(&job, ctx.now, evidence);
        explained.log_notice = text::line(&notice.unwrap_or_default(), NOTICE_MAX);
        explained.notes.extend(crate::services::result_notes::of(&self.registry, &job));
        self.registry.explain_blocked(ctx, &job, &mut explained).await?;
        if explained.reason == reason::WAITING_FOR_DEPENDENCIES
            && let Some(step) = self.registry.deleted_dependencies(ctx, &job).into_iter().next()
        {
            explained.next_step = step;
        }
        explained.deleted = record.is_some();
        explained.retired = record.as_ref().is_some_and(|record| record.retired);
        if let Some(record) = record.filter(|record| record.result == job_record::CANCELLED) {
            explained.state = record.result;
        }
        let namesake = self.registry.cached(Target { resource: resource_of::<Job>(), namespace, name });
        if explained.deleted && namesake.is_some() && Command::new("raftsman job retry").is_in(&explained.next_step) {
            let logs = api::why::commands::for_job("logs", namespace, (name, job.uid()), "");
            explained.next_step = format!("A newer Job has its name, so it cannot be retried. Its logs: {logs}.");
        }
        if JobState::of(&job).is_finished() {
            history::catch_up(&self.registry).await?;
            explained.outdated = lineage::outdated(&self.registry, ctx, &job);
        }
        if let Some(outdated) = explained.outdated.as_ref().filter(|_| JobState::of(&job) == JobState::Complete) {
            explained.next_step = api::lineage::next_step(outdated);
        }
        explained.suggestion = usage::suggest(&job, &history::earlier_runs(&self.registry, ctx, &job));
        if !explained.deleted && JobState::of(&job) != JobState::Complete {
            let pods = self.active_pods(&job);
            explanation::add_running_pods(&mut explained, &job, &pods);
            explained.notes.extend(api::why::checkpoint_copies::notes(&pods, ctx.now));
            api::why::node::add_network_problem(&mut explained, self.nodes_of(&job, &pods));
            explanation::add_node_faults(&mut explained, &pods, self.nodes_of(&job, &pods));
            self.add_maintenance(&mut explained, &job, &pods);
            let (live, pace) = tokio::join!(self.live_usage(ctx, &job, &pods), self.tasks.pace(ctx, &job));
            if let Some(pace) = &pace {
                explained.notes.extend(self.tasks.straggler_notes(ctx, &job, pace).await);
            }
            explained.live = live;
            explained.pace = pace;
        }
        if explained.deleted || api::queue::of_job(&job).is_none() || JobState::of(&job).is_finished() {
            return Ok(explained);
        }
        let (registry, ctx) = (self.registry.clone(), ctx.clone());
        queues::compute(move || {
            let (place, cause) = Places::new(&registry, &ctx).explain(&job).unzip();
            if let Some(cause) = cause.flatten() {
                explanation::set_queue_diagnosis(&mut explained, &job, cause.reason, &cause.why);
            }
            Ok(JobExplanation { queue: place, ..explained })
        })
        .await
    }

    fn add_maintenance(&self, explained: &mut JobExplanation, job: &Job, pods: &[Pod]) {
        let nodes = self.registry.caches.kind(resource_of::<Node>());
        let used = BTreeSet::from_iter(pods.iter().map(node_of)).into_iter();
        api::why::node::add_eviction_pause(explained, used.filter_map(|name| nodes.get(name)?.decode().downcast()));
        let all = || nodes.view("", 0).objects.into_iter().filter_map(|node| node.decode().downcast::<Node>());
        api::why::node::add_cordons(explained, || all().filter(|node| api::why::node::selects(job, node)));
    }

    /// The Job's Pods that are on a node and have not ended.
    fn active_pods(&self, job: &Job) -> Vec<Pod> {
        // A long name is shortened in the names of its Pods.
        let prefix = api::meta::key_of(job.namespace(), api::meta::cut(job.name(), 40));
        let alike = self.registry.caches.kind(pods()).prefixed(&prefix);
        let is_manual = job.spec.as_ref().is_some_and(|spec| spec.manual_selector == Some(true));
        let active = alike.iter().filter(|pod| {
            let is_labelled = is_manual || pod.labels().values().any(|value| value == job.uid());
            is_labelled
                && !pod.field("spec.nodeName").is_empty()
                && ["Pending", "Running"].contains(&pod.field("status.phase"))
        });
        let decoded = active.take(PODS_MAX).filter_map(|pod| pod.decode().downcast::<Pod>());
        decoded.filter(|pod| pod.controller().is_some_and(|owner| owner.uid == job.uid())).collect()
    }

    /// The nodes on which Pods of the Job run, or have last failed.
    fn nodes_of(&self, job: &Job, pods: &[Pod]) -> impl Iterator<Item = Node> {
        let running = pods.iter().filter(|pod| pod.status.as_ref().is_some_and(|status| status.phase == "Running"));
        let mut names: BTreeSet<String> = running.map(|pod| node_of(pod).to_owned()).collect();
        names.extend(job.status.iter().flat_map(|status| &status.failures).map(|failure| failure.last_node.clone()));
        let nodes = self.registry.caches.kind(resource_of::<Node>());
        names.into_iter().filter_map(move |name| nodes.get(&name)?.decode().downcast_ref::<Node>().cloned())
    }

    /// Asks the agents, so that nothing has to be stored while a Job runs.
    async fn live_usage(&self, ctx: &RequestContext, job: &Job, pods: &[Pod]) -> Option<LiveUsage> {
        let mut nodes: HashMap<String, UsageRequest> = HashMap::new();
        for pod in pods.iter().filter(|pod| usage::running(pod).next().is_some()).take(MEASURED_PODS_MAX) {
            let containers = usage::running(pod).map(|(container, ..)| ContainerUsage {
                pod_uid: pod.uid().to_owned(),
                container: container.name.clone(),
                ..ContainerUsage::default()
            });
            nodes.entry(node_of(pod).to_owned()).or_default().containers.extend(containers);
        }
        let mut live = usage::live(pods, &self.registry.samples(nodes, USAGE_TIMEOUT).await, ctx.now)?;
        if pods.len() >= PODS_MAX {
            live.running_pods = live.running_pods.max(job.status.as_ref().map_or(0, |status| status.ready()));
        }
        Some(live)
    }

    /// The error says why some or all logs are missing.
    async fn add_logs(&self, ctx: &RequestContext, job: &Job, evidence: &mut Vec<Evidence>) -> Result<(), String> {
        let target = Target { resource: pods(), namespace: job.namespace(), name: "" };
        if self.registry.permit(ctx, "get", target, "log").is_err() {
            return Err("log lines are not shown, because you lack the permission to get pods/log".to_owned());
        }
        let chosen = tokio::time::timeout(CHOOSE_TIMEOUT, self.choose(ctx, job, evidence)).await;
        let (chosen, mut problem) = chosen.map_err(|_| timed_out())??;
        let read = |(group, run): (usize, LogRun)| async move {
            let lines = self.archive.last_lines(ctx, &run, LINES).await;
            (group, lines.map(|lines| LogTail::new(&run, &lines)))
        };
        let reads: Vec<_> = chosen.into_iter().map(read).collect();
        let mut reads = futures::stream::iter(reads).buffer_unordered(READS_AT_ONCE);
        let deadline = tokio::time::Instant::now() + READ_TIMEOUT;
        while let Some((group, tail)) =
            tokio::time::timeout_at(deadline, reads.next()).await.map_err(|_| timed_out())?
        {
            match tail {
                Ok(tail) => evidence[group].logs.push(tail),
                Err(error) => problem = Some(unreadable(&error)),
            }
        }
        problem.map_or(Ok(()), Err)
    }

    /// The runs to read, each with the position of its group, and why some may be missing.
    async fn choose(
        &self,
        ctx: &RequestContext,
        job: &Job,
        evidence: &mut Vec<Evidence>,
    ) -> Result<(Vec<(usize, LogRun)>, Option<String>), String> {
        let failed = self.runs(ctx, job, LogRunFilter { failed: true, ..Default::default() });
        let failed = tokio::time::timeout(LIST_TIMEOUT, failed).await;
        let (failed, mut problem) = failed.unwrap_or_else(|_| Ok((Vec::new(), Some(timed_out()))))?;
        if has_unrecorded_failures(job) {
            add_unrecorded(evidence, &failed);
        }
        let mut chosen = Vec::new();
        let failed_indexes = Indexes::known(job.status.as_ref().map_or("", |status| status.failed_indexes()), i32::MAX);
        let has_failed = |index: u32| i32::try_from(index).is_ok_and(|index| failed_indexes.contains(index));
        for (group, Evidence { failure, .. }) in evidence.iter().enumerate() {
            let mut runs = runs_of(failure, &failed);
            if runs.is_empty() && ![reason::OTHER, reason::STOPPED, reason::START_ERROR].contains(&&*failure.reason) {
                let filter = LogRunFilter { pod: failure.last_pod.clone(), ..Default::default() };
                runs.extend(telling_run(failure, self.runs(ctx, job, filter).await?.0));
                if runs.is_empty() && failure.exit_code.is_some() {
                    problem.get_or_insert_with(|| format!("the log of Pod {} is no longer stored", failure.last_pod));
                }
            }
            // If not all logs are read, those that decided the result must be.
            runs.sort_by_key(|run| (run.pod != failure.last_pod, !run.index.is_some_and(has_failed)));
            let room = LOGS_MAX.saturating_sub(chosen.len() + evidence.len() - group - 1).max(1);
            chosen.extend(runs.into_iter().take(room).map(|run| (group, run)));
        }
        Ok((chosen, problem))
    }

    /// The first page of runs, the latest first, and why it may be incomplete.
    async fn runs(
        &self,
        ctx: &RequestContext,
        job: &Job,
        filter: LogRunFilter,
    ) -> Result<(Vec<LogRun>, Option<String>), String> {
        let listed = self.archive.list(ctx, job, Runs { filter, ..Runs::default() }).await;
        let mut listed = listed.map_err(|error| unreadable(&error))?;
        listed.runs.sort_by_key(|run| Reverse((time::opt(&run.started_at), run.run)));
        Ok((listed.runs, listed.warnings.first().map(|warning| format!("some logs may be missing: {warning}"))))
    }
}

fn node_of(pod: &Pod) -> &str {
    pod.spec.as_ref().map_or("", |spec| &spec.node_name)
}

fn timed_out() -> String {
    "some logs could not be read in time; a node or the log archive is slow or unreachable".to_owned()
}

fn unreadable(error: &StatusError) -> String {
    format!("some logs could not be read: {}", error.message())
}

/// A Pod enters `status.failures` when it is counted: not while it or its index is being retried, and not below cluster
/// version 2.
fn has_unrecorded_failures(job: &Job) -> bool {
    let Some(status) = &job.status else { return false };
    let retries =
        status.waiting.as_ref().is_some_and(|it| [reason::CRASH_LOOP, reason::BACK_OFF].contains(&&*it.reason));
    (retries && !JobState::of(job).is_finished()) || (status.failed > 0 && status.failures.is_empty())
}

/// Adds a group for each cause that only the runs show. `failed`: the latest first.
fn add_unrecorded(evidence: &mut Vec<Evidence>, failed: &[LogRun]) {
    let (mut seen, mut groups) = (HashSet::new(), Vec::new());
    for run in failed.iter().filter(|run| seen.insert(&run.pod_uid)) {
        let cause = JobFailure {
            reason: run.reason.clone(),
            container: run.container.clone(),
            init: run.init,
            exit_code: run.exit_code,
            pods: 1,
            last_pod: run.pod.clone(),
            last_node: run.node.clone(),
            last_time: run.finished_at,
            ..JobFailure::default()
        };
        if !evidence.iter().any(|known| is_run_of(&known.failure, run)) {
            failure::record(&mut groups, cause);
        }
    }
    evidence.extend(groups.into_iter().map(|failure| Evidence { failure, logs: Vec::new() }));
}

fn is_run_of(failure: &JobFailure, run: &LogRun) -> bool {
    // Depending on the agent's and the cluster's version, either side may not know of a failed probe.
    let plain = |reason: &str| reason.replace(reason::UNHEALTHY, reason::ERROR);
    (&failure.container, failure.exit_code) == (&run.container, run.exit_code)
        && (plain(&failure.reason) == plain(&run.reason)
            || (failure.reason == reason::OOM_KILLED && run.exit_code == Some(failure::EXIT_AFTER_KILL)))
}

/// The latest matching run of each Pod of a group. If more Pods match than the group has, nothing tells which are its own.
fn runs_of(failure: &JobFailure, failed: &[LogRun]) -> Vec<LogRun> {
    let mut seen = HashSet::new();
    let runs = failed.iter().filter(|run| is_run_of(failure, run) && seen.insert(&run.pod_uid));
    let runs: Vec<LogRun> = runs.cloned().collect();
    let is_certain = i32::try_from(runs.len()).is_ok_and(|pods| pods <= failure.pods);
    if is_certain && failure.reason != reason::START_ERROR { runs } else { Vec::new() }
}

/// Of one Pod's runs, the latest first, the one that shows why it failed or where it was stopped.
fn telling_run(failure: &JobFailure, runs: Vec<LogRun>) -> Option<LogRun> {
    let fits = |run: &LogRun| failure.container.is_empty() || is_run_of(failure, run);
    runs.into_iter().filter(fits).min_by_key(|run| (run.exit_code == Some(0), !run.default_container))
}

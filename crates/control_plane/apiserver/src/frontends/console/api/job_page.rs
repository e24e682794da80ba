//! `GET /ui/rows/job`: one Job with its attempts, Pods and Events, live or from its record.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::time::{Duration, Instant};

use api::meta::{Object, key_of};
use api::runs::{self, Run};
use api::status::StatusError;
use api::{dependency, files, indexes, job_changes, job_record, retry, time, verdict};
use apiserver_files::log_archive::Runs;
use proto::batch_v1::Job;
use proto::core_v1::{Event, Pod};
use proto::raftsman_v1::{HistoryListRequest, LogRunFilter};

use super::call::{Call, Subject, decode, derived_prefix, millis, non_empty};
use super::contract::{Time, responses};
use super::graph::{self, Graph};
use super::jobs::{self, JobRow, JobSummary};
use super::outdated::{self, Outdated};
use super::params::invalid;
use super::pods::{self, PodSummary, PodsWindow, Strip};
use super::summaries::Table;
use crate::services::queues::Places;
use crate::services::{history, lineage};

const ATTEMPTS_MAX: usize = 20;
const EVENTS_MAX: usize = 20;
const POD_EVENTS_MAX: usize = 30;
const CONTAINERS_MAX: usize = 20;
/// Bounds an Event, because the page is sent again with every change.
const TEXT_BYTES_MAX: usize = 2048;
/// The runs that are read from the archive to show deleted Pods.
const RUNS_MAX: u32 = 2000;
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(5);
const ARCHIVE_REFRESH: Duration = Duration::from_secs(10);

responses!(
    /// `GET /ui/rows/job?ns=&name=&uid=&graph=&view=&state=&q=&from=&rows=`: the live Job, else its newest record; `uid` selects
    /// one attempt. The parameters from `state` on select Pods. Use `rows=0` for the logs and graph views.
    pub(super) struct JobPage {
        job: JobRow,
        /// What to do about `job.why`. May be empty.
        next_step: String,
        created_by: Option<String>,
        parallelism: Option<i32>,
        backoff_limit: Option<i32>,
        indexed: bool,
        /// The names of the first 20 containers.
        containers: Vec<String>,
        /// Whether it depends on a Job, or a Job depends on it.
        has_graph: bool,
        /// Whether it collects files.
        collects: bool,
        /// Present if its tasks have parameters.
        sweep: Option<bool>,
        /// The overview has the task table instead of `pods`, and `state` and `q` are ignored: with `view=tasks`, and for a
        /// sweep unless `view=pods`.
        shows_tasks: bool,
        /// The digests of the uploads that this attempt ran. `GET /ui/api/result` takes them too.
        uploads: Vec<String>,
        outdated: Option<Outdated>,
        may_read_logs: bool,
        /// What was left out of its record.
        cut: Vec<String>,
        /// The original Job, its retries and other Jobs of the same name, oldest first, including this one. At most 20.
        attempts: Vec<JobRow>,
        earlier_success: Option<EarlierSuccess>,
        /// With `graph=true`, which needs the permission to list Jobs.
        graph: Option<Graph>,
        /// The latest 20 of the Job, and 30 of its Pods with warnings preferred, newest first. Absent if the caller may not
        /// list Events.
        events: Option<Vec<JobEvent>>,
        /// Absent if the caller may not list Pods, and with `showsTasks`.
        pods: Option<PodsWindow>,
        /// Why deleted Pods may be missing from `pods`.
        notice: Option<String>,
        /// Absent if there are no Pods.
        strip: Option<Strip>,
    }

    /// A success of this Job or of another of its attempts, and the latest rerun, which has not succeeded.
    struct EarlierSuccess {
        success: JobRow,
        rerun: JobRow,
    }

    struct JobEvent {
        time: Time,
        /// Absent if it is about the Job itself.
        pod: Option<String>,
        warning: bool,
        reason: String,
        message: String,
        count: i32,
    }
);

/// What a stream remembers between updates.
#[derive(Default)]
pub(super) struct Memory {
    archived: ArchivedPods,
    deleted_jobs: graph::DeletedJobs,
}

/// The deleted Pods of the Job, as the log archive last listed them.
#[derive(Default)]
struct ArchivedPods {
    /// The Job's UID, and when to list them again.
    listed: Option<(String, Instant)>,
    pods: Vec<PodSummary>,
    notice: String,
}

impl ArchivedPods {
    async fn refresh(&mut self, call: &Call, job: &Job) {
        match &self.listed {
            Some((uid, at)) if uid == job.uid() && Instant::now() < *at => return,
            Some((uid, _)) if uid == job.uid() => {}
            _ => self.pods.clear(),
        }
        let list = |failed| {
            let runs =
                Runs { filter: LogRunFilter { failed, ..Default::default() }, limit: RUNS_MAX, ..Runs::default() };
            call.sources.archive.list(&call.ctx, job, runs)
        };
        let listing = async {
            let mut page = list(false).await?;
            if !page.next_page.is_empty() {
                let seen: HashSet<String> = page.runs.iter().map(|run| run.pod.clone()).collect();
                page.runs.extend(list(true).await?.runs.into_iter().filter(|run| !seen.contains(&run.pod)));
                page.warnings.push(format!("only the first {RUNS_MAX} container runs and failed ones are listed"));
            }
            Ok::<_, StatusError>(page)
        };
        let begun = Instant::now();
        let problems = match tokio::time::timeout(ARCHIVE_TIMEOUT, listing).await {
            Ok(Ok(page)) => {
                self.pods = pods::deleted(&page.runs);
                page.warnings.join("; ")
            }
            Ok(Err(error)) => error.message().to_owned(),
            Err(_) => "the log archive did not respond".to_owned(),
        };
        self.notice = if problems.is_empty() { problems } else { format!("Deleted Pods may be missing: {problems}") };
        self.listed = Some((job.uid().to_owned(), Instant::now() + ARCHIVE_REFRESH.max(begun.elapsed() * 20)));
    }
}

pub(super) async fn compute(
    call: &Call,
    job_table: &Table<JobSummary>,
    pod_table: &Table<PodSummary>,
    Memory { archived, deleted_jobs }: &mut Memory,
) -> Result<JobPage, StatusError> {
    let Subject { job, cut } = call.subject().await?;
    let is_sweep = super::parameters::upload(&job).is_some();
    let shows_tasks = match call.params.view.as_str() {
        "" => is_sweep,
        "tasks" => true,
        "pods" => false,
        other => return Err(invalid("view", other, "tasks or pods")),
    };
    if !shows_tasks {
        call.params.require_states(&pods::STATES)?;
    }
    let (namespace, spec, is_deleted) = (job.namespace(), job.spec.as_ref(), cut.is_some());
    let may_read_logs = call.may::<Pod>("get", "log", namespace, "");
    let is_awaited = || call.may_list::<Job>(namespace) && has_dependents(call, job_table, &job);
    let live_row = || jobs::placed_row(call, &job, &mut Places::new(call.registry(), &call.ctx));
    let outdated = lineage::outdated(call.registry(), &call.ctx, &job).filter(|outdated| outdated.job == job.name());
    let related = runs::group(namesakes(call, &job).await?);
    let mut page = JobPage {
        attempts: attempts(call, &job, &related),
        earlier_success: earlier_success(call, &job, &related),
        graph: if call.params.graph { Some(graph::compute(call, &job, job_table, deleted_jobs).await?) } else { None },
        job: if is_deleted { jobs::row(call, &job, true) } else { live_row() },
        next_step: verdict::explain(&job, call.ctx.now).next_step,
        created_by: non_empty(&job_record::started_by(&job)),
        parallelism: spec.and_then(|spec| spec.parallelism),
        backoff_limit: spec.and_then(|spec| spec.backoff_limit),
        indexed: spec.is_some_and(indexes::is_indexed),
        containers: containers(&job),
        has_graph: !dependency::of(&job).is_empty() || is_awaited(),
        collects: files::results_id(&job).is_some(),
        sweep: is_sweep.then_some(true),
        shows_tasks,
        uploads: job_changes::uploads(&job).into_iter().map(str::to_owned).collect(),
        outdated: outdated::of(call, outdated).await?,
        may_read_logs,
        cut: cut.unwrap_or_default(),
        events: None,
        pods: None,
        notice: None,
        strip: None,
    };
    if !call.may_list::<Pod>(namespace) {
        page.events = events(call, &job, &job.key(), &[]);
        return Ok(page);
    }
    // With a selector of its own, a Job may have adopted Pods of any name.
    let is_manual = spec.and_then(|spec| spec.manual_selector) == Some(true);
    let prefix = if is_manual { key_of(namespace, "") } else { derived_prefix(namespace, job.name()) };
    let snapshot = pod_table.snapshot(call);
    let mut all: Vec<&PodSummary> = snapshot.prefixed(&prefix).iter().map(|entry| entry.summary(call)).collect();
    all.retain(|pod| pod.job.as_ref().is_some_and(|(_, uid)| &**uid == job.uid()));
    let counted = job.status.as_ref().map_or(0, |status| status.succeeded.saturating_add(status.failed));
    // The table reads the archive itself, and only for its rows.
    if may_read_logs
        && !shows_tasks
        && (is_deleted || usize::try_from(counted).is_ok_and(|counted| counted > all.len()))
    {
        archived.refresh(call, &job).await;
        let live: HashSet<&str> = all.iter().copied().map(|pod| &*pod.name).collect();
        all.extend(archived.pods.iter().filter(|pod| !live.contains(&*pod.name)));
        page.notice = non_empty(&archived.notice);
    }
    page.events = events(call, &job, &prefix, &all);
    if !shows_tasks {
        page.strip = pods::strip(&all, call.ctx.now.timestamp_millis());
        page.pods = Some(pods::window(all, &call.params));
    }
    Ok(page)
}

fn has_dependents(call: &Call, table: &Table<JobSummary>, job: &Job) -> bool {
    let (snapshot, name) = (table.snapshot(call), retry::known_as(job));
    let neighbours = snapshot.prefixed(&key_of(job.namespace(), ""));
    neighbours.iter().any(|other| other.summary(call).depends_on.iter().any(|on| on == name))
}

fn shortened(text: &str) -> String {
    let kept = api::meta::cut(text, TEXT_BYTES_MAX);
    if kept.len() < text.len() { format!("{kept}...") } else { text.to_owned() }
}

fn containers(job: &Job) -> Vec<String> {
    let pod = job.spec.as_ref().and_then(|spec| spec.template.as_ref()?.spec.as_ref());
    let all = pod.into_iter().flat_map(|pod| pod.init_containers.iter().chain(&pod.containers));
    all.take(CONTAINERS_MAX).map(|container| container.name.clone()).collect()
}

/// The Jobs that have had this Job's original name, and their retries, including this Job.
async fn namesakes(call: &Call, job: &Job) -> Result<Vec<Job>, StatusError> {
    let namespace = job.namespace();
    let first = retry::known_as(job);
    let mut live = jobs::live_retries(call, namespace, first);
    live.extend(call.live_job(namespace, first, ""));
    live.retain(|other| other.uid() != job.uid());
    live.push(job.clone());
    let request = HistoryListRequest {
        namespace: namespace.to_owned(),
        name: first.to_owned(),
        limit: ATTEMPTS_MAX as u32,
        ..HistoryListRequest::default()
    };
    let records = match history::list(call.registry(), &call.ctx, &request).await {
        Ok(page) => page.records,
        Err(error) if error.code() == 403 => Vec::new(),
        Err(error) => return Err(error),
    };
    let mut all = runs::merge(live, records.into_iter().filter_map(|record| record.job));
    all.retain(|other| other.uid() == job.uid() || call.may::<Job>("get", "", namespace, other.name()));
    Ok(all)
}

/// The rows of `job` and of the newest other attempts, run by run.
fn attempts(call: &Call, job: &Job, all: &[Run]) -> Vec<JobRow> {
    let mut attempts: Vec<&Job> = all.iter().flat_map(Run::attempts).collect();
    let mut excess = attempts.len().saturating_sub(ATTEMPTS_MAX);
    attempts.retain(|attempt| {
        let is_dropped = excess > 0 && attempt.uid() != job.uid();
        excess -= usize::from(is_dropped);
        !is_dropped
    });
    attempts.into_iter().map(|attempt| jobs::recorded_row(call, attempt)).collect()
}

fn earlier_success(call: &Call, job: &Job, all: &[Run]) -> Option<EarlierSuccess> {
    let run = all.iter().find(|run| run.attempt(job.uid()).is_some())?;
    let success = jobs::recorded_row(call, run.earlier_success()?);
    Some(EarlierSuccess { success, rerun: jobs::recorded_row(call, run.latest()) })
}

/// The latest Events of the Job, and of these `pods`, whose keys begin with `prefix`.
fn events(call: &Call, job: &Job, prefix: &str, pods: &[&PodSummary]) -> Option<Vec<JobEvent>> {
    call.may_list::<Event>(job.namespace()).then_some(())?;
    // An Event's name begins with that of its object.
    let mut own = call.cache::<Event>().prefixed(&format!("{}.", job.key()));
    own.retain(|event| event.field("involvedObject.uid") == job.uid());
    own.sort_by_key(|event| Reverse(event.revision()));
    own.truncate(EVENTS_MAX);
    let names: HashSet<&str> = pods.iter().map(|pod| &*pod.name).collect();
    let mut all = call.cache::<Event>().prefixed(prefix);
    all.retain(|event| {
        event.field("involvedObject.kind") == "Pod" && names.contains(event.field("involvedObject.name"))
    });
    all.sort_by_cached_key(|event| (event.field("type") != "Warning", Reverse(event.revision())));
    all.truncate(POD_EVENTS_MAX);
    all.append(&mut own);
    all.sort_by_key(|event| Reverse(event.revision()));
    let row = |event: Event| {
        let precise = event.event_time.as_ref().and_then(time::from_micro_time).map(|at| at.timestamp_millis());
        JobEvent {
            time: millis(&event.last_timestamp)
                .or(precise)
                .or(millis(&event.meta().creation_timestamp))
                .unwrap_or_default(),
            pod: event.involved_object.filter(|object| object.kind == "Pod").map(|pod| pod.name),
            warning: event.r#type == "Warning",
            reason: shortened(&event.reason),
            message: shortened(&event.message),
            count: event.count.max(1),
        }
    };
    Some(all.iter().map(|event| row(decode(event))).collect())
}

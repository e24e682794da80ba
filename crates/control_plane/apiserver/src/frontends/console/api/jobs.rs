//! The rows of Jobs, and the two lists of them: the live Jobs and the history.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use api::job_state::{self, JobState};
use api::meta::{self, Object};
use api::status::StatusError;
use api::time::{self, Instant};
use api::verdict::{self, Verdict};
use api::why::unsent_data;
use api::{cron_local_time, dependency, job_record, restore, retry};
use proto::batch_v1::Job;
use proto::raftsman_v1::HistoryListRequest;

use super::actions::{Action, Actions};
use super::call::{Call, decode, millis, non_empty};
use super::contract::{Time, responses};
use super::params;
use super::queues::{self, QueuePosition};
use super::summaries::{Entry, Summary, Table};
use super::verdicts::{RunState, RunTime, RunVerdict, state_of};
use super::window::Window;
use crate::services::history::{self, ScheduledZone};
use crate::services::queues::Places;

/// In the order of `sort=state`, which does not separate the last five.
const STATES: [RunState; 11] = {
    use RunState::*;
    [Failed, Replaced, Blocked, Waiting, Running, Suspended, Succeeded, Skipped, Cancelled, Paused, Repaired]
};

responses!(
    /// `GET /ui/rows/jobs?ns=&state=&q=&cron=&sort=&from=&rows=`
    ///
    /// - `ns`: empty means every namespace that the caller may list.
    /// - `state`: comma-separated.
    /// - `q`: words that must all occur in the namespace, name or `why`, ignoring case.
    /// - `sort`: `created`, `name`, `duration`, or `state`, which puts failed Jobs first.
    ///   A leading `-` reverses. The default is `-created`.
    ///
    /// `GET /ui/rows/history?ns=&state=&q=&cron=&label=&cause=&since=&until=&scheduledSince=&scheduledUntil=&sort=&from=&rows=`
    /// has the records of Jobs that have ended, deleted or not, newest first, and no `counts`. `sort=scheduled` orders by
    /// scheduled time. `label` is a label selector. The four times are inclusive bounds of the end and of the scheduled time.
    /// With `local=true`, the latter two are dates and times in each run's own time zone, encoded as if that were UTC.
    pub(super) struct JobsWindow {
        #[serde(flatten)]
        window: Window<JobRow, RunState>,
    }

    pub(super) struct JobRow {
        ns: String,
        name: String,
        uid: String,
        state: RunState,
        /// The verdict as the CLI prints it.
        verdict: String,
        /// The cause in one word, such as Unschedulable or OOMKilled. May be empty.
        reason: String,
        /// Why it waits or failed, in one line. May be empty.
        why: String,
        /// A user has suspended it, and `why` says no more than that.
        only_suspended: Option<bool>,
        /// Of a blocked or skipped Job: the upstream run that decided this.
        root_cause: Option<RunVerdict>,
        /// The time that a run of a CronJob is for.
        scheduled: Option<Time>,
        /// The offset from UTC with which its program saw that time, such as `+01:00`.
        scheduled_zone: Option<String>,
        /// What this retry or manual run changed, such as `memory=8Gi`.
        changes: Option<Vec<String>>,
        /// The milliseconds that it has run, without suspensions. While that grows, `runningSince` replaces it.
        ran: Option<i64>,
        /// Now, minus the time that it has run.
        running_since: Option<Time>,
        created: Time,
        started: Option<Time>,
        ended: Option<Time>,
        active: i32,
        succeeded: i32,
        failed: i32,
        /// Absent for a work queue.
        completions: Option<i32>,
        /// The CronJob that it is a run of.
        cron: Option<String>,
        /// The name of the Job that it is a retry of.
        retry_of: Option<String>,
        /// Of a finished Job: its latest retry that still exists. The Job then has no actions.
        retried_as: Option<Retry>,
        /// Of a retry: a newer Job has taken the name `retryOf`. Retrying it would take the name back.
        name_reused: Option<bool>,
        queue: Option<QueuePosition>,
        /// The Job was deleted, and the row comes from its record.
        deleted: Option<bool>,
        actions: Actions,
    }

    struct Retry {
        name: String,
        uid: String,
        state: RunState,
    }
);

/// See [`retry::order`].
type AttemptOrder = (Option<Instant>, u64);

pub(super) struct JobSummary {
    uid: Box<str>,
    state: RunState,
    created: i64,
    run_time: RunTime,
    pub cron: Option<Box<str>>,
    pub depends_on: Box<[String]>,
    is_retry: bool,
    /// See [`retry::first_attempt_uid`].
    first_attempt_uid: Option<Box<str>>,
    attempt: AttemptOrder,
    /// It has not finished, and cannot start without a person.
    pub has_obstacle: bool,
    /// `namespace/name reason why`, in lower case.
    text: Box<str>,
}

impl Summary for JobSummary {
    type Kind = Job;

    fn of(job: Job, now: Instant) -> JobSummary {
        let why = verdict::explain(&job, now);
        JobSummary {
            uid: job.uid().into(),
            state: state_of(&job, now),
            created: millis(&job.meta().creation_timestamp).unwrap_or_default(),
            run_time: RunTime::of(&job, now),
            cron: job_record::cron_job(&job).map(Box::from),
            depends_on: dependency::of(&job).into_iter().map(|on| on.name).collect(),
            is_retry: retry::known_as(&job) != job.name(),
            first_attempt_uid: retry::first_attempt_uid(&job).map(Box::from),
            attempt: retry::order(&job),
            has_obstacle: api::why::obstacle::since(&job, now).is_some(),
            text: format!("{} {} {}", job.key(), why.reason, why.line).to_lowercase().into(),
        }
    }
}

impl JobSummary {
    /// Whether this is a later attempt of the same Job as `other`. Both are known by one name.
    fn continues(&self, other: &JobSummary) -> bool {
        let uids = self.first_attempt_uid.as_ref().zip(other.first_attempt_uid.as_ref());
        self.attempt > other.attempt && uids.is_none_or(|(own, other)| own == other)
    }
}

/// The live retries of the Job that is known as `first`, without authorization.
pub(super) fn live_retries(call: &Call, namespace: &str, first: &str) -> Vec<Job> {
    apiserver_core::job_lookup::live_retries(&call.registry().caches, namespace, first)
}

/// The latest live retry or rerun of a finished Job, without authorization.
fn latest_retry(call: &Call, job: &Job) -> Option<Job> {
    if !JobState::of(job).is_finished() {
        return None;
    }
    let first = retry::known_as(job);
    let mut live = live_retries(call, job.namespace(), first);
    if live.is_empty() {
        return None;
    }
    live.extend(call.live_job(job.namespace(), first, ""));
    let run = api::runs::containing(api::runs::merge(&live, [job]), job.uid())?;
    run.latest_after(job).cloned()
}

/// The row of a Job that the caller may see.
pub(super) fn row(call: &Call, job: &Job, is_deleted: bool) -> JobRow {
    let (now, status, spec) = (call.ctx.now, job.status.as_ref(), job.spec.as_ref());
    let (verdict, run_time, latest) = (verdict::of(job, now), RunTime::of(job, now), latest_retry(call, job));
    let visible = latest.as_ref().filter(|latest| call.may::<Job>("get", "", latest.namespace(), latest.name()));
    let retried_as =
        |latest: &Job| Retry { name: latest.name().into(), uid: latest.uid().into(), state: state_of(latest, now) };
    JobRow {
        ns: job.namespace().to_owned(),
        name: job.name().to_owned(),
        uid: job.uid().to_owned(),
        state: state_of(job, now),
        verdict: verdict.verdict,
        reason: verdict.reason,
        why: verdict.message,
        only_suspended: is_only_suspended(job).then_some(true),
        root_cause: verdict::root_cause(job).map(RunVerdict::of),
        scheduled: millis(&verdict.scheduled_time),
        scheduled_zone: cron_local_time::of(job).map(|at| at.offset().to_string()),
        changes: status.map(|status| status.changes.clone()).filter(|changes| !changes.is_empty()),
        ran: run_time.ran,
        running_since: run_time.running_since,
        created: millis(&job.meta().creation_timestamp).unwrap_or_default(),
        started: status.and_then(|status| millis(&status.start_time)),
        ended: job_state::ended_at(job).map(|at| at.timestamp_millis()),
        active: if is_deleted { 0 } else { status.map_or(0, |status| status.active) },
        succeeded: status.map_or(0, |status| status.succeeded),
        failed: status.map_or(0, |status| status.failed),
        completions: spec.and_then(|spec| spec.completions),
        cron: job_record::cron_job(job).map(str::to_owned),
        retry_of: status.and_then(|status| non_empty(&status.retry_of)),
        retried_as: visible.map(retried_as),
        name_reused: retry::is_name_reused(job).then_some(true),
        queue: None,
        deleted: is_deleted.then_some(true),
        actions: if latest.is_some() { Actions::default() } else { actions(call, job) },
    }
}

fn is_only_suspended(job: &Job) -> bool {
    let is_restored = || restore::is_paused(job.meta(), job.spec.as_ref().and_then(|spec| spec.suspend));
    JobState::of(job) == JobState::Suspended && !is_restored() && unsent_data::of_job(job).is_none()
}

fn actions(call: &Call, job: &Job) -> Actions {
    let (namespace, name, spec) = (job.namespace(), job.name(), job.spec.as_ref());
    if spec.and_then(job_state::other_manager).is_some() {
        return Actions::default();
    }
    let may = |verb, subresource, name| call.may::<Job>(verb, subresource, namespace, name);
    let may_retry = || may("create", "retry", name) && may("create", "", "");
    match JobState::of(job) {
        JobState::Failed if Verdict::ended(job) == Some(Verdict::Skipped) => Actions::default(),
        JobState::Failed => [(Action::Retry, may_retry())].into(),
        JobState::Complete => [(Action::Rerun, may_retry())].into(),
        JobState::Waiting | JobState::Running | JobState::Suspended => {
            let toggle =
                if spec.and_then(|spec| spec.suspend) == Some(true) { Action::Resume } else { Action::Suspend };
            [(Action::Cancel, may("create", "cancel", name)), (toggle, may("patch", "", name))].into()
        }
        JobState::Succeeding | JobState::Failing | JobState::Terminating => Actions::default(),
    }
}

/// The row of a record's Job, which may still exist.
pub(super) fn recorded_row(call: &Call, job: &Job) -> JobRow {
    let live = call.cache::<Job>().get(&meta::key(job.meta()));
    row(call, job, live.is_none_or(|live| live.uid() != job.uid()))
}

/// `GET /ui/rows/jobs`
pub(super) fn window(call: &Call, table: &Table<JobSummary>) -> Result<JobsWindow, StatusError> {
    let params = &call.params;
    params.require_states(&STATES)?;
    let sort = if params.sort.is_empty() { "-created" } else { params.sort.as_str() };
    let (column, is_reversed) = sort.strip_prefix('-').map_or((sort, false), |column| (column, true));
    if !["created", "name", "state", "duration"].contains(&column) {
        return Err(params::invalid("sort", sort, "created, name, state or duration, with an optional leading -"));
    }
    let scope = call.scope::<Job>(&params.namespace)?;
    let (snapshot, now) = (table.snapshot(call), call.ctx.now.timestamp_millis());
    let entries = snapshot.within(&scope);
    let recovered = recovered(call, &entries);
    let key = |job: &JobSummary, state| match column {
        "created" => (job.created, Reverse(0)),
        "duration" => (job.run_time.at(now).unwrap_or(-1), Reverse(0)),
        "state" => (STATES[..6].iter().take_while(|other| **other != state).count() as i64, Reverse(job.created)),
        _ => (0, Reverse(0)),
    };
    let matching = entries.iter().copied().enumerate().filter_map(|(position, entry)| {
        let job = entry.summary(call);
        let is_wanted =
            params.matches(&job.text) && (params.cron.is_empty() || job.cron.as_deref() == Some(&params.cron));
        let name = if column == "name" { entry.object.name() } else { "" };
        is_wanted.then(|| {
            let has_live_repair = || {
                let retries = recovered.get(&(entry.object.namespace(), known_as(entry)));
                retries.into_iter().flatten().any(|retry| retry.continues(job))
            };
            let is_repaired =
                STATES[..3].contains(&job.state) && (has_live_repair() || has_recorded_repair(call, entry));
            let state = if is_repaired { RunState::Repaired } else { job.state };
            Listed { order: (key(job, state), name), position, state, entry }
        })
    });
    let order = |a: &Listed<'_>, b: &Listed<'_>| {
        if is_reversed { b.order.cmp(&a.order) } else { a.order.cmp(&b.order) }.then(a.position.cmp(&b.position))
    };
    let window = Window::of(matching.collect(), params, |listed| listed.state, order);
    let mut places = Places::new(call.registry(), &call.ctx);
    let row = |listed: Listed<'_>| {
        let row = placed_row(call, &decode(&listed.entry.object), &mut places);
        if listed.state == RunState::Repaired { JobRow { state: listed.state, ..row } } else { row }
    };
    Ok(JobsWindow { window: window.map(row) })
}

/// The row of a live Job, with its place in its queue.
pub(super) fn placed_row(call: &Call, job: &Job, places: &mut Places<'_>) -> JobRow {
    JobRow { queue: queues::of_job(places, job), ..row(call, job, false) }
}

/// The name of the Job that this one is a retry of, or else its own.
pub(super) fn known_as(entry: &Entry<JobSummary>) -> &str {
    Some(entry.object.field("status.retryOf")).filter(|first| !first.is_empty()).unwrap_or(entry.object.name())
}

/// The live retries that left nothing to do, by namespace and the name of their first attempt.
fn recovered<'a>(call: &Call, entries: &[&'a Entry<JobSummary>]) -> HashMap<(&'a str, &'a str), Vec<&'a JobSummary>> {
    let mut retries: HashMap<_, Vec<&JobSummary>> = HashMap::new();
    for &entry in entries {
        let job = entry.summary(call);
        if job.is_retry && matches!(job.state, RunState::Succeeded | RunState::Skipped) {
            retries.entry((entry.object.namespace(), known_as(entry))).or_default().push(job);
        }
    }
    retries
}

/// The retry that repaired a Job may have been deleted before it.
fn has_recorded_repair(call: &Call, entry: &Entry<JobSummary>) -> bool {
    let namespace = call.registry().namespace_uid(entry.object.namespace()).unwrap_or_default();
    let index = call.registry().history.index();
    let latest = index.namespace(&namespace).and_then(|records| {
        Some(records.latest_continuation(records.find(entry.object.name(), &entry.summary(call).uid)?))
    });
    latest.is_some_and(|latest| latest.verdict.is_success())
}

struct Listed<'a> {
    order: ((i64, Reverse<i64>), &'a str),
    /// In key order. It breaks ties.
    position: usize,
    state: RunState,
    entry: &'a Entry<JobSummary>,
}

/// `GET /ui/rows/history`
pub(super) async fn history(call: &Call) -> Result<JobsWindow, StatusError> {
    let params = &call.params;
    params.require_states(&STATES)?;
    let verdicts = params.states.iter().filter_map(|state| Verdict::parse(state)).filter(|verdict| verdict.is_final());
    let request = HistoryListRequest {
        namespace: params.namespace.clone(),
        all_namespaces: params.namespace.is_empty(),
        cron_job: params.cron.clone(),
        verdicts: verdicts.map(|verdict| verdict.word().to_owned()).collect(),
        causes: params.causes.clone(),
        label_selector: params.label.clone(),
        since_time: params.since.map(time::to_time),
        until_time: params.until.map(time::to_time),
        scheduled_from: params.scheduled_since.map(time::to_time),
        scheduled_to: params.scheduled_until.map(time::to_time),
        order_by: params.sort.clone(),
        search: params.words.join(" "),
        skip: params.from as u64,
        // A limit of 0 would mean the default.
        limit: params.rows.max(1) as u32,
        ..HistoryListRequest::default()
    };
    let zone = if params.local { ScheduledZone::Own } else { ScheduledZone::Utc };
    let mut page = history::list_in(call.registry(), &call.ctx, &request, zone).await?;
    if request.verdicts.is_empty() && !params.states.is_empty() {
        page = Default::default();
    }
    let mut total = params.from as u64 + page.records.len() as u64 + page.remaining;
    if page.records.is_empty() && params.from > 0 {
        let request = HistoryListRequest { skip: 0, limit: 1, ..request };
        let first = history::list_in(call.registry(), &call.ctx, &request, zone).await?;
        total = total.min(first.records.len() as u64 + first.remaining);
    }
    let jobs = page.records.iter().filter_map(|record| record.job.as_ref()).take(params.rows);
    let (rows, total) = (jobs.map(|job| recorded_row(call, job)).collect(), total as usize);
    Ok(JobsWindow { window: Window { total, from: total.min(params.from), rows, counts: BTreeMap::new() } })
}

//! Reads what [`api::tasks`] makes a Job's task table from: its retries, Pods, archived runs and parameters.
//!
//! The states of all tasks follow from the Job's status. Everything else is read only for the requested indexes, so a page
//! costs the same in a Job of any size.

mod pace;
pub(crate) mod parameters;
mod pods;
mod table;

use std::future::poll_fn;
use std::sync::Arc;

use api::indexes::Indexes;
use api::job_state::JobState;
use api::meta::Object;
use api::status::{self, StatusError};
use api::tasks::attempts;
use api::tasks::states::{State, cut_record_warning};
use api::{rerun, retry, runs};
use apiserver_core::job_lookup;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::{Target, resource_of};
use apiserver_files::files::Files;
use apiserver_files::log_archive::LogArchive;
use futures::future::BoxFuture;
use proto::batch_v1::Job;
use proto::raftsman_v1::{HistoryListRequest, ListTasksRequest, ListTasksResponse};
pub(crate) use table::{Detail, Table};

use crate::registry::Registry;
use crate::services::history::{self, Found};

const LIMIT_DEFAULT: u32 = 500;
pub(crate) const LIMIT_MAX: u32 = 2000;
/// The retries of a Job whose attempts are read.
const JOBS_MAX: usize = 50;
const RECORDS_MAX: u32 = 500;

#[derive(Clone)]
pub struct Tasks {
    registry: Arc<Registry>,
    archive: Arc<LogArchive>,
    files: Arc<Files>,
}

impl Tasks {
    pub fn new(registry: Arc<Registry>, archive: Arc<LogArchive>, files: Arc<Files>) -> Tasks {
        Tasks { registry, archive, files }
    }

    /// `TaskService/List`.
    pub async fn list(
        &self,
        ctx: &RequestContext,
        namespace: &str,
        request: &ListTasksRequest,
    ) -> Result<ListTasksResponse, StatusError> {
        let Found { job, record, .. } = self.meant(ctx, namespace, &request.job, &request.uid).await?;
        let states: Result<Vec<State>, _> = request.states.iter().map(|word| word.parse::<State>()).collect();
        let states = states.map_err(|error| status::bad_request(error.to_string()))?;
        let first = Some(&request.page).filter(|page| !page.is_empty()).map_or(Ok(0), |page| page.parse::<i32>());
        let first = first.map_err(|_| status::bad_request("page must be the next_page of an earlier response"))?;
        let mut wanted = Indexes::between(first.max(0), i32::MAX);
        if !request.indexes.is_empty() {
            let indexes = Indexes::parse(&request.indexes, i32::MAX);
            wanted = wanted.common(&indexes.map_err(|problem| status::bad_request(format!("indexes: {problem}")))?);
        }
        let limit = if request.limit == 0 { LIMIT_DEFAULT } else { request.limit.min(LIMIT_MAX) } as usize;
        let read = async {
            let mut table = self.open(ctx, job).await?;
            let selected = table.states().select(&states).common(&wanted);
            let indexes = Vec::from_iter(selected.iter().map(i32::cast_unsigned).take(limit + 1));
            let tasks = table.read(&indexes[..limit.min(indexes.len())], Detail::ALL).await;
            let lacking = tasks.iter().filter(|task| table.reads_archive() && attempts::lacks_figures(task)).count();
            let mut warnings = table.warnings();
            warnings.extend(record.and_then(|record| cut_record_warning(&record.cut)));
            Ok(ListTasksResponse {
                job: table.job().name().to_owned(),
                uid: table.job().uid().to_owned(),
                next_page: indexes.get(tasks.len()).map(u32::to_string).unwrap_or_default(),
                parameter_names: table.parameter_names().to_vec(),
                output_names: table.output_names().to_vec(),
                warnings,
                tasks_without_figures: lacking as u32,
                is_finished: JobState::of(table.job()).is_finished(),
                tasks,
            })
        };
        in_place(Box::pin(read)).await
    }

    /// The table of a Job that the caller has been allowed to get.
    pub(crate) async fn open(&self, ctx: &RequestContext, job: Job) -> Result<Table, StatusError> {
        let attempts = self.attempts_of(ctx, &job).await?;
        let mut jobs =
            Vec::from_iter(attempts.into_attempts().into_iter().take_while(|other| other.uid() != job.uid()));
        jobs.push(job);
        // A rerun starts over.
        let start = jobs.iter().rposition(|job| job.annotation(rerun::ANNOTATION).is_some());
        jobs.drain(..start.unwrap_or(0));
        Ok(Table::new(self.clone(), ctx.clone(), jobs))
    }

    /// Without a UID, the name of a first attempt means its latest retry or rerun.
    async fn meant(&self, ctx: &RequestContext, namespace: &str, name: &str, uid: &str) -> Result<Found, StatusError> {
        let found = history::find(&self.registry, ctx, namespace, name, uid).await?;
        if !uid.is_empty() || retry::known_as(&found.job) != name {
            return Ok(found);
        }
        history::catch_up(&self.registry).await?;
        match self.attempts_of(ctx, &found.job).await?.latest_after(&found.job) {
            Some(latest) => history::find(&self.registry, ctx, namespace, latest.name(), latest.uid()).await,
            None => Ok(found),
        }
    }

    /// The run of `job`, with the attempts that the caller may get. The recorded ones have no template.
    async fn attempts_of(&self, ctx: &RequestContext, job: &Job) -> Result<runs::Run, StatusError> {
        let namespace = job.namespace();
        let first = retry::known_as(job);
        // Before the history, so that a Job that is deleted in between is found twice instead of not at all.
        let mut live = job_lookup::live_retries(&self.registry.caches, namespace, first);
        let named = self.registry.cached(Target { resource: resource_of::<Job>(), namespace, name: first });
        live.extend(named.and_then(|named| named.decode().downcast::<Job>()));
        live.retain(|other| other.uid() != job.uid());
        live.push(job.clone());
        let request = HistoryListRequest {
            namespace: namespace.to_owned(),
            name: first.to_owned(),
            limit: RECORDS_MAX,
            ..HistoryListRequest::default()
        };
        let records = match history::list(&self.registry, ctx, &request).await {
            Ok(page) => page.records,
            Err(error) if error.code() == 403 => Vec::new(),
            Err(error) => return Err(error),
        };
        let mut all = runs::merge(live, records.into_iter().filter_map(|record| record.job));
        let may_get = |other: &Job| history::may_get(&self.registry, &ctx.identity, namespace, other.name());
        all.retain(|other| other.uid() == job.uid() || may_get(other));
        Ok(runs::containing(all, job.uid()).expect("the Job is among them"))
    }
}

/// Runs `work` outside the runtime's worker threads, where decoding thousands of rows would delay Raft.
pub(crate) async fn in_place<T>(mut work: BoxFuture<'_, T>) -> T {
    poll_fn(|context| threads::in_place(|| work.as_mut().poll(context))).await
}

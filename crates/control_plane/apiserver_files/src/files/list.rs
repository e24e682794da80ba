//! Lists a Job's results, a namespace's files, and what has been lost.

use std::cell::OnceCell;

use api::indexes::{Indexes, is_indexed};
use api::meta::{self, Object};
use api::repair::tasks;
use api::status::{self, StatusError};
use api::{checkpoint, files, job_record, retry, runs, time};
use apiserver_core::job_lookup;
use apiserver_core::model::bundle::{self, Bundle, Checkpoint, Fallback, Id, State, split_key};
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::resource_of;
use apiserver_core::storage::handles::Handles;
use apiserver_core::storage::records::{self, Record};
use proto::batch_v1::Job;
use proto::meta_v1::Time;
use proto::raftsman_v1::{
    CheckpointAmendment, CheckpointFallback, ListFilesRequest, ListFilesResponse, ListResultsRequest,
    ListResultsResponse, StoredFiles, TaskResult,
};

use super::eviction::{evicted_indexes, eviction_notice};
use super::gangs::{self, Unmatched};
use super::kept::{amendment, kept};
use super::outdated;
use super::retention::{Kind, groups};
use super::service::{Files, namespaces};
use super::uses::Uses;
use crate::blobs::restored::{self, OrphanedLogs};

const PAGE: usize = 2000;
/// The indexes of a page that has several entries for each.
const ATTEMPTS_PAGE: usize = 250;
/// The lost uploads and results that the cluster's status names.
const LOST_MAX: usize = 100;
/// The name of a retry starts with at least this much of its Job's name.
const RETRY_PREFIX: usize = 24;

fn time_of(bundle: &Bundle) -> Option<Time> {
    chrono::DateTime::from_timestamp_millis(bundle.time).map(time::to_time)
}

fn task_result(record: &Record<Bundle>, other_attempts: usize, unmatched: bool, rewinds: u32) -> TaskResult {
    let Record { key, value, .. } = record;
    TaskResult {
        id: split_key(key).1.to_owned(),
        digest: value.digest.clone(),
        index: Id::of_key(key).index,
        partial: value.state != State::Counted,
        bytes: value.bytes,
        pod: value.pod.clone(),
        time: time_of(value),
        checkpoint: value.checkpoint.clone().map(|stored| Checkpoint { rewinds, ..stored }.into()),
        unmatched,
        fallback: value.fallback.clone().map(|Fallback { job_uid, failures, attempt }| CheckpointFallback {
            job_uid,
            failures,
            attempt,
        }),
        amendment: None,
        warning: value.warning.clone(),
        job: value.name.clone(),
        other_attempts: other_attempts as u32,
    }
}

fn stored_files(group: &[Record<Bundle>], uses: &Uses) -> StoredFiles {
    let Record { key, value, .. } = group.iter().max_by_key(|record| record.value.time).expect("no group is empty");
    let id = Id::of_key(key);
    let kind = match value.state {
        State::Open if id.is_upload() => "UnfinishedUpload",
        _ => Kind::of(&group[0]).name(),
    };
    StoredFiles {
        id: id.group.to_owned(),
        r#type: kind.to_owned(),
        // A retry's name is longer than that of its Job.
        name: group
            .iter()
            .map(|record| &record.value.name)
            .min_by_key(|name| name.len())
            .unwrap_or(&value.name)
            .clone(),
        bytes: group.iter().map(|record| record.value.bytes).sum(),
        created_by: if id.is_upload() { value.creator.clone() } else { String::new() },
        time: time_of(value),
        used_by: uses.users.get(id.group).map(|user| user.name.clone()).unwrap_or_default(),
        lost: group.iter().any(|record| record.value.lost),
        orphaned: group.iter().all(|record| record.value.orphaned) && !uses.users.contains_key(id.group),
        released_bytes: group.iter().filter(|record| record.value.released).map(|record| record.value.bytes).sum(),
    }
}

fn stored_logs(record: Record<OrphanedLogs>) -> StoredFiles {
    StoredFiles {
        id: format!("{}{}", restored::LOGS_ID_PREFIX, restored::split_logs_key(&record.key).1),
        r#type: "Logs".to_owned(),
        name: record.value.job,
        bytes: record.value.bytes,
        time: chrono::DateTime::from_timestamp_millis(record.value.time).map(time::to_time),
        orphaned: true,
        ..StoredFiles::default()
    }
}

/// The first page of `items`, and the token of the item after it.
fn page<T>(mut items: impl Iterator<Item = T>, size: usize, token: impl Fn(T) -> String) -> (Vec<T>, String) {
    (items.by_ref().take(size).collect(), items.next().map(token).unwrap_or_default())
}

/// The uploads and results whose data no server has, as `NAMESPACE/NAME (ID)`.
pub fn lost(handles: &Handles) -> Vec<String> {
    let mut lost = Vec::new();
    for namespace in namespaces(handles) {
        if handles.caches.side.files.borrow().of(&namespace.uid).lost > 0 {
            let records = threads::in_place(|| records::list(&handles.caches, &bundle::key(&namespace.uid, "")));
            let items = groups(&records).map(|group| stored_files(group, &Uses::default())).filter(|item| item.lost);
            lost.extend(items.map(|item| format!("{}/{} ({})", namespace.name, item.name, item.id)));
        }
    }
    lost.truncate(LOST_MAX);
    lost
}

impl Files {
    pub async fn list(
        &self,
        ctx: &RequestContext,
        request: &ListFilesRequest,
    ) -> Result<ListFilesResponse, StatusError> {
        self.authorize(ctx, "list", &request.namespace, "")?;
        self.handles.caches.consistent().await?;
        let namespace = self.namespace(&request.namespace)?;
        let (records, uses) = (self.records(&namespace.uid, ""), Uses::find(&self.handles, &namespace).await?);
        let items = groups(&records).map(|group| stored_files(group, &uses)).filter(|item| item.id >= request.page);
        let logs = restored::orphaned_logs(&self.handles.caches, &namespace.uid);
        let logs = logs.into_iter().map(stored_logs).filter(|item| item.id >= request.page);
        let mut items: Vec<StoredFiles> = items.take(PAGE + 1).chain(logs).collect();
        items.sort_by(|a, b| a.id.cmp(&b.id));
        let (items, next_page) = page(items.into_iter(), PAGE, |item| item.id);
        let used_bytes = records.iter().map(|record| record.value.charged()).sum();
        let warnings = self.latest_evictions(&namespace.uid);
        Ok(ListFilesResponse { items, next_page, used_bytes, limit_bytes: self.quota(&namespace.name), warnings })
    }

    pub async fn list_results(
        &self,
        ctx: &RequestContext,
        request: &ListResultsRequest,
    ) -> Result<ListResultsResponse, StatusError> {
        let ListResultsRequest { namespace, results_id, indexes, .. } = request;
        self.handles.caches.consistent().await?;
        self.require_reader(ctx, namespace, results_id, &request.pod)?;
        let lists_all = request.attempts || request.checkpoints;
        if request.checkpoints {
            self.require_recovered().await?;
        }
        // The Job is read before the records, so each success that it has counted has its result by then.
        let mut meant = None;
        let response = match results_id.as_str() {
            "" => match self.meant(ctx, request).await {
                Err(error) if error.is_not_found() => {
                    let found = Box::pin(self.without_record(request)).await?;
                    found.ok_or_else(|| self.explain_absence(request, error))?
                }
                job => describe(meant.insert(job?), request.checkpoints)?,
            },
            id => ListResultsResponse { results_id: id.to_owned(), ..Default::default() },
        };
        let wanted =
            Some(indexes).filter(|text| !text.is_empty()).map(|text| Indexes::parse(text, i32::MAX)).transpose();
        let wanted = wanted.map_err(|problem| status::bad_request(format!("indexes: {problem}")))?;
        let first = Some(&request.page).filter(|page| !page.is_empty()).map(|page| page.parse::<u32>()).transpose();
        let first = first.map_err(|_| status::bad_request("page must be the next_page of an earlier response"))?;
        let group = format!("{}/", response.results_id);
        let prefix = match wanted.as_ref().filter(|wanted| wanted.len() == 1) {
            // Each Pod of an array that waits index by index asks for one.
            Some(one) => files::result_bundle(&response.results_id, one.iter().next().map(i32::cast_unsigned), ""),
            None => group.clone(),
        };
        let is_wanted = |index: Option<u32>| {
            let is_in = |wanted: &Indexes| index.is_some_and(|index| wanted.contains(index.cast_signed()));
            index >= first && wanted.as_ref().is_none_or(is_in)
        };
        let namespace_uid = self.namespace(namespace)?.uid;
        // Only the records of this page are decoded.
        let entries = self.handles.caches.side.entries(&bundle::key(&namespace_uid, &prefix));
        let tasks = entries.chunk_by(|a, b| Id::of_key(&a.0).index == Id::of_key(&b.0).index);
        let all = OnceCell::new();
        let of_gang = OnceCell::new();
        let none = Unmatched::default();
        // A task that is repeated keeps its earlier files until it succeeds again, but they are not its result.
        let without_result = meant.as_ref().filter(|_| !lists_all).map(tasks::without_result).unwrap_or_default();
        let is_replaced = |record: &Record<Bundle>| {
            record.value.state == State::Counted
                && Id::of_key(&record.key).index.is_some_and(|index| without_result.contains(index.cast_signed()))
                && meant.as_ref().is_some_and(|job| retry::is_earlier_name(&record.value.name, job))
        };
        let results = tasks.filter(|task| is_wanted(Id::of_key(&task[0].0).index)).filter_map(|task| {
            let records = task.iter().filter_map(|(key, _)| records::get(&self.handles.caches, key).ok()?);
            let records = Vec::from_iter(records.filter(|record| !is_replaced(record)));
            let is_rank = records.iter().any(|record| gangs::attempt_of(record).is_some());
            let peers: &Vec<Record<Bundle>> =
                if is_rank { all.get_or_init(|| self.records(&namespace_uid, &group)) } else { &records };
            let unmatched = if is_rank { of_gang.get_or_init(|| Unmatched::among(peers)) } else { &none };
            let kept = kept(&records, unmatched);
            let others = kept.len().checked_sub(1)?;
            let listed = if lists_all { &kept[..] } else { &kept[..1] };
            let ahead = outdated::ahead(&kept, unmatched, peers, |record| self.has_ended(namespace, record));
            let describe = |(at, record): (usize, &Record<Bundle>)| {
                let is_unmatched = at < ahead || (record.value.is_copy() && unmatched.contains(record));
                let amendment = amendment(&records, split_key(&record.key).1).map(|later| CheckpointAmendment {
                    id: split_key(&later.key).1.to_owned(),
                    origin: later.value.checkpoint.clone().map(Into::into),
                });
                TaskResult { amendment, ..task_result(record, others, is_unmatched, unmatched.applied_rewinds(record)) }
            };
            Some(Vec::from_iter(listed.iter().copied().enumerate().map(describe)))
        });
        let size = if lists_all { ATTEMPTS_PAGE } else { PAGE };
        let (results, next_page) = page(results, size, |next| next[0].index.unwrap_or_default().to_string());
        let notice = eviction_notice(&self.handles.caches, &namespace_uid, &response.results_id);
        let warnings = response.warnings.iter().cloned().chain(notice).collect();
        let evicted = evicted_indexes(&self.handles.caches, &namespace_uid, &response.results_id);
        let evicted_indexes = evicted.common(&without_result.missing(i32::MAX)).to_string();
        Ok(ListResultsResponse { results: results.concat(), next_page, warnings, evicted_indexes, ..response })
    }

    /// The named Job, or its latest retry. Either may have been deleted.
    async fn meant(&self, ctx: &RequestContext, request: &ListResultsRequest) -> Result<Job, StatusError> {
        let (handles, ListResultsRequest { namespace, job: name, uid, .. }) = (&self.handles, request);
        let found = job_lookup::find(handles, &self.authorizer, ctx, namespace, name, uid).await?;
        if !uid.is_empty() {
            return Ok(found.job);
        }
        let prefix = format!("{namespace}/{}", meta::cut(name, RETRY_PREFIX));
        let live = handles.caches.kind(resource_of::<Job>()).prefixed(&prefix);
        let live = live.iter().filter(|job| job.name().contains("-r")).filter_map(|job| job.decode().downcast::<Job>());
        let mut live: Vec<Job> = live.filter(|job| job.uid() != found.job.uid()).collect();
        live.push(found.job.clone());
        job_lookup::catch_up(handles).await?;
        let recorded = handles.history.index().namespace(&found.namespace_uid).and_then(|all| {
            Some((found.namespace_uid.as_str().into(), all.latest_attempt(all.records.get(found.job.uid())?).clone()))
        });
        let recorded = handles.history.read(recorded.as_slice()).await?.into_iter().filter_map(|record| record.job);
        Ok(runs::named(runs::merge(live, recorded), name).map_or(found.job, |run| run.latest().clone()))
    }
}

fn describe(job: &Job, of_checkpoints: bool) -> Result<ListResultsResponse, StatusError> {
    let found = match (of_checkpoints, checkpoint::id(job)) {
        (true, id) => id.ok_or("stores no checkpoints; run it with --checkpoint DIR"),
        (false, None) => files::results_id(job).ok_or(
            "collects no files; run it with --collect PATH, or get what it has written from its nodes with --rescue",
        ),
        (false, Some(_)) => {
            files::results_id(job).ok_or("collects no files; download its checkpoint with --checkpoint")
        }
    };
    let results_id = found.map_err(|problem| status::bad_request(format!("Job {} {problem}", job.name())))?;
    let indexed = job.spec.as_ref().filter(|spec| is_indexed(spec));
    Ok(ListResultsResponse {
        results_id: results_id.to_owned(),
        job: job.name().to_owned(),
        job_result: job_record::result(job).unwrap_or_default().to_owned(),
        completions: indexed.and_then(|spec| spec.completions).map(i32::cast_unsigned),
        succeeded: job.status.as_ref().map_or(0, |status| status.succeeded.cast_unsigned()),
        ..Default::default()
    })
}

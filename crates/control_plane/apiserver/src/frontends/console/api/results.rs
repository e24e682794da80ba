//! `GET /ui/rows/results` lists the files that a Job has collected. `GET /ui/api/result` returns those of one task,
//! or an upload that the Job ran.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use api::files;
use api::indexes::{Indexes, is_indexed};
use api::meta::Object;
use api::status::{self, StatusError};
use apiserver_core::auth::audit;
use apiserver_core::model::bundle::Id;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, stream};
use http::header::{CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_TYPE};
use parking_lot::Mutex;
use proto::batch_v1::Job;
use proto::raftsman_v1::{BundleRef, ListResultsRequest, TaskResult};
use serde::Serialize;

use super::call::{Call, millis};
use super::contract::{Time, responses};

/// Of one user on one server. Each download holds whole chunks in memory.
const DOWNLOADS_MAX: usize = 8;

/// `GET /ui/rows/results?ns=&name=&uid=&from=&rows=`. It is denied if the caller may not get files.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(untagged)]
pub(super) enum Results {
    Page(ResultsPage),
    Denied { denied: bool },
}

responses!(
    /// The results of the indexes from `from` to before `next`.
    pub(super) struct ResultsPage {
        rows: Vec<ResultRow>,
        from: i32,
        /// Absent on the last page.
        next: Option<i32>,
        /// How many of these tasks have succeeded, but no longer have their result.
        expired: i64,
        /// How many others have no row.
        absent: i64,
    }

    /// The files of one task. `GET /ui/api/result?ns=&name=&uid=&result=ID` returns them as a tar archive.
    pub(super) struct ResultRow {
        id: String,
        /// Absent unless the Job is Indexed.
        index: Option<u32>,
        /// The task has not succeeded, so its files may be incomplete.
        partial: bool,
        bytes: u64,
        time: Option<Time>,
        /// The name of the download.
        file: String,
    }
);

/// The user of each running download.
#[derive(Default)]
pub(super) struct Downloads(Mutex<Vec<Weak<str>>>);

impl Downloads {
    /// The download counts until the returned value is dropped.
    pub fn begin(&self, user: &str) -> Result<Arc<str>, StatusError> {
        let (mut running, user) = (self.0.lock(), Arc::<str>::from(user));
        running.retain(|other| other.strong_count() > 0);
        if running.iter().filter_map(Weak::upgrade).filter(|other| *other == user).count() >= DOWNLOADS_MAX {
            let message = format!("you already have {DOWNLOADS_MAX} downloads running; wait until one has finished");
            return Err(status::too_many_requests(message, 1));
        }
        running.push(Arc::downgrade(&user));
        Ok(user)
    }
}

/// The first `rows` results from the index `from` on. A Job that is not Indexed has one task, which counts as index 0.
pub(super) async fn window(call: &Call) -> Result<Results, StatusError> {
    // The Job is read first, so each success that it has counted has its result in the list.
    let job = call.subject().await?.job;
    let completions = job.spec.as_ref().filter(|spec| is_indexed(spec)).and_then(|spec| spec.completions);
    let from = i32::try_from(call.params.from).unwrap_or(i32::MAX).min(completions.unwrap_or(1) - 1).max(0);
    let wanted = completions.map(|end| Indexes::between(from, end).to_string());
    let mut results = match list(call, &job, wanted).await {
        Err(error) if error.code() == 403 => return Ok(Results::Denied { denied: true }),
        listed => listed?,
    };
    let index = |result: &TaskResult| result.index.unwrap_or(0).cast_signed();
    let next = results.get(call.params.rows).map(index);
    results.truncate(call.params.rows);

    let covered = Indexes::between(from, next.or(completions).unwrap_or(1));
    let succeeded = covered.common(&job.status.as_ref().map_or_else(Indexes::default, |status| match completions {
        Some(completions) => Indexes::known(&status.completed_indexes, completions),
        None => Indexes::between(0, status.succeeded),
    }));
    let (counted, others): (Vec<_>, Vec<_>) = results.iter().partition(|result| succeeded.contains(index(result)));
    Ok(Results::Page(ResultsPage {
        rows: results.iter().map(|result| row(&job, result)).collect(),
        from,
        next,
        expired: succeeded.len() - counted.iter().filter(|result| !result.partial).count() as i64,
        absent: covered.len() - succeeded.len() - others.len() as i64,
    }))
}

fn row(job: &Job, result: &TaskResult) -> ResultRow {
    ResultRow {
        id: result.id.clone(),
        index: result.index,
        partial: result.partial,
        bytes: result.bytes,
        time: millis(&result.time),
        file: file_name(job, result),
    }
}

/// The results of a window of tasks, by index. `None` if the Job collects no files, or the caller may not get them.
pub(super) async fn of_tasks(
    call: &Call,
    job: &Job,
    indexes: &[u32],
) -> Result<Option<HashMap<u32, ResultRow>>, StatusError> {
    if !files::results_id(job).is_some_and(|id| call.sources.files.may_get(&call.ctx, job.namespace(), id)) {
        return Ok(None);
    }
    let wanted: Indexes = indexes.iter().map(|index| index.cast_signed()).collect();
    let selection = job.spec.as_ref().is_some_and(is_indexed).then(|| wanted.to_string());
    let results = if wanted.is_empty() { Vec::new() } else { list(call, job, selection).await? };
    Ok(Some(results.iter().map(|result| (result.index.unwrap_or(0), row(job, result))).collect()))
}

/// A read of the bundle that a request names. It counts as a download until it is dropped.
pub(super) struct Download {
    file: String,
    running: Arc<str>,
}

/// Checks that the bundle belongs to a Job that the caller may get, and audits the read.
pub(super) async fn begin(call: &Call, downloads: &Downloads) -> Result<Download, StatusError> {
    audit::namespace(&call.params.namespace);
    let job = call.subject().await?.job;
    let file = download_name(call, &job, &call.params.result).await?;
    audit::annotate(files::RESULT_ANNOTATION, &call.params.result);
    Ok(Download { file, running: downloads.begin(&call.ctx.identity.name)? })
}

/// Reads and authorizes chunk by chunk, as the client takes them. An error aborts the response short of its length.
pub(super) async fn download(call: Call, downloads: &Downloads) -> Result<Response, StatusError> {
    let (namespace, id) = (call.params.namespace.clone(), call.params.result.clone());
    let Download { file, running } = begin(&call, downloads).await?;
    let at = BundleRef { namespace, id, ..BundleRef::default() };
    let index = call.sources.files.get_index(&call.ctx, &at).await?;
    let shared = Arc::new((call, at, running));
    let read = move |position: u32| {
        let shared = shared.clone();
        async move {
            let (call, at, _running) = &*shared;
            call.sources.files.read(&call.ctx, at, position, true).await
        }
    };
    // Read before the response begins, so that lost data has a status code and a message.
    let first = read(0).await?;
    let chunks = stream::iter([Ok(first)]).chain(stream::iter(1..index.chunks.len() as u32).then(read));
    let headers = [
        (CONTENT_TYPE, "application/x-tar".to_owned()),
        (CONTENT_LENGTH, bundle::chunk::bytes(&index).to_string()),
        (CONTENT_DISPOSITION, format!("attachment; filename=\"{file}\"")),
    ];
    Ok((headers, Body::from_stream(chunks)).into_response())
}

/// # Errors
/// 404 unless the bundle is an upload or a result of the Job.
async fn download_name(call: &Call, job: &Job, id: &str) -> Result<String, StatusError> {
    let name = job.name();
    let (file, problem) = if files::is_digest(id) {
        (api::job_changes::uploads(job).contains(&id).then(|| format!("{name}-code.tar")), "upload")
    } else {
        let results = list(call, job, Id::parse(id).index.map(|index| index.to_string())).await?;
        let file = results.iter().find(|result| result.id == id).map(|result| file_name(job, result));
        (file, "result; it may have expired or been replaced")
    };
    file.ok_or_else(|| status::failure(404, "NotFound", format!("Job {name} has no such {problem}")))
}

/// The service's first page, which is longer than any window.
async fn list(call: &Call, job: &Job, indexes: Option<String>) -> Result<Vec<TaskResult>, StatusError> {
    let Some(results_id) = files::results_id(job) else {
        return Err(status::bad_request(format!("Job {} collects no files", job.name())));
    };
    let request = ListResultsRequest {
        namespace: job.namespace().to_owned(),
        results_id: results_id.to_owned(),
        indexes: indexes.unwrap_or_default(),
        ..ListResultsRequest::default()
    };
    Ok(call.sources.files.list_results(&call.ctx, &request).await?.results)
}

/// A Job's name is a DNS name, so it needs no escaping in a header.
fn file_name(job: &Job, result: &TaskResult) -> String {
    let index = result.index.map(|index| format!("-{index}")).unwrap_or_default();
    format!("{}{index}{}.tar", job.name(), if result.partial { ".partial" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_downloads_are_limited_for_each_user() {
        let downloads = Downloads::default();
        let mut running: Vec<_> = (0..DOWNLOADS_MAX).map(|_| downloads.begin("ann").unwrap()).collect();
        assert_eq!(downloads.begin("ann").unwrap_err().code(), 429);
        assert!(downloads.begin("bob").is_ok());
        running.pop();
        assert!(downloads.begin("ann").is_ok());
    }
}

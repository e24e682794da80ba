//! `GET /ui/api/download`: the complete logs of a Job as text, one container run after the other.

use api::status::StatusError;
use apiserver_core::agents::LaterWarnings;
use apiserver_files::log_archive::Runs;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use proto::batch_v1::Job;
use proto::raftsman_v1::{ListLogRunsResponse, LogRun, OutputRequest};

use super::call::Call;
use super::logs;

type Text = BoxStream<'static, Result<Bytes, StatusError>>;

pub(super) async fn serve(call: Call) -> Result<Response, StatusError> {
    let job = call.subject().await?.job;
    let first = list(&call, &job, String::new()).await?;
    let has_headings = first.runs.len() > 1 || !first.next_page.is_empty();
    let later = stream::try_unfold((call.clone(), job, first.next_page.clone()), |(call, job, token)| async move {
        if token.is_empty() {
            return Ok::<_, StatusError>(None);
        }
        let page = list(&call, &job, token).await?;
        let next = page.next_page.clone();
        Ok(Some((page, (call, job, next))))
    });
    let text = stream::iter([Ok(first)]).chain(later).map_ok(move |page| {
        let call = call.clone();
        let warnings = stream::iter(page.warnings).map(|warning| Ok::<_, StatusError>(notice(&warning)));
        warnings.chain(stream::iter(page.runs).flat_map(move |run| read(call.clone(), run, has_headings)))
    });
    let headers = [(CONTENT_TYPE, "text/plain; charset=utf-8"), (CONTENT_DISPOSITION, "attachment")];
    Ok((headers, Body::from_stream(text.try_flatten())).into_response())
}

async fn list(call: &Call, job: &Job, page: String) -> Result<ListLogRunsResponse, StatusError> {
    call.sources.archive.list(&call.ctx, job, Runs { filter: logs::filter(call), page, ..Runs::default() }).await
}

fn notice(text: &str) -> Bytes {
    format!("[raftsman: {text}]\n").into()
}

/// A log that cannot be opened is replaced by a notice. An error after that aborts the download.
fn read(call: Call, run: LogRun, has_heading: bool) -> Text {
    let heading =
        has_heading.then(|| Bytes::from(format!("\n==> {}/{}, run {} <==\n", run.pod, run.container, run.run)));
    let log = async move {
        match call.sources.archive.read(&call.ctx, &run, OutputRequest::default(), LaterWarnings::Inline).await {
            Ok(logs) => {
                let warning = (!logs.opening.warning.is_empty()).then(|| Ok(notice(&logs.opening.warning)));
                stream::iter(warning).chain(logs.chunks.map_ok(|chunk| Bytes::from(chunk.data))).boxed()
            }
            Err(error) => stream::iter([Ok(notice(&format!("this log is missing: {}", error.message())))]).boxed(),
        }
    };
    stream::iter(heading.map(Ok)).chain(log.flatten_stream()).boxed()
}

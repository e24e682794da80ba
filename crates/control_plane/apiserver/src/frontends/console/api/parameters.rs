//! `GET /ui/api/parameters`: the rows of a sweep's table for the tasks on screen.

use std::sync::Arc;

use api::indexes::Indexes;
use api::parameters::{self, ROW_BYTES_MAX, ROWS_PER_FILE};
use api::status::{self, StatusError};
use apiserver_core::auth::audit;
use bundle::lines::{Chunks, Lines};
use proto::batch_v1::Job;
use proto::raftsman_v1::{BundleIndex, BundleRef};

use super::call::Call;
use super::contract::responses;
use super::params::invalid;
use super::results::Downloads;

const INDEXES_MAX: i64 = 40;

responses!(
    /// `GET /ui/api/parameters?ns=&name=&uid=&indexes=` returns a list of these, for at most 40 increasing indexes.
    pub(super) struct TaskParameters {
        index: i32,
        /// A short line such as `LR=0.01 SEED=3`, or what is wrong with the row.
        summary: String,
        /// Each `NAME=VALUE` in full.
        values: Vec<String>,
    }
);

/// Each read is authorized as the caller's `get files`.
struct Upload(Call, BundleRef, Arc<BundleIndex>);

impl Chunks for Upload {
    type Error = StatusError;

    fn index(&self) -> &BundleIndex {
        &self.2
    }

    async fn read(&self, position: usize) -> Result<Vec<u8>, StatusError> {
        let Upload(call, at, _) = self;
        call.sources.files.read(&call.ctx, at, position as u32, true).await
    }
}

pub(super) fn upload(job: &Job) -> Option<&str> {
    parameters::upload(job.spec.as_ref()?.template.as_ref()?.spec.as_ref()?)
}

pub(super) async fn get(call: Call, downloads: &Downloads) -> Result<Vec<TaskParameters>, StatusError> {
    audit::namespace(&call.params.namespace);
    let job = call.subject().await?.job;
    let id = upload(&job).ok_or_else(|| status::bad_request(format!("Job {} has no parameters", call.params.name)))?;
    audit::annotate(api::files::RESULT_ANNOTATION, id);
    let indexes = Indexes::parse(&call.params.indexes, i32::MAX).ok().filter(|all| all.len() <= INDEXES_MAX);
    let expected = format!("at most {INDEXES_MAX} indexes, such as 1,3-5");
    let indexes = Vec::from_iter(indexes.ok_or_else(|| invalid("indexes", &call.params.indexes, &expected))?.iter());
    let _running = downloads.begin(&call.ctx.identity.name)?;
    let at = BundleRef { namespace: call.params.namespace.clone(), id: id.to_owned(), ..BundleRef::default() };
    let chunks = call.sources.files.get_index(&call.ctx, &at).await?;
    let (mut lines, mut tasks) = (Lines::new(Upload(call, at, chunks)), Vec::new());
    for index in indexes {
        let number = index as usize;
        let line = lines.line(&parameters::file_of(number), number % ROWS_PER_FILE, ROW_BYTES_MAX).await?;
        let row = parameters::row(line.as_slice(), 0);
        let summary = row.as_deref().map_or_else(ToString::to_string, parameters::describe);
        let values = row.iter().flatten().map(|(name, value)| format!("{name}={value}")).collect();
        tasks.push(TaskParameters { index, summary, values });
    }
    Ok(tasks)
}

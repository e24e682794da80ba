//! Reads the rows of a sweep's table of parameters with the caller's permissions.

use std::sync::Arc;

use api::meta::Object;
use api::parameters::{self, ROW_BYTES_MAX, ROWS_PER_FILE, Row};
use api::status::StatusError;
use apiserver_core::model::context::RequestContext;
use apiserver_files::files::Files;
use bundle::lines::{Chunks, Lines};
use proto::batch_v1::Job;
use proto::raftsman_v1::{BundleIndex, BundleRef};

/// A stored bundle. Each read is authorized as the caller's `get files`.
pub(crate) struct Bundle {
    files: Arc<Files>,
    ctx: RequestContext,
    at: BundleRef,
    index: Arc<BundleIndex>,
}

impl Bundle {
    pub async fn open(
        files: &Arc<Files>,
        ctx: &RequestContext,
        namespace: &str,
        id: &str,
    ) -> Result<Lines<Bundle>, StatusError> {
        let at = BundleRef { namespace: namespace.to_owned(), id: id.to_owned(), ..BundleRef::default() };
        let index = files.get_index(ctx, &at).await?;
        Ok(Lines::new(Bundle { files: files.clone(), ctx: ctx.clone(), at, index }))
    }
}

impl Chunks for Bundle {
    type Error = StatusError;

    fn index(&self) -> &BundleIndex {
        &self.index
    }

    async fn read(&self, position: usize) -> Result<Vec<u8>, StatusError> {
        self.files.read(&self.ctx, &self.at, position as u32, true).await
    }
}

/// The digest of the Job's table, if it has one.
pub(crate) fn upload(job: &Job) -> Option<&str> {
    parameters::upload(job.spec.as_ref()?.template.as_ref()?.spec.as_ref()?)
}

pub(crate) struct Reader(Lines<Bundle>);

impl Reader {
    /// `None` if the Job has no table.
    pub async fn open(files: &Arc<Files>, ctx: &RequestContext, job: &Job) -> Result<Option<Reader>, StatusError> {
        let Some(id) = upload(job) else { return Ok(None) };
        Ok(Some(Reader(Bundle::open(files, ctx, job.namespace(), id).await?)))
    }

    /// The outer error affects the whole table, and the inner one this row.
    pub async fn row(&mut self, index: u32) -> Result<Result<Row, parameters::Error>, StatusError> {
        let index = index as usize;
        let line = self.0.line(&parameters::file_of(index), index % ROWS_PER_FILE, ROW_BYTES_MAX).await?;
        Ok(parameters::row(line.as_slice(), 0))
    }
}

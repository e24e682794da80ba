//! `GET /ui/api/parameters`: the rows of a sweep's table for the tasks on screen.

use api::indexes::Indexes;
use api::parameters;
use api::status::{self, StatusError};
use apiserver_core::auth::audit;

use super::call::Call;
use super::contract::responses;
use super::params::invalid;
use super::results::Downloads;
use crate::services::tasks::parameters::Reader;
pub(super) use crate::services::tasks::parameters::upload;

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

pub(super) async fn get(call: Call, downloads: &Downloads) -> Result<Vec<TaskParameters>, StatusError> {
    audit::namespace(&call.params.namespace);
    let job = call.subject().await?.job;
    let id = upload(&job).ok_or_else(|| status::bad_request(format!("Job {} has no parameters", call.params.name)))?;
    audit::annotate(api::files::RESULT_ANNOTATION, id);
    let indexes = Indexes::parse(&call.params.indexes, i32::MAX).ok().filter(|all| all.len() <= INDEXES_MAX);
    let expected = format!("at most {INDEXES_MAX} indexes, such as 1,3-5");
    let indexes = Vec::from_iter(indexes.ok_or_else(|| invalid("indexes", &call.params.indexes, &expected))?.iter());
    let _running = downloads.begin(&call.ctx.identity.name)?;
    let mut tasks = Vec::new();
    let Some(mut reader) = Reader::open(&call.sources.files, &call.ctx, &job).await? else { return Ok(tasks) };
    for index in indexes {
        let row = reader.row(index.cast_unsigned()).await?;
        let summary = row.as_deref().map_or_else(ToString::to_string, parameters::describe);
        let values = row.iter().flatten().map(|(name, value)| format!("{name}={value}")).collect();
        tasks.push(TaskParameters { index, summary, values });
    }
    Ok(tasks)
}

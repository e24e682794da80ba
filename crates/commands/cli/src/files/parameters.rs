//! Reads the rows of a sweep's table back from its upload, with the user's permissions.

use std::time::Duration;

use api::meta::Object;
use api::parameters::{self, ROW_BYTES_MAX, ROWS_PER_FILE, Row};
pub use api::tasks::states::failed_indexes;
use proto::batch_v1::Job;
use proto::raftsman_v1::BundleRef;
use transfer::{Download, Lines, Transfer};

use crate::connection::Session;

/// Longer than an election, but short, because logs and explanations wait for it.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Transfer(#[from] transfer::Error),
    #[error("index {0}: {1}")]
    Row(usize, parameters::Error),
}

pub struct Table {
    transfer: Transfer,
    bundle: BundleRef,
    lines: Option<Lines<Download>>,
    /// The latest error of [`Table::row`].
    problem: Option<Error>,
}

impl Table {
    /// `None` if the Job has no table. Sends no request.
    pub fn of(session: &Session, job: &Job) -> Option<Table> {
        let id = parameters::upload(job.spec.as_ref()?.template.as_ref()?.spec.as_ref()?)?.to_owned();
        let bundle = BundleRef { namespace: job.namespace().to_owned(), id, pod: String::new() };
        Some(Table { transfer: Transfer::new(&session.client, STALL_TIMEOUT), bundle, lines: None, problem: None })
    }

    pub async fn read(&mut self, index: i32) -> Result<Row, Error> {
        let index = index.cast_unsigned() as usize;
        let lines = match &mut self.lines {
            Some(lines) => lines,
            none => none.insert(Lines::new(self.transfer.download(self.bundle.clone(), &self.bundle.id).await?)),
        };
        let line = lines.line(&parameters::file_of(index), index % ROWS_PER_FILE, ROW_BYTES_MAX).await?;
        parameters::row(line.as_slice(), 0).map_err(|error| Error::Row(index, error))
    }

    /// For output that is useful without the row. [`Table::notice`] explains `None`. A failed transfer is not repeated.
    pub async fn row(&mut self, index: i32) -> Option<Row> {
        if matches!(self.problem, Some(Error::Transfer(_))) {
            return None;
        }
        self.read(index).await.map_err(|error| self.problem = Some(error)).ok()
    }

    pub fn notice(&self) -> Option<String> {
        self.problem.as_ref().map(|error| format!("cannot read the parameters of tasks: {error}"))
    }
}

/// The Job with its template, or else its record. An empty `uid` matches any.
pub async fn find_job(session: &Session, name: &str, uid: &str) -> Result<Job, client::Error> {
    match session.client.get::<Job>(&session.namespace, name).await {
        Ok(job) if uid.is_empty() || job.uid() == uid => Ok(job),
        Err(error) if !error.is_not_found() && uid.is_empty() => Err(error),
        _ => Ok(session.client.job_record(&session.namespace, name, uid).await?.job.unwrap_or_default()),
    }
}

/// Such as `index 7 (LR=0.01 SEED=3)`.
pub fn task(index: i32, row: Option<&Row>) -> String {
    row.map_or_else(|| format!("index {index}"), |row| format!("index {index} ({})", parameters::describe(row)))
}

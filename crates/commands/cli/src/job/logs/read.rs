//! Reads the log of one container run, and continues at another server if its own fails.

use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use client::Client;
use client::output::Output;
use exit_code::Failure;
use proto::meta_v1::Time;
use proto::raftsman_v1::{LogRun, OutputChunk, OutputRequest};

use super::console::Writer;
use crate::connection::awaits_quorum;
use crate::workload::delivery::report;

pub const RETRY_AFTER: Duration = Duration::from_millis(500);
/// How long `--follow` retries while no server responds, or none reaches the Pod's node.
const OUTAGE_MAX: Duration = Duration::from_secs(20);

/// Logs that are being opened at once. A server queues only 128 requests of one user.
static OPENING: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(64);

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Outcome {
    Complete,
    Incomplete,
    /// The container has not started, or has no previous run.
    NoRun,
}

/// Since when requests have been failing in a way that another server, or a later attempt, may cure.
#[derive(Default)]
pub struct Outage(Option<Instant>);

impl Outage {
    pub fn tolerates(&mut self, error: &client::Error) -> bool {
        if awaits_quorum(error) {
            self.end();
        }
        is_transient(error) && self.0.get_or_insert_with(Instant::now).elapsed() < OUTAGE_MAX
    }

    pub fn end(&mut self) {
        self.0 = None;
    }
}

fn is_transient(error: &client::Error) -> bool {
    error.is_unreachable() || error.is_servers_fault()
}

/// Keeps the fraction of the second, which API objects do not have.
pub fn precise(at: DateTime<Utc>) -> Time {
    Time { nanos: i32::try_from(at.timestamp_subsec_nanos()).ok(), ..api::time::to_time(at) }
}

struct Read<'a> {
    request: OutputRequest,
    writer: Writer<'a>,
    /// The last position received. Empty before the first chunk.
    position: String,
    has_printed: bool,
    has_gap: bool,
}

/// Opens a log through its Pod, or as `run` if the Pod is gone.
async fn open(client: &Client, request: OutputRequest, run: Option<&LogRun>) -> Result<Output, client::Error> {
    let _turn = OPENING.acquire().await;
    let Some(run) = run else { return client.read_output(request).await };
    if !run.pod_exists {
        return client.read_log_run(run.clone(), request).await;
    }
    match client.read_output(request.clone()).await {
        // A node is denied access to a Pod that has just been deleted, and passes that on.
        Err(gone) if gone.is_not_found() || gone.is_unauthorized() => client.read_log_run(run.clone(), request).await,
        opened => opened,
    }
}

/// Prints a log, and on stderr what is missing of it.
///
/// # Errors
/// Only what concerns all other logs too: no server, no permission, or no stdout.
pub async fn read(
    client: &Client,
    request: OutputRequest,
    run: Option<LogRun>,
    writer: Writer<'_>,
) -> Result<Outcome, Failure> {
    let mut read = Read { request, writer, position: String::new(), has_printed: false, has_gap: false };
    let (mut outage, mut first_opened, mut attempts) = (Outage::default(), None, 0);
    let error = loop {
        let now = Utc::now();
        let request = OutputRequest { resume: Some(read.position.clone()), ..read.request.clone() };
        let error = match open(client, request, run.as_ref()).await {
            // The client has tried every server.
            Err(error) if !read.request.follow && (error.is_unreachable() || error.is_no_quorum()) => {
                break Some(error);
            }
            Err(error) => Some(error),
            Ok(output) => {
                first_opened.get_or_insert(now);
                outage.end();
                read.print(output).await?
            }
        };
        attempts += 1;
        // Without --follow each server gets one attempt, until something has been printed.
        let can_retry = attempts < client.each_server().len() && !read.has_printed;
        // Without a position, the next response would repeat what has been printed.
        let can_resume = !read.has_printed || !read.position.is_empty();
        match error {
            Some(error) if read.request.follow && can_resume && outage.tolerates(&error) => {
                tokio::time::sleep(RETRY_AFTER).await;
                first_opened.into_iter().for_each(|at| read.drop_tail(at));
            }
            Some(error) if !read.request.follow && can_retry && is_transient(&error) => {}
            error => break error,
        }
    };
    read.conclude(error)
}

/// An outdated agent gets no new Pods, but still serves its logs, and may ignore `separate_streams`.
fn require_stream(request: &OutputRequest, chunk: &OutputChunk) -> Result<(), Failure> {
    if request.separate_streams && chunk.stream.is_empty() && !chunk.data.is_empty() {
        let pod = &request.pod;
        return Err(Failure::Failed(format!(
            "cannot separate stdout and stderr of pod {pod}; upgrade the agent of its node"
        )));
    }
    Ok(())
}

impl Read<'_> {
    /// Prints one response, and returns the error that ended it.
    async fn print(&mut self, mut output: Output) -> Result<Option<client::Error>, Failure> {
        loop {
            let flush_at = self.writer.flush_at();
            let next = tokio::select! {
                next = output.next() => next,
                () = tokio::time::sleep_until(flush_at.unwrap_or_else(Instant::now).into()), if flush_at.is_some() => {
                    self.writer.flush()?;
                    continue;
                }
            };
            let chunk = match next {
                Ok(Some(chunk)) => chunk,
                end => return Ok(end.err()),
            };
            require_stream(&self.request, &chunk)?;
            self.position = chunk.position;
            self.has_printed |= !chunk.data.is_empty();
            self.writer.write(&chunk.data, chunk.stream == "stderr")?;
            if !chunk.warning.is_empty() {
                self.has_gap = true;
                report("raftsman", &chunk.warning);
            }
        }
    }

    /// After a reconnect, `--tail` would skip what was written during the outage.
    fn drop_tail(&mut self, first_opened: DateTime<Utc>) {
        if self.request.tail_lines.take() == Some(0) && !self.has_printed && self.position.is_empty() {
            let requested = api::time::opt(&self.request.since_time);
            if requested.is_none_or(|requested| requested < first_opened) {
                self.request.since_time = Some(precise(first_opened));
            }
        }
    }

    fn conclude(mut self, error: Option<client::Error>) -> Result<Outcome, Failure> {
        self.writer.end()?;
        let log = format!("the log of container {} in pod {}", self.request.container, self.request.pod);
        match error {
            Some(error) if error.is_unreachable() || error.is_unauthorized() => Err(error.into()),
            Some(error) if error.reason() == "BadRequest" && !self.has_printed && !self.request.follow => {
                report("raftsman", &error.to_string());
                Ok(Outcome::NoRun)
            }
            Some(error) => {
                report("raftsman", &format!("{log} is incomplete: {error}"));
                Ok(Outcome::Incomplete)
            }
            None if self.has_gap => Ok(Outcome::Incomplete),
            None => Ok(Outcome::Complete),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_data_is_never_taken_for_stdout() {
        for (separate_streams, stream, is_accepted) in [(true, "", false), (true, "stdout", true), (false, "", true)] {
            let chunk = OutputChunk { data: vec![1], stream: stream.to_owned(), ..OutputChunk::default() };
            let request = OutputRequest { separate_streams, ..OutputRequest::default() };
            assert_eq!(require_stream(&request, &chunk).is_ok(), is_accepted);
        }
    }
}

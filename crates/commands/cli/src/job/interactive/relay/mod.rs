//! `raftsman job relay`: connects the Python executor to its warm workers.
//!
//! ```text
//!  stdin, stdout <──frames──> sessions <──one `pods/exec` each──> the running Pods, which one watch finds
//! ```
//!
//! The workers are of no use without their client, so the relay cancels their Job when it ends.

mod frames;
mod sessions;

use std::collections::HashSet;
use std::convert::Infallible;
use std::time::Duration;

use api::job_state::{CONTROLLER_UID, JobState};
use api::meta::Object;
use client::watch::{Event, WatchOptions};
use exit_code::Failure;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use proto::batch_v1::Job;
use proto::core_v1::Pod;
use tokio::sync::mpsc;

use super::container::Container;
use super::task::Task;
use crate::connection::{Connection, Session};
use crate::job::cancel;
use crate::job::logs::read::RETRY_AFTER;
use crate::job::watch::stream::{is_outage, parent_exit};
use frames::Reports;
use sessions::Sessions;

/// If the Job cannot be cancelled in this time, its workers end by themselves.
const CANCEL_MAX: Duration = Duration::from_secs(60);

const AFTER_HELP: &str = "\
The Python executor runs this command for its warm workers. Its binary input and
output may change between releases. It cancels the Job when it ends.

Example:
  raftsman job relay workers --uid UID -- python3 bridge.py";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub struct RelayArgs {
    /// The Job
    #[arg(value_parser = crate::name::job)]
    name: String,
    /// The Job's UID
    #[arg(long)]
    uid: String,
    /// The command to run in each task, and again after a lost connection
    #[arg(last = true, required = true)]
    command: Vec<String>,
    #[command(flatten)]
    connection: Connection,
}

pub async fn run(args: RelayArgs) -> Result<(), Failure> {
    let stdin = frames::stdin()?;
    let reports = Reports::open()?;
    let session = args.connection.open()?;
    let (sender, requests) = mpsc::unbounded_channel();
    let ended = tokio::select! {
        ended = read_requests(stdin, sender) => ended,
        Err(failure) = relay(&args, &session, &reports, requests) => Err(failure),
        () = parent_exit() => Ok(()),
    };
    let cancel = despite_outages(async || match find(&args, &session).await? {
        Some(job) if !JobState::of(&job).is_finished() => cancel::cancel(&session, &job).await,
        _ => Ok(()),
    });
    let cancelled = tokio::time::timeout(CANCEL_MAX, cancel).await;
    ended?;
    match cancelled {
        Ok(Err(error)) if !error.is_not_found() => Err(error.into()),
        Ok(_) => Ok(()),
        Err(_) => Err(Failure::Unreachable(format!("cannot cancel Job {}: no server has responded", args.name))),
    }
}

async fn read_requests(
    mut stdin: impl tokio::io::AsyncRead + Unpin,
    requests: mpsc::UnboundedSender<frames::Request>,
) -> Result<(), Failure> {
    while let Some(request) = frames::read(&mut stdin).await? {
        requests.send(request).ok();
    }
    Ok(())
}

async fn relay(
    args: &RelayArgs,
    session: &Session,
    reports: &Reports,
    mut requests: mpsc::UnboundedReceiver<frames::Request>,
) -> Result<Infallible, Failure> {
    // The caller follows the Job itself, and so learns that it is gone.
    let Some(job) = despite_outages(async || find(args, session).await).await? else {
        return std::future::pending().await;
    };
    let task = Task::only(session, &args.connection, &job)?;
    let sessions = Sessions::new(&task, &args.command, reports);
    let (sender, mut containers) = mpsc::unbounded_channel();
    let mut watch = std::pin::pin!(watch_containers(&task, sender));
    let mut served = FuturesUnordered::new();
    loop {
        tokio::select! {
            error = &mut watch => return Err(error.into()),
            Some(container) = containers.recv() => served.push(sessions.serve(container)),
            Some(request) = requests.recv() => sessions.deliver(request),
            Some(ended) = served.next() => ended?,
        }
    }
}

/// Sends each container once, when it runs. Returns the first error that waiting cannot resolve.
async fn watch_containers(task: &Task, containers: mpsc::UnboundedSender<Container>) -> client::Error {
    let options = WatchOptions {
        namespace: task.job.namespace().to_owned(),
        label_selector: format!("{CONTROLLER_UID}={}", task.job.uid()),
        ..WatchOptions::default()
    };
    let mut seen = HashSet::new();
    loop {
        let watched = async {
            let mut watch = task.session.client.watch::<Pod>(options.clone()).await?;
            while let Some(batch) = watch.next().await? {
                for event in batch.events {
                    if let Event::Added(pod) | Event::Modified(pod) = event
                        && let Some(container) = Container::running(*pod, &task.container_name)
                        && seen.insert((container.pod().uid().to_owned(), container.restarts()))
                    {
                        containers.send(container).ok();
                    }
                }
            }
            Ok::<(), client::Error>(())
        };
        match watched.await {
            Err(error) if !is_outage(&error) && !error.is_expired() => return error,
            _ => tokio::time::sleep(RETRY_AFTER).await,
        }
    }
}

async fn find(args: &RelayArgs, session: &Session) -> Result<Option<Job>, client::Error> {
    match session.client.get::<Job>(&session.namespace, &args.name).await {
        Err(error) if !error.is_not_found() => Err(error),
        job => Ok(job.ok().filter(|job| job.uid() == args.uid)),
    }
}

async fn despite_outages<T>(request: impl AsyncFn() -> Result<T, client::Error>) -> Result<T, client::Error> {
    loop {
        match request().await {
            Err(error) if is_outage(&error) => tokio::time::sleep(RETRY_AFTER).await,
            result => return result,
        }
    }
}

//! Stays with a Job until it has ended, its container turns out to be unable to start, or a signal arrives.

use api::job_state::JobState;
use api::meta::Object;
use proto::batch_v1::Job;
use proto::core_v1::Pod;
use proto::meta_v1::{DeleteOptions, Preconditions};
use tokio::signal::unix::{SignalKind, signal};

use super::outcome::{self, Code};
use super::waiting;
use crate::command::connection::{Connection, Session};
use crate::command::job::logs;
use crate::failure::Failure;

/// What a shell reports for a program that SIGPIPE has killed.
const BROKEN_PIPE: u8 = 141;

pub async fn attach(session: &Session, connection: &Connection, job: &Job, remove: bool) -> Result<(), Failure> {
    let name = job.name();
    let flag = connection.namespace_flag().map(|namespace| format!(" -n {namespace}")).unwrap_or_default();
    let detached = format!(
        "Job {name} was not stopped: follow it with `raftsman job logs -f {name}{flag}`, \
         or stop it with `raftsman job cancel {name}{flag}`"
    );
    let mut interrupt = signal(SignalKind::interrupt()).map_err(Failure::failed)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(Failure::failed)?;
    let stay = async {
        let logs = tokio::select! {
            logs = logs::follow_job(session, job) => logs,
            obstacle = waiting::explain(session, job) => return give_up(session, job, &obstacle).await,
        };
        conclude(session, job, logs, &detached, remove).await
    };
    tokio::select! {
        result = stay => result,
        _ = interrupt.recv() => Err(Failure::Exit(130, format!("interrupted; {detached}"))),
        _ = terminate.recv() => Err(Failure::Exit(143, format!("terminated; {detached}"))),
    }
}

/// The node would retry forever, and run the command at a time when nobody expects it.
async fn give_up(session: &Session, job: &Job, obstacle: &str) -> Result<(), Failure> {
    let failure = Code::CannotStart.failure(format!("Job {} cannot start: {obstacle}", job.name()));
    Err(match delete(session, job).await {
        Ok(()) => failure.and("the Job was deleted"),
        Err(error) => failure.and(&format!("the Job keeps trying, because it could not be deleted: {error}")),
    })
}

/// `logs`: how following the logs has ended.
async fn conclude(
    session: &Session,
    job: &Job,
    logs: Result<(), Failure>,
    detached: &str,
    remove: bool,
) -> Result<(), Failure> {
    let name = job.name();
    let unknown = |error| Failure::from(error).and(detached);
    let current = match session.client.get::<Job>(&session.namespace, name).await {
        Ok(current) if current.uid() == job.uid() && JobState::of(&current) != JobState::Terminating => current,
        Err(error) if !error.is_not_found() => return Err(unknown(error)),
        _ => return Err(Code::Deleted.failure(format!("Job {name} was deleted before its result was read"))),
    };
    // The log reader reports a closed stdout with an empty message.
    let is_pipe_closed = matches!(&logs, Err(Failure::Failed(message)) if message.is_empty());
    let result = match (JobState::of(&current), logs) {
        (JobState::Failed, _) => {
            let pods = session.client.list::<Pod>(waiting::pods_of(job, "Failed")).await;
            Err(outcome::of_failed(&current, &pods.map(|pods| pods.items).unwrap_or_default()))
        }
        (JobState::Complete, Ok(())) => Ok(()),
        (JobState::Complete, Err(_)) if is_pipe_closed => Err(Failure::Exit(BROKEN_PIPE, String::new())),
        // The Job is kept in spite of --rm, because its logs may still be readable.
        (JobState::Complete, Err(lost)) => {
            return Err(
                Code::LogsLost.failure(format!("Job {name} succeeded, but not all of its logs were printed: {lost}"))
            );
        }
        _ if is_pipe_closed => return Err(Failure::Exit(BROKEN_PIPE, format!("stdout was closed; {detached}"))),
        (_, Err(Failure::Failed(lost))) => {
            return Err(Code::LogsLost.failure(format!("cannot print the logs: {lost}; {detached}")));
        }
        (_, logs) => return Err(logs.err().unwrap_or_else(|| Failure::failed("the logs ended early")).and(detached)),
    };
    outcome::warn_of_missing_outputs(&current);
    if remove && let Err(error) = delete(session, job).await {
        eprintln!("Warning: Job {name} could not be deleted: {error}");
    }
    result
}

async fn delete(session: &Session, job: &Job) -> Result<(), client::Error> {
    let options = DeleteOptions {
        propagation_policy: Some("Background".to_owned()),
        preconditions: Some(Preconditions { uid: Some(job.uid().to_owned()), resource_version: None }),
        ..DeleteOptions::default()
    };
    session.client.delete::<Job>(job.namespace(), job.name(), options).await.map(drop)
}

//! One task of one Job, through all the Pods that run it. The Job's UID is pinned, so a later Job of its name is not followed.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use api::advice::Command;
use api::indexes::INDEX;
use api::job_state::{CONTROLLER_UID, JobState};
use api::meta::Object;
use client::{Config, ListOptions};
use exit_code::Failure;
use http::StatusCode;
use pacing::Backoff;
use proto::batch_v1::Job;
use proto::core_v1::Pod;
use tokio::sync::{Mutex, watch};

use super::container::Container;
use super::target::{self, TargetArgs};
use super::tty::notice;
use crate::connection::{Connection, Session};
use crate::job::logs::read::{Outage, RETRY_AFTER};
use crate::job::run::outcome::Code;
use crate::job::{tries, waiting};
use crate::pod_stream::{self, Input, Output};

const POLL_FIRST: Duration = Duration::from_millis(50);
const POLL_MAX: Duration = Duration::from_secs(1);
/// How long a Pod that is reported as running may be out of reach.
const REFUSED_MAX: Duration = Duration::from_secs(20);
/// A shorter wait for a task of an array is not reported.
const REPORT_AFTER: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum End {
    #[error("has succeeded")]
    Succeeded,
    #[error("has failed")]
    Failed,
    #[error("was skipped")]
    Skipped,
    #[error("was deleted")]
    Deleted,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// `job` is its final state, if that is known.
    #[error("{task} {end}")]
    Ended { task: String, end: End, job: Option<Box<Job>> },
    #[error(transparent)]
    Api(#[from] client::Error),
    #[error(transparent)]
    Stream(#[from] pod_stream::Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        match error {
            Error::Ended { end: End::Deleted, .. } => Code::Deleted.failure(error.to_string()),
            Error::Ended { .. } => Code::CannotStart.failure(format!("{error}, so it no longer runs")),
            Error::Api(error) => error.into(),
            Error::Stream(error) => error.into(),
        }
    }
}

/// A stream to a container.
pub struct Opened {
    pub container: Container,
    pub input: Input,
    pub output: Output,
}

pub struct Task {
    pub session: Session,
    /// As it was at the start.
    pub job: Job,
    pub index: Option<i32>,
    pub container_name: String,
    connection: Connection,
    config: RefCell<Config>,
    /// Signals that the client has reloaded its credentials.
    reloads: RefCell<watch::Receiver<()>>,
    /// Where the task last ran.
    last: RefCell<Option<Container>>,
    /// Held while polling, so that many waiting connections cost no more than one.
    polling: Mutex<()>,
}

impl Task {
    pub async fn find(connection: &Connection, target: &TargetArgs, container: Option<&str>) -> Result<Task, Failure> {
        let session = connection.open()?;
        let job = tries::latest(&session, &target.name).await?;
        let index = match target::index(&job, target.index) {
            Ok(index) => index,
            // That it has ended is the better message.
            Err(_) if end_of(&job, None).is_some() => None,
            Err(error) => return Err(Failure::Usage(format!("Job {} {error}", job.name()))),
        };
        let container_name = target::container(&job, container)?;
        Ok(Task { index, container_name, ..Task::only(&session, connection, &job)? })
    }

    /// The task of a Job that has only one.
    pub fn only(session: &Session, connection: &Connection, job: &Job) -> Result<Task, Failure> {
        Ok(Task {
            session: session.clone(),
            job: job.clone(),
            index: None,
            container_name: target::container(job, None)?,
            connection: connection.clone(),
            config: RefCell::new(connection.config()?),
            reloads: RefCell::new(session.client.server_changes()),
            last: RefCell::default(),
            polling: Mutex::default(),
        })
    }

    /// `Job train` or `task 7 of Job train`.
    pub fn label(&self) -> String {
        let task = self.index.map(|index| format!("task {index} of ")).unwrap_or_default();
        format!("{task}Job {}", self.job.name())
    }

    /// The Job, unless the task has ended.
    pub async fn current_job(&self) -> Result<Job, Error> {
        let client = &self.session.client;
        let job = match client.get::<Job>(self.job.namespace(), self.job.name()).await {
            Ok(job) if job.uid() == self.job.uid() => Some(job),
            Err(error) if !error.is_not_found() => return Err(error.into()),
            _ => tries::recorded_end(client, &self.job).await?,
        };
        match job {
            Some(job) => match end_of(&job, self.index) {
                Some(end) => Err(Error::Ended { task: self.label(), end, job: Some(Box::new(job)) }),
                None => Ok(job),
            },
            None => Err(Error::Ended { task: self.label(), end: End::Deleted, job: None }),
        }
    }

    pub async fn unfinished_pods(&self) -> Result<Vec<Pod>, client::Error> {
        let index = self.index.map(|index| format!(",{INDEX}={index}")).unwrap_or_default();
        let options = ListOptions {
            label_selector: format!("{CONTROLLER_UID}={}{index}", self.job.uid()),
            field_selector: "status.phase!=Succeeded,status.phase!=Failed".to_owned(),
            ..ListOptions::namespace(self.job.namespace())
        };
        Ok(self.session.client.list::<Pod>(options).await?.items)
    }

    /// Where the task runs now.
    pub async fn locate(&self) -> Result<Option<Container>, Error> {
        let last = self.last.borrow().clone();
        if let Some(last) = last
            && last.fate(&self.session).await?.is_none()
        {
            return Ok(Some(last));
        }
        let pods = self.unfinished_pods().await?;
        let found = pods.into_iter().find_map(|pod| Container::running(pod, &self.container_name));
        self.last.replace(found.clone());
        if found.is_none() {
            self.current_job().await?;
        }
        Ok(found)
    }

    /// Waits until the task runs.
    pub async fn running(&self) -> Result<Container, Error> {
        let mut outage = Outage::default();
        let mut pause = Backoff::new(POLL_FIRST, POLL_MAX);
        let mut turn = None;
        loop {
            match self.locate().await {
                Ok(Some(container)) => return Ok(container),
                Ok(None) => outage.end(),
                Err(Error::Api(error)) if outage.tolerates(&error) || error.reason() == "TooManyRequests" => {}
                Err(error) => return Err(error),
            }
            match turn {
                Some(_) => tokio::time::sleep(pause.fail()).await,
                None => turn = Some(self.polling.lock().await),
            }
        }
    }

    /// The same, and says why it waits. Fails if the task cannot start.
    pub async fn wait(&self) -> Result<(), Failure> {
        tokio::select! {
            running = self.running() => Ok(running.map(drop)?),
            obstacle = self.explain() => Err(Code::CannotStart.failure(obstacle)),
        }
    }

    /// Reports why the task does not run. Returns only if it cannot start, with the cause.
    pub async fn explain(&self) -> String {
        // While other tasks run, the Job itself waits for nothing.
        let of_task = async {
            tokio::time::sleep(REPORT_AFTER).await;
            let why = Command::new("raftsman job why").arg(self.job.name());
            notice(&format!("waiting for {} to start; for details, run {why}", self.label()));
            std::future::pending().await
        };
        tokio::select! {
            obstacle = waiting::explain(&self.session, &self.job) => {
                format!("Job {} cannot start: {obstacle}", self.job.name())
            }
            never = of_task => never,
        }
    }

    /// Opens a stream to wherever the task runs, as soon as it does.
    pub async fn open(&self, subresource: &str, query: &[(&str, &str)]) -> Result<Opened, Error> {
        let mut first_refusal = None;
        let mut is_full = false;
        loop {
            let container = self.running().await?;
            match self.open_in(&container, subresource, query).await {
                Ok(opened) => return Ok(opened),
                Err(pod_stream::Error::Refused(StatusCode::TOO_MANY_REQUESTS, message)) => {
                    if !std::mem::replace(&mut is_full, true) && subresource != pod_stream::PORT_FORWARD {
                        notice(&format!("waiting for a free session: {message}"));
                    }
                }
                Err(error) => {
                    let waited = first_refusal.get_or_insert_with(Instant::now).elapsed();
                    if !may_repeat(&error, subresource) || waited > REFUSED_MAX {
                        return Err(error.into());
                    }
                }
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    /// One attempt at each server.
    pub async fn open_in(
        &self,
        container: &Container,
        subresource: &str,
        query: &[(&str, &str)],
    ) -> Result<Opened, pod_stream::Error> {
        let query = [query, &[("container", &self.container_name)]].concat();
        let config = self.config();
        let (input, output) =
            pod_stream::open(&self.session.client, &config, container.pod(), subresource, &query).await?;
        Ok(Opened { container: container.clone(), input, output })
    }

    /// With the certificates that the client uses now, because a session can outlast a renewal.
    fn config(&self) -> Config {
        let mut reloads = self.reloads.borrow_mut();
        if reloads.has_changed().unwrap_or(false)
            && let Ok(config) = self.connection.config()
        {
            reloads.mark_unchanged();
            self.config.replace(config);
        }
        self.config.borrow().clone()
    }
}

fn end_of(job: &Job, index: Option<i32>) -> Option<End> {
    match JobState::of(job) {
        _ if index.is_some_and(|index| target::succeeded(job).contains(index)) => Some(End::Succeeded),
        _ if index.is_some_and(|index| target::failed(job).contains(index)) => Some(End::Failed),
        _ if index.is_some_and(|index| target::skipped(job).contains(index)) => Some(End::Skipped),
        JobState::Complete => Some(End::Succeeded),
        JobState::Failed => Some(End::Failed),
        JobState::Terminating => Some(End::Deleted),
        _ => None,
    }
}

/// Whether a later attempt may succeed, and cannot run a command twice. After a 401, the client may get a new token.
fn may_repeat(error: &pod_stream::Error, subresource: &str) -> bool {
    use pod_stream::Error::{Connect, Refused};
    match error {
        Refused(StatusCode::FORBIDDEN, _) => false,
        Connect(..)
        | Refused(StatusCode::UNAUTHORIZED | StatusCode::NOT_FOUND | StatusCode::SERVICE_UNAVAILABLE, _) => true,
        _ => subresource != pod_stream::EXEC,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod_stream::{ATTACH, EXEC};

    #[test]
    fn a_command_is_repeated_only_if_it_cannot_have_started() {
        let refused = |code| pod_stream::Error::Refused(code, String::new());
        let unanswered = pod_stream::Error::Unanswered(String::new(), "reset".into());
        for ambiguous in [unanswered, refused(StatusCode::INTERNAL_SERVER_ERROR)] {
            assert!(!may_repeat(&ambiguous, EXEC));
            assert!(may_repeat(&ambiguous, ATTACH));
        }
        assert!(may_repeat(&refused(StatusCode::SERVICE_UNAVAILABLE), EXEC));
        assert!(!may_repeat(&refused(StatusCode::FORBIDDEN), ATTACH));
    }
}

//! `job run -it`: connects the user's terminal to that of the container.

use std::time::Duration;

use api::job_state::JobState;
use api::meta::Object;
use exit_code::Failure;
use proto::batch_v1::Job;

use crate::connection::{Connection, Session};
use crate::interrupt;
use crate::job::interactive::container::Container;
use crate::job::interactive::shell::{self, Left, Start};
use crate::job::interactive::task::{self, Task};
use crate::job::logs;

const POLL_EVERY: Duration = Duration::from_millis(200);

pub enum Interaction {
    /// Whether all output was shown, up to the end of the Job.
    Shown(Result<(), Failure>),
    Detached,
}

/// After an error, the caller must cancel the Job, whose command may wait for input forever.
pub async fn interact(session: &Session, connection: &Connection, job: &Job) -> Result<Interaction, Failure> {
    let task = Task::only(session, connection, job)?;
    let connect = async {
        match shell::open(&task, Start::Replay).await {
            // The Job has ended first, as a short command does.
            Err(task::Error::Ended { .. }) => Ok(None),
            opened => Ok(Some(opened?)),
        }
    };
    let Some(opened) = interrupt::guard(connect).await? else {
        let shown = interrupt::guard(async { logs::follow_job(session, job, true).await.0 }).await;
        return Ok(Interaction::Shown(shown));
    };
    let container = opened.container.clone();
    // A closed terminal cancels the Job. A lost connection does not.
    Ok(match interrupt::guard(shell::relay(&task, opened, Start::Replay)).await? {
        Left::Detached => Interaction::Detached,
        Left::Ended => Interaction::Shown(interrupt::guard(wait_for_end(&task, &container)).await),
        Left::Denied(failure) => Interaction::Shown(Err(failure)),
    })
}

/// Fails if the Job goes on without this container, as after a preemption.
async fn wait_for_end(task: &Task, container: &Container) -> Result<(), Failure> {
    let ending = container.ending(task).await;
    loop {
        let job = match task.current_job().await {
            Err(task::Error::Ended { .. }) => return Ok(()),
            job => job?,
        };
        let is_requeued = matches!(JobState::of(&job), JobState::Waiting | JobState::Suspended);
        let is_replaced = task.unfinished_pods().await?.iter().any(|pod| pod.uid() != container.pod().uid());
        if is_requeued || is_replaced {
            return ending;
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

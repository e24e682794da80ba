//! `raftsman job forward` and `job run --forward`: local ports that lead to a task for as long as it lasts.

use std::pin::pin;
use std::time::Duration;

use api::advice::Command;
use api::meta::Object;
use exit_code::Failure;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use pacing::Complaint;
use proto::batch_v1::Job;

use super::ports::{Accepted, Listeners, Ports};
use super::target::TargetArgs;
use super::task::{self, End, Task};
use super::tty::notice;
use super::tunnel;
use crate::connection::{Connection, Session};
use crate::job::run::outcome::Code;

/// A caller's sessions on one server. Further connections wait in the listener's backlog.
const CONNECTIONS_MAX: usize = 250;
const POLL_EVERY: Duration = Duration::from_secs(1);
/// The pause after a failed `accept`, as without file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long open connections may deliver their last output after the task has ended.
const DRAIN_MAX: Duration = Duration::from_secs(5);

const AFTER_HELP: &str = "\
Listens on 127.0.0.1 only. Connections wait until the task runs, and follow it to
a replacement Pod. If a server restarts, open connections are reset and new ones
work. Ends with the task: with 0 if it has succeeded, 1 if it has failed, and
122 if its Job was deleted.

Examples:
  raftsman job forward notebook 8888
  raftsman job forward train 16006:6006 --index 0
  ssh -o ProxyCommand='raftsman job forward dev 22 --stdio' dev";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub struct ForwardArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// The task's ports, at most 64. LOCAL defaults to PORT, and 0 picks a free one
    #[arg(value_name = "[LOCAL:]PORT", required = true)]
    ports: Vec<Ports>,
    /// Connect stdin and stdout to one port instead of listening, as for SSH's ProxyCommand
    #[arg(long)]
    stdio: bool,
    #[command(flatten)]
    connection: Connection,
}

pub async fn run(args: ForwardArgs) -> Result<(), Failure> {
    if args.stdio {
        let [Ports { local: None, remote }] = args.ports[..] else {
            return Err(Failure::Usage("--stdio takes exactly one PORT, without a local port".to_owned()));
        };
        let task = Task::find(&args.connection, &args.target, None).await?;
        task.wait().await?;
        return tunnel::of_stdio(&task, remote).await;
    }
    let listeners = Listeners::bind(&args.ports).await?;
    let task = Task::find(&args.connection, &args.target, None).await?;
    task.current_job().await?;
    serve(&task, listeners, follow(&task)).await?
}

/// Forwards the ports to a Job with one task while `attached` runs.
pub async fn during(
    attached: impl Future<Output = Result<(), Failure>>,
    listeners: Listeners,
    session: &Session,
    connection: &Connection,
    job: &Job,
) -> Result<(), Failure> {
    if listeners.is_empty() {
        return attached.await;
    }
    let cancel = Command::new("raftsman job cancel").arg(job.name());
    let left_running =
        |failure: Failure| failure.and(&format!("Job {} keeps running; stop it with {cancel}", job.name()));
    let task = Task::only(session, connection, job).map_err(left_running)?;
    serve(&task, listeners, attached).await.map_err(left_running)?
}

/// Serves connections until `until` returns.
///
/// # Errors
/// Only if the caller is denied. Any other error affects one connection.
async fn serve<T>(task: &Task, listeners: Listeners, until: impl Future<Output = T>) -> Result<T, Failure> {
    listeners.announce();
    let mut until = pin!(until);
    let mut connections = FuturesUnordered::new();
    let mut complaint = Complaint::default();
    let ended = loop {
        tokio::select! {
            ended = &mut until => break ended,
            accepted = listeners.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok(accepted) => connections.push(carry(task, accepted)),
                Err(error) => {
                    if complaint.is_new(&error) {
                        notice(&format!("cannot accept a connection: {error}"));
                    }
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
            Some(carried) = connections.next() => match carried {
                Err(denied @ Failure::Denied(_)) => return Err(denied),
                Err(failure) if complaint.is_new(&failure) => notice(&format!("a connection was reset: {failure}")),
                _ => {}
            },
        }
    };
    drop(listeners);
    tokio::time::timeout(DRAIN_MAX, connections.count()).await.ok();
    Ok(ended)
}

/// Fails only with what is worth a message. A client that goes away is not, and the end of the task has its own.
async fn carry(task: &Task, Accepted { socket, remote }: Accepted) -> Result<(), Failure> {
    match tunnel::of_socket(task, remote, socket).await {
        Err(tunnel::Error::Task(task::Error::Ended { .. })) => Ok(()),
        Err(tunnel::Error::Task(error)) => Err(error.into()),
        Err(unsent @ tunnel::Error::Unsent) => Err(Failure::failed(unsent)),
        _ => Ok(()),
    }
}

/// Returns when the task has ended. Says why it waits whenever it does not run.
async fn follow(task: &Task) -> Result<(), Failure> {
    let mut complaint = Complaint::default();
    let mut last_pod: Option<String> = None;
    loop {
        let running = match task.locate().await {
            Ok(Some(container)) => Ok(container),
            Ok(None) => tokio::select! {
                running = task.running() => running,
                obstacle = task.explain() => return Err(Code::CannotStart.failure(obstacle)),
            },
            Err(error) => Err(error),
        };
        match running {
            Ok(container) => {
                let pod = container.pod().name();
                if last_pod.replace(pod.to_owned()).is_some_and(|last| last != pod) {
                    notice(&format!("{} now runs in Pod {pod}", task.label()));
                }
            }
            Err(ended @ task::Error::Ended { end: End::Succeeded, .. }) => {
                notice(&ended.to_string());
                return Ok(());
            }
            Err(ended @ task::Error::Ended { end: End::Failed | End::Skipped, .. }) => {
                return Err(Failure::failed(ended));
            }
            Err(deleted @ task::Error::Ended { .. }) => return Err(deleted.into()),
            Err(error) => match Failure::from(error) {
                denied @ Failure::Denied(_) => return Err(denied),
                failure if complaint.is_new(&failure) => notice(&format!("{failure}; still listening")),
                _ => {}
            },
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

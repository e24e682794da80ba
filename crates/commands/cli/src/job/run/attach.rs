//! Stays with a Job until it has ended, its container turns out to be unable to start, or a signal arrives.

use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::time::Duration;

use api::advice::Command;
use api::job_state::JobState;
use api::meta::Object;
use api::verdict::Verdict;
use exit_code::{CLOSED_PIPE, Failure};
use indicatif::ProgressDrawTarget;
use nix::sys::stat::{SFlag, fstat};
use proto::batch_v1::Job;
use proto::core_v1::Pod;
use tokio::signal::unix::{SignalKind, signal};

use super::node_warnings::NodeWarnings;
use super::outcome::{self, Code};
use super::recoveries::Recoveries;
use super::streams::Streams;
use super::terminal::Interaction;
use super::{deleted_pod, repeats, terminal, waiting};
use crate::connection::{Connection, Session};
use crate::job::interactive::shell;
use crate::job::progress::Progress;
use crate::job::{bar, cancel, logs, tries};
use crate::workload::delivery::report;
use crate::workload::status_line;

/// How long the message after a signal may wait for a blocked stderr.
const FAREWELL_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Default)]
pub struct Attachment {
    /// Delete the Job after its end.
    pub remove: bool,
    pub streams: Streams,
}

pub async fn attach(session: &Session, connection: &Connection, job: &Job, how: Attachment) -> Result<(), Failure> {
    let name = job.name();
    let [logs, watch, cancel] =
        ["raftsman job logs -f", "raftsman job watch", "raftsman job cancel"].map(|it| Command::new(it).arg(name));
    let is_terminal = how.streams == Streams::Terminal;
    let detached = if is_terminal {
        shell::how_to_return(job, None)
    } else {
        format!(
            "Job {name} was not stopped: follow it with {logs}, wait for its result with {watch}, or stop it with {cancel}"
        )
    };
    if !is_terminal {
        exit_on_signal(detached.clone()).map_err(Failure::failed)?;
    }
    show_progress(session, job);
    let mut warnings = NodeWarnings::new(&session.client, job);
    let mut recoveries = Recoveries::new(session, job);
    let logs = tokio::select! {
        logs = logs::follow_job(session, job, how.streams == Streams::Separate), if !is_terminal => logs,
        shown = terminal::interact(session, connection, job), if is_terminal => match shown {
            Ok(Interaction::Shown(shown)) => (shown, BTreeSet::new()),
            Ok(Interaction::Detached) => {
                report("raftsman", &format!("detached; {detached}"));
                return Ok(());
            }
            Err(failure) => return give_up(session, job, failure).await,
        },
        never = warnings.follow(), if !is_terminal => match never {},
        never = recoveries.follow(), if !is_terminal => match never {},
        // The node would retry forever, and run the command at a time when nobody expects it.
        obstacle = waiting::explain(session, job) => {
            let failure = Code::CannotStart.failure(format!("Job {name} cannot start: {obstacle}"));
            return give_up(session, job, failure).await;
        }
    };
    recoveries.print().await;
    warnings.finish().await;
    conclude(session, job, logs, &detached, how).await.inspect_err(|_| status_line::clear())
}

/// A bar for an array, unless a program such as `tee` may print over it.
fn show_progress(session: &Session, job: &Job) {
    let is_piped =
        fstat(std::io::stdout()).is_ok_and(|stat| stat.st_mode & SFlag::S_IFMT.bits() == SFlag::S_IFIFO.bits());
    let progress = Progress::of(job);
    if progress.wanted > 1 && std::io::stderr().is_terminal() && !is_piped {
        let shown = bar::new(job.name().to_owned(), &progress);
        shown.set_draw_target(ProgressDrawTarget::stderr());
        bar::start(&shown);
        bar::show_time_left(&shown, &session.client, job);
        status_line::install(shown);
    }
}

/// Uses a thread of its own, because the main thread can be blocked in a write to stdout.
fn exit_on_signal(detached: String) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (mut interrupt, mut terminate) = {
        let _context = runtime.enter();
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?)
    };
    let wait = async move {
        let (code, what) = tokio::select! {
            _ = interrupt.recv() => (130, "interrupted"),
            _ = terminate.recv() => (143, "terminated"),
        };
        let farewell = threads::blocking(move || {
            status_line::clear();
            report("raftsman", &format!("{what}; {detached}"));
        });
        tokio::time::timeout(FAREWELL_MAX, farewell).await.ok();
        code
    };
    threads::start("signals", move || std::process::exit(runtime.block_on(wait))).map(drop)
}

/// Cancels the Job, and returns `failure`.
async fn give_up(session: &Session, job: &Job, failure: Failure) -> Result<(), Failure> {
    status_line::clear();
    // Jobs that depend on this one have marked it in the meantime.
    let current = session.client.get::<Job>(&session.namespace, job.name()).await.ok();
    let current = current.filter(|current| current.uid() == job.uid());
    Err(match cancel::cancel(session, current.as_ref().unwrap_or(job)).await.or_else(already_gone) {
        Ok(()) => failure.and("the Job was deleted"),
        Err(error) => failure.and(&format!("the Job keeps trying, because it could not be deleted: {error}")),
    })
}

/// `logs`: how following the logs has ended. `printed`: the Pods that have written to a separate stdout.
async fn conclude(
    session: &Session,
    job: &Job,
    (logs, printed): (Result<(), Failure>, BTreeSet<String>),
    detached: &str,
    how: Attachment,
) -> Result<(), Failure> {
    let name = job.name();
    let current = read_again(session, job).await.map_err(|error| Failure::from(error).and(detached))?;
    let current =
        current.ok_or_else(|| Code::Deleted.failure(format!("Job {name} was deleted before its result was read")))?;
    let is_repeated = current.status.as_ref().is_some_and(|status| repeats::by_interruption(status, &printed));
    let progress = Progress::of(&current);
    if let Some(shown) = status_line::current() {
        bar::update(shown, &progress);
        shown.abandon();
    }
    if how.streams == Streams::Separate && progress.wanted == 1 && progress.succeeded + progress.failed > 1 {
        report("Warning", "the command ran more than once, and stdout has the output of every attempt");
    }
    super::results::announce(session, &current).await;
    let is_pipe_closed = logs.as_ref().is_err_and(Failure::is_closed_pipe);
    let result = match (JobState::of(&current), logs) {
        _ if progress.not_run == Some(Verdict::Skipped) => {
            report("raftsman", &format!("Job {name} was skipped: {}", progress.message));
            Ok(())
        }
        _ if progress.not_run == Some(Verdict::Blocked) => {
            Err(Code::DependencyFailed.failure(format!("Job {name} did not run: {}", progress.message)))
        }
        (JobState::Failed, logs) => {
            let pods = session.client.list::<Pod>(waiting::pods_of(job, "Failed")).await;
            let mut pods = pods.map_err(|error| Failure::from(error).and(&format!("Job {name} has failed")))?.items;
            deleted_pod::restore(session, &current, &mut pods).await;
            api::why::failure::rootless_hints(&current).for_each(|hint| report("raftsman", &hint));
            let failure = outcome::of_failed(&current, &pods, outcome::deciding_row(session, &current).await.as_ref());
            // Without a Pod there were no logs to lose.
            if let Some(lost) = logs.err().filter(|_| !pods.is_empty() && !is_pipe_closed) {
                report("Warning", &format!("not all logs were printed, so Job {name} is kept: {lost}"));
                return Err(failure);
            }
            Err(failure)
        }
        (JobState::Complete, _) if is_repeated && !is_pipe_closed => {
            let problem = "stdout also has the output of an interrupted attempt; discard it, or use --collect";
            return Err(Code::LogsLost.failure(format!("Job {name} succeeded, but {problem}")));
        }
        (JobState::Complete, Ok(())) => Ok(()),
        (JobState::Complete, Err(_)) if is_pipe_closed => Err(Failure::Exit(CLOSED_PIPE, String::new())),
        // The Job is kept in spite of --rm, because its logs may still be readable.
        (JobState::Complete, Err(lost)) => {
            return Err(
                Code::LogsLost.failure(format!("Job {name} succeeded, but not all of its logs were printed: {lost}"))
            );
        }
        _ if is_pipe_closed => return Err(Failure::Exit(CLOSED_PIPE, format!("stdout was closed; {detached}"))),
        (_, Err(Failure::Failed(lost))) => {
            return Err(Code::LogsLost.failure(format!("cannot print the logs: {lost}; {detached}")));
        }
        (_, logs) => return Err(logs.err().unwrap_or_else(|| Failure::failed("the logs ended early")).and(detached)),
    };
    outcome::warn_of_missing_outputs(&current);
    if how.remove
        && let Err(error) = session.delete(job, "Background").await.or_else(already_gone)
    {
        eprintln!("Warning: Job {name} could not be deleted: {error}");
    }
    result
}

async fn read_again(session: &Session, job: &Job) -> Result<Option<Job>, client::Error> {
    match session.client.get::<Job>(&session.namespace, job.name()).await {
        Ok(current) if current.uid() == job.uid() && JobState::of(&current) != JobState::Terminating => {
            Ok(Some(current))
        }
        Err(error) if !error.is_not_found() => Err(error),
        // It may have been retired, or deleted by its TTL.
        _ => tries::recorded_end(&session.client, job).await,
    }
}

fn already_gone(error: client::Error) -> Result<(), client::Error> {
    if error.is_not_found() { Ok(()) } else { Err(error) }
}

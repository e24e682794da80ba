//! `raftsman job exec`: runs a command in a task, at most once.

use std::convert::Infallible;
use std::time::Duration;

use exit_code::Failure;
use tokio::io::{AsyncWrite, AsyncWriteExt};

use super::container::Fate;
use super::stdin::Stdin;
use super::target::TargetArgs;
use super::task::{self, Opened, Task};
use super::tty::{self, RawMode};
use crate::connection::Connection;
use crate::interrupt;
use crate::job::run::outcome::Code;
use crate::pod_stream::{self, EXEC, Event, Input, Output};

/// It ends with CRLF, because the terminal may be in raw mode.
const OUTPUT_STILL_OPEN: &str = "raftsman: warning: a background process still holds the command's output, and what it prints \
    from now on is lost; `wait` for it, or redirect its output\r\n";
/// The command is sent in the URL, where each byte can take three.
const COMMAND_BYTES_MAX: usize = 16 << 10;
const ARGUMENTS_MAX: usize = 1000;
/// The exit code after SIGKILL, which a command also gets when its container ends.
const KILLED: u8 = 137;
/// How long the node then has to report the end of the container.
const REPORT_MAX: Duration = Duration::from_secs(5);

const AFTER_HELP: &str = "\
Waits until the task runs. Exits with the command's exit code, or with:
  120  the connection was lost, so the outcome is unknown
  122  the Job was deleted
  125  the task has ended, or cannot start
The command is never repeated. It shares the task's memory limit: if it exceeds
that, the whole task is killed.

Examples:
  raftsman job exec train --index 7 -it -- bash
  raftsman job exec train --index 7 -- nvidia-smi
  tar -c src | raftsman job exec dev -i -- tar -x -C /tmp";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub struct ExecArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// The container [default: the Pod's default container, else its first]
    #[arg(short, long, value_name = "NAME")]
    container: Option<String>,
    /// Pass stdin to the command
    #[arg(short = 'i', long, alias = "interactive")]
    stdin: bool,
    /// With -i: connect the command to your terminal, as for a shell
    #[arg(short, long, requires = "stdin")]
    tty: bool,
    /// The command and its arguments, at most 1000 words and 16 KiB. It runs without a shell
    #[arg(last = true, required = true)]
    command: Vec<String>,
    #[command(flatten)]
    connection: Connection,
}

pub async fn run(args: ExecArgs) -> Result<(), Failure> {
    check(&args)?;
    let task = Task::find(&args.connection, &args.target, args.container.as_deref()).await?;
    task.wait().await?;
    let flags = [("stdout", true), ("stderr", !args.tty), ("stdin", args.stdin), ("tty", args.tty)];
    let mut query: Vec<(&str, &str)> =
        flags.iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| (*flag, "true")).collect();
    query.extend(args.command.iter().map(|word| ("command", word.as_str())));
    let Opened { container, input, output } = match task.open(EXEC, &query).await {
        Err(task::Error::Stream(error @ pod_stream::Error::Unanswered(..))) => return Err(unknown_outcome(error)),
        opened => opened?,
    };
    let ended = if args.tty {
        let _raw = RawMode::enter()?;
        interrupt::guard(relay(output, send_keys(input))).await?
    } else {
        relay(output, send_stdin(input, args.stdin)).await?
    };
    match ended {
        Ok(0) => Ok(()),
        Ok(KILLED) => {
            let cause = match tokio::time::timeout(REPORT_MAX, container.await_fate(&task.session)).await {
                Ok(Ok(Fate::Exited(_))) => format!("the command was killed, because {} has exited", task.label()),
                Ok(Ok(fate)) => match container.conclude(fate, &task).await {
                    Ok(()) => format!("the command was killed, because {} has ended", task.label()),
                    Err(failure) => failure.to_string(),
                },
                _ => String::new(),
            };
            Err(Failure::Exit(KILLED, cause))
        }
        Ok(code) => Err(Failure::Exit(code, String::new())),
        Err(lost) => Err(unknown_outcome(lost)),
    }
}

fn check(args: &ExecArgs) -> Result<(), Failure> {
    if args.tty {
        tty::require()?;
    }
    let bytes: usize = args.command.iter().map(String::len).sum();
    if bytes > COMMAND_BYTES_MAX || args.command.len() > ARGUMENTS_MAX {
        return Err(Failure::Usage(format!(
            "the command has {} words and {bytes} bytes, but at most {ARGUMENTS_MAX} and {COMMAND_BYTES_MAX} are allowed; \
             pipe a script to `-i -- sh` instead",
            args.command.len()
        )));
    }
    Ok(())
}

fn unknown_outcome(error: pod_stream::Error) -> Failure {
    let failure = if error.is_denied() { error.into() } else { Code::Other.failure(error.to_string()) };
    failure.and("the outcome of the command is unknown, and it was not repeated")
}

/// Returns the exit code, or how the connection was lost. The outer error is a local one.
async fn relay(
    mut output: Output,
    send: impl Future<Output = Result<Infallible, Failure>>,
) -> Result<Result<u8, pod_stream::Error>, Failure> {
    let receive = async {
        let mut stdout = tokio::io::stdout();
        let mut stderr = tokio::io::stderr();
        loop {
            match output.event().await {
                Ok(Event::Stdout(bytes)) => write(&mut stdout, &bytes).await.map_err(Failure::stdout)?,
                // A closed stderr stops nothing.
                Ok(Event::Stderr(bytes)) => write(&mut stderr, &bytes).await.unwrap_or_default(),
                Ok(Event::Ended(status)) => {
                    if status.is_output_still_open() {
                        write(&mut stderr, OUTPUT_STILL_OPEN.as_bytes()).await.unwrap_or_default();
                    }
                    return Ok(status.exit_code().ok_or_else(|| status.into_error()));
                }
                Err(lost) => return Ok(Err(lost)),
            }
        }
    };
    tokio::select! {
        ended = receive => ended,
        Err(failure) = send => Err(failure),
    }
}

async fn write(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> std::io::Result<()> {
    to.write_all(bytes).await?;
    to.flush().await
}

/// After an error, the command gets no end of input.
async fn send_stdin(mut input: Input, is_wanted: bool) -> Result<Infallible, Failure> {
    if is_wanted {
        let mut stdin = Stdin::start()?;
        while let Some(piece) = stdin.next().await? {
            input.write(&piece).await;
        }
        input.close().await;
    }
    std::future::pending().await
}

async fn send_keys(mut input: Input) -> Result<Infallible, Failure> {
    let mut stdin = Stdin::start()?;
    let mut resizes = tty::resizes()?;
    input.resize(tty::size()).await;
    loop {
        tokio::select! {
            _ = resizes.recv() => input.resize(tty::size()).await,
            keys = stdin.next() => input.write(&keys.ok().flatten().ok_or_else(tty::closed)?).await,
        }
    }
}

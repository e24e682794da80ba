//! `job run -it`: connects the user's terminal to that of the container.

use std::io::{Read, Write, stdin, stdout};
use std::time::{Duration, Instant};

use api::job_state::JobState;
use api::meta::Object;
use exit_code::Failure;
use nix::sys::termios::{self, SetArg, Termios};
use proto::batch_v1::Job;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use super::waiting;
use crate::connection::{Connection, Session};
use crate::interrupt;
use crate::job::logs;
use crate::pod_stream::{self, Input, Output};

const POLL_EVERY: Duration = Duration::from_millis(200);
/// How long a Pod that is reported as running may refuse the connection.
const REFUSED_MAX: Duration = Duration::from_secs(20);

/// Whether all output was shown, up to the end of the Job.
type Shown = Result<(), Failure>;

/// After an error, the caller must cancel the Job, whose command may wait for input forever.
pub async fn interact(session: &Session, connection: &Connection, job: &Job) -> Result<Shown, Failure> {
    let Some((input, output)) = interrupt::guard(connect(session, connection, job)).await? else {
        return Ok(interrupt::guard(async { logs::follow_job(session, job, true).await.0 }).await);
    };
    // A closed terminal cancels the Job. A lost connection does not.
    Ok(match interrupt::guard(relay(input, output)).await? {
        Ok(()) => interrupt::guard(wait_for_end(session, job)).await,
        lost => lost,
    })
}

/// `None`: the Job ended first, as a short command does.
async fn connect(session: &Session, connection: &Connection, job: &Job) -> Result<Option<(Input, Output)>, Failure> {
    let (config, mut first_refusal) = (connection.config()?, None);
    loop {
        let Some(pod) = waiting::running_pod(session, job).await? else {
            return Ok(None);
        };
        let query = ["stdin", "stdout", "tty", "replay"].map(|flag| (flag, "true"));
        match pod_stream::open(&session.client, &config, &pod, "attach", &query).await {
            Ok(streams) => return Ok(Some(streams)),
            Err(error)
                if error.is_denied() || first_refusal.get_or_insert_with(Instant::now).elapsed() > REFUSED_MAX =>
            {
                return Err(error.into());
            }
            Err(_) => tokio::time::sleep(POLL_EVERY).await,
        }
    }
}

async fn relay(input: Input, output: Output) -> Result<Shown, Failure> {
    let _raw = RawMode::enter().map_err(|error| Failure::Failed(format!("cannot set up the terminal: {error}")))?;
    tokio::select! {
        shown = show(output) => shown,
        Err(error) = send(input) => Err(Failure::failed(error)),
    }
}

async fn wait_for_end(session: &Session, job: &Job) -> Result<(), Failure> {
    loop {
        match session.client.get::<Job>(job.namespace(), job.name()).await {
            Ok(current) if !JobState::of(&current).is_finished() => tokio::time::sleep(POLL_EVERY).await,
            Err(error) if !error.is_not_found() => return Err(error.into()),
            _ => return Ok(()),
        }
    }
}

async fn show(mut output: Output) -> Result<Shown, Failure> {
    loop {
        match output.next().await {
            Ok(Some(bytes)) => stdout().write_all(&bytes).and_then(|()| stdout().flush()).map_err(Failure::stdout)?,
            ended => return Ok(ended.map(drop).map_err(Failure::from)),
        }
    }
}

/// Sends keys and window sizes until stdin ends.
async fn send(mut input: Input) -> std::io::Result<()> {
    let (sender, mut keys) = mpsc::channel(16);
    // Not tokio's stdin, whose pending read would delay the exit until the next key.
    threads::start("stdin", move || {
        let mut buffer = [0; 4096];
        while let Ok(length @ 1..) = stdin().read(&mut buffer)
            && sender.blocking_send(buffer[..length].to_vec()).is_ok()
        {}
    })?;
    let mut resized = signal(SignalKind::window_change())?;
    input.resize(window_size()).await;
    loop {
        tokio::select! {
            _ = resized.recv() => input.resize(window_size()).await,
            typed = keys.recv() => match typed {
                Some(typed) => input.write(&typed).await,
                None => break,
            },
        }
    }
    input.close().await;
    Ok(())
}

/// Columns and rows.
fn window_size() -> (u16, u16) {
    let mut size = nix::pty::Winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: TIOCGWINSZ writes one `winsize`, or nothing if it fails.
    unsafe { nix::libc::ioctl(nix::libc::STDIN_FILENO, nix::libc::TIOCGWINSZ, &raw mut size) };
    (size.ws_col, size.ws_row)
}

/// Passes every key on, including Ctrl-C. Dropping it restores the terminal.
struct RawMode(Termios);

impl RawMode {
    fn enter() -> nix::Result<RawMode> {
        let before = termios::tcgetattr(stdin())?;
        let mut raw = before.clone();
        termios::cfmakeraw(&mut raw);
        termios::tcsetattr(stdin(), SetArg::TCSANOW, &raw)?;
        Ok(RawMode(before))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // This fails only if the terminal is gone.
        termios::tcsetattr(stdin(), SetArg::TCSADRAIN, &self.0).ok();
    }
}

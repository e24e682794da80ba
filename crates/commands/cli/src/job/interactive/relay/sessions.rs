//! Keeps a session open in one container for as long as that runs.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::time::Duration;

use api::indexes::INDEX;
use api::meta::Object;
use exit_code::Failure;
use http::StatusCode;
use pacing::Backoff;
use serde_json::json;
use tokio::sync::mpsc;

use super::frames::{Report, Reports, Request};
use crate::job::interactive::container::{Container, Fate};
use crate::job::interactive::task::{Opened, Task};
use crate::pod_stream::{self, EXEC, Input, Output};

const PAUSE_FIRST: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// The command prints a heartbeat. The server's own would hide a lost node.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// The caller limits its unsent input, so that the queues here need no limit. It learns of progress in these steps.
const SENT_STEP_BYTES: usize = 256 << 10;
/// The exit code after SIGKILL.
const KILLED: u8 = 137;

pub struct Sessions<'a> {
    task: &'a Task,
    command: &'a [String],
    reports: &'a Reports,
    /// Each session has a new number, so that input for one that has ended cannot reach its successor.
    last_number: Cell<u32>,
    inputs: RefCell<HashMap<u32, mpsc::UnboundedSender<Vec<u8>>>>,
}

impl<'a> Sessions<'a> {
    pub fn new(task: &'a Task, command: &'a [String], reports: &'a Reports) -> Self {
        Sessions { task, command, reports, last_number: Cell::default(), inputs: RefCell::default() }
    }

    /// Discards the input of a session that has ended.
    pub fn deliver(&self, request: Request) {
        if let Some(input) = self.inputs.borrow().get(&request.session) {
            input.send(request.data).ok();
        }
    }

    /// Returns when the container no longer runs.
    pub async fn serve(&self, container: Container) -> Result<(), Failure> {
        let pod = container.pod();
        let index = pod.label(INDEX).and_then(|index| index.parse::<i32>().ok()).unwrap_or_default();
        let mut identity = json!({"index": index, "pod": pod.name()});
        let mut query = vec![("stdin", "true"), ("stdout", "true"), ("stderr", "true")];
        query.extend(self.command.iter().map(|word| ("command", word.as_str())));
        let mut pause = Backoff::new(PAUSE_FIRST, PAUSE_MAX);
        loop {
            let problem = match self.task.open_in(&container, EXEC, &query).await {
                Ok(opened) => self.carry(opened, &identity.to_string(), &mut pause).await?,
                Err(denied @ pod_stream::Error::Refused(StatusCode::FORBIDDEN, _)) => return Err(denied.into()),
                Err(error) => Some(error),
            };
            tokio::time::sleep(pause.fail()).await;
            // The watch of the Pods ends the relay if an error is permanent.
            if let Ok(Some(fate)) = container.fate(&self.task.session).await {
                let Loss { cause, message } = Loss::of(fate);
                identity["cause"] = cause.into();
                identity["message"] = message.into();
                return self.reports.send(Report::Gone, 0, identity.to_string().as_bytes()).await;
            }
            if let Some(problem) = problem.filter(|_| pause.is_at_max()) {
                let text = format!("cannot reach Pod {}: {problem}", pod.name());
                self.reports.send(Report::Problem, 0, text.as_bytes()).await?;
            }
        }
    }

    /// Returns why the session has failed, if it has. The outer error is a local one.
    async fn carry(
        &self,
        Opened { input, output, .. }: Opened,
        identity: &str,
        pause: &mut Backoff,
    ) -> Result<Option<pod_stream::Error>, Failure> {
        let number = self.last_number.get().wrapping_add(1);
        self.last_number.set(number);
        let (sender, pieces) = mpsc::unbounded_channel();
        self.inputs.borrow_mut().insert(number, sender);
        self.reports.send(Report::Opened, number, identity.as_bytes()).await?;
        // Only `receive` writes reports, because `send` is dropped at any point.
        let (sent, steps) = mpsc::unbounded_channel();
        let ended = tokio::select! {
            ended = self.receive(number, output, steps, pause) => ended?,
            () = send(input, pieces, sent) => None,
        };
        self.inputs.borrow_mut().remove(&number);
        self.reports.send(Report::Closed, number, &[]).await?;
        Ok(ended)
    }

    async fn receive(
        &self,
        number: u32,
        mut output: Output,
        mut steps: mpsc::UnboundedReceiver<usize>,
        pause: &mut Backoff,
    ) -> Result<Option<pod_stream::Error>, Failure> {
        loop {
            tokio::select! {
                Some(bytes) = steps.recv() => self.reports.send(Report::Sent, number, bytes.to_string().as_bytes()).await?,
                next = tokio::time::timeout(SILENCE_MAX, output.next()) => match next {
                    Ok(Ok(Some(data))) => {
                        pause.reset();
                        self.reports.send(Report::Data, number, &data).await?;
                    }
                    Ok(Err(error)) => return Ok(Some(error)),
                    // The command is also silent while the task installs its packages.
                    Ok(Ok(None)) | Err(_) => return Ok(None),
                },
            }
        }
    }
}

/// Runs for as long as the session is registered.
async fn send(mut input: Input, mut pieces: mpsc::UnboundedReceiver<Vec<u8>>, sent: mpsc::UnboundedSender<usize>) {
    let mut unreported = 0;
    while let Some(piece) = pieces.recv().await {
        input.write(&piece).await;
        unreported += piece.len();
        if unreported >= SENT_STEP_BYTES {
            sent.send(std::mem::take(&mut unreported)).ok();
        }
    }
}

/// `cause` is `OOMKilled` or `Killed` if the container's own work may be to blame, and otherwise `Lost`.
struct Loss {
    cause: &'static str,
    message: String,
}

impl Loss {
    fn of(fate: Fate) -> Loss {
        let (cause, message) = match fate {
            Fate::OutOfMemory => (api::why::reason::OOM_KILLED, "it ran out of memory".to_owned()),
            Fate::Exited(KILLED) => ("Killed", "it was killed".to_owned()),
            Fate::Exited(code) => ("Lost", format!("it exited with code {code}")),
            Fate::Failed { cause, .. } | Fate::Removed(Some(cause)) => ("Lost", cause),
            Fate::Removed(None) => ("Lost", "its Pod was deleted".to_owned()),
        };
        Loss { cause, message }
    }
}

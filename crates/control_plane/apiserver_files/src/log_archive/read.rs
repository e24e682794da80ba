//! Reads the log of one run: from its node while that has it, and otherwise from the archive.

use std::io;
use std::sync::{Weak, mpsc};

use api::meta::Object;
use api::status::{self, StatusError};
use apiserver_core::agents::{Archive, LaterWarnings, Logs, log_request};
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::{Target, pods};
use container_log::options;
use container_log::parts::{self, PART_BYTES_MAX};
use container_log::read::{Chunk, Loss, Reader};
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use proto::core_v1::Pod;
use proto::raftsman_v1::{LogRun, OutputChunk, OutputRequest, PackedLog, PackedLogPart, PeerLogFetchRequest};
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;

use super::sources::LogArchive;
use super::{name, object};

/// Logs up to this size take no part of the memory budget, so large ones cannot lock them out.
const SMALL_BYTES: u64 = 256 << 10;
const LAST_LINES_MAX: usize = 100;
const LAST_LINE_BYTES_MAX: usize = 1024;

impl LogArchive {
    /// Opens the log of a run that [`LogArchive::list`] has returned.
    ///
    /// # Errors
    /// 400 and 422 for an invalid run or option; 403 without `get pods/log`; 410 if nobody has the log; 429; 503 if a node, server
    /// or bucket that may have it is unreachable.
    pub async fn read(
        &self,
        ctx: &RequestContext,
        run: &LogRun,
        options: OutputRequest,
        warnings: LaterWarnings,
    ) -> Result<Logs, StatusError> {
        self.authorize(ctx, &run.namespace, &run.pod)?;
        name::validate(run).map_err(|error| status::bad_request(error.to_string()))?;
        let (namespace, pod, container) = (run.namespace.clone(), run.pod.clone(), run.container.clone());
        let request = OutputRequest { namespace, pod, container, run: Some(run.run), previous: false, ..options };
        log_request::validate(&request)?;
        if options::resume(&request).map_err(status::bad_request)?.is_some_and(|(number, _)| number != run.run) {
            return Err(status::bad_request("invalid resume: the position belongs to another run"));
        }
        self.handles.caches.consistent().await?;
        let pod = self.handles.cached(Target { resource: pods(), namespace: &run.namespace, name: &run.pod });
        let pod = pod.and_then(|pod| pod.decode().downcast::<Pod>()).filter(|pod| pod.uid() == run.pod_uid);
        // A Pod's status may lag behind its node, or never have heard of the run.
        if let Some(pod) = pod.filter(|pod| log_request::has_run(pod, &run.container, run.run)) {
            let node = pod.spec.as_ref().map_or("", |spec| &spec.node_name);
            match self.agents.read_logs(node, &pod, request.clone(), warnings).await {
                // The Pod has lost its owner, so only `run` knows the Job.
                Err(error) if pod.controller().is_none() => {
                    return self.read_kept(run, request, warnings).await?.ok_or(error);
                }
                outcome => return outcome,
            }
        }
        self.read_kept(run, request, warnings).await?.ok_or_else(|| {
            let run = format!("run {} of container {:?} in pod {:?}", run.run, run.container, run.pod);
            let message =
                format!("unable to retrieve container logs for {run}: neither a node nor the log archive has them");
            status::failure(410, "Gone", message)
        })
    }

    /// The last `count` lines of a run, at most 100, each cut to 1 KiB. They are not escaped.
    ///
    /// # Errors
    /// As [`LogArchive::read`].
    pub async fn last_lines(
        &self,
        ctx: &RequestContext,
        run: &LogRun,
        count: usize,
    ) -> Result<Vec<String>, StatusError> {
        let count = count.min(LAST_LINES_MAX);
        let options = OutputRequest { tail_lines: Some(count as i64), ..OutputRequest::default() };
        let mut chunks = self.read(ctx, run, options, LaterWarnings::Separate).await?.chunks;
        let (mut lines, mut line) = (std::collections::VecDeque::new(), Vec::new());
        while let Some(chunk) = chunks.try_next().await? {
            for piece in chunk.data.split_inclusive(|byte| *byte == b'\n') {
                let text = piece.strip_suffix(b"\n").unwrap_or(piece);
                line.extend_from_slice(&text[..text.len().min(LAST_LINE_BYTES_MAX - line.len())]);
                if piece.ends_with(b"\n") {
                    lines.push_back(std::mem::take(&mut line));
                    lines.drain(..lines.len().saturating_sub(count));
                }
            }
        }
        lines.extend(Some(line).filter(|line| !line.is_empty()));
        let last = lines.iter().skip(lines.len().saturating_sub(count));
        Ok(last.map(|line| String::from_utf8_lossy(line).into_owned()).collect())
    }

    /// Opens a run that its node keeps for the upload, or that is archived. `None`: neither.
    async fn read_kept(
        &self,
        run: &LogRun,
        request: OutputRequest,
        warnings: LaterWarnings,
    ) -> Result<Option<Logs>, StatusError> {
        if !run.archived {
            // The node's list proves that the Pod of this UID is the one that the caller may read.
            let agents = &self.agents;
            let (pending, _) = agents.pending_logs(Some(&[run.node.as_str()]), &run.namespace, &run.job_uid).await;
            if pending.iter().any(|pending| name::key(pending) == name::key(run))
                && let Ok(logs) = agents.open_logs(&run.node, &run.pod_uid, request.clone(), warnings).await
            {
                return Ok(Some(logs));
            }
        }
        let Some(namespace_uid) = self.handles.namespace_uid(&run.namespace) else { return Ok(None) };
        let fetching = self.fetches.acquire().await.map_err(status::internal_error)?;
        let wanted =
            PeerLogFetchRequest { namespace_uid: namespace_uid.clone(), run: Some(run.clone()), key: String::new() };
        let Some(stored) = self.fetch_stored(&wanted).await? else { return Ok(None) };
        let log = match object::decode(&stored) {
            Ok((header, log)) if name::key(&header) == name::key(run) => log,
            _ => return Err(unreadable(damaged())),
        };
        // What is left of it may look like a shorter log.
        let is_damaged = !object::is_intact(&name::candidates(run), &stored).await;
        // A reader holds one part at a time, and a thread while it waits for the next.
        let bytes = stored.len() as u64 + if log.parts.is_empty() { 0 } else { PART_BYTES_MAX };
        let memory = self.read_bytes.clone().try_acquire_many_owned(if bytes > SMALL_BYTES { bytes as u32 } else { 0 });
        let memory = memory.map_err(|_| status::too_many_requests("too many large archived logs are being read", 1))?;
        // Its parts need permits of their own.
        drop((stored, fetching));
        let resume = options::resume(&request).map_err(status::bad_request)?.map(|(_, bookmark)| bookmark);
        let selection = options::request(&request, self.handles.now());
        let has_parts = !log.parts.is_empty();
        let parts = Parts { archive: self.this.clone(), runtime: Handle::current(), namespace_uid, run: run.clone() };
        let open = move || Reader::open_packed(log, Box::new(parts), selection, resume);
        let reader = threads::blocking(open).await.map_err(status::internal_error)?.map_err(unreadable)?;
        Ok(Some(
            Reading { reader, has_parts, is_damaged, run: run.run, request, warnings, _memory: memory }.into_logs(),
        ))
    }

    async fn fetch_part(&self, request: &PeerLogFetchRequest) -> Result<PackedLog, StatusError> {
        let _fetching = self.fetches.acquire().await.map_err(status::internal_error)?;
        let gone = || status::failure(410, "Gone", "a part of the log has been deleted from the log archive");
        let stored = self.fetch_stored(request).await?.ok_or_else(gone)?;
        PackedLog::decode(stored).map_err(|_| unreadable(damaged()))
    }
}

/// Fetches each part of a large log when its reader gets there, from any server that has it.
struct Parts {
    archive: Weak<LogArchive>,
    runtime: Handle,
    namespace_uid: String,
    run: LogRun,
}

impl parts::Source for Parts {
    fn load(&self, part: &PackedLogPart) -> io::Result<PackedLog> {
        let stopping = || io::Error::other(status::service_unavailable("the server is stopping"));
        let archive = self.archive.upgrade().ok_or_else(stopping)?;
        let key = format!("{}/{}/{}", self.namespace_uid, self.run.job_uid, name::part(&self.run, &part.digest));
        let request = PeerLogFetchRequest { key, ..PeerLogFetchRequest::default() };
        let (sender, receiver) = mpsc::channel();
        // Unlike `block_on`, a task ends with its runtime.
        self.runtime.spawn(async move {
            let fetched = archive.fetch_part(&request).await;
            let _ = sender.send(fetched);
        });
        receiver.recv().map_err(|_| stopping())?.map_err(io::Error::other)
    }
}

impl Archive for LogArchive {
    fn open<'a>(
        &'a self,
        run: &'a LogRun,
        request: OutputRequest,
        warnings: LaterWarnings,
    ) -> BoxFuture<'a, Result<Option<Logs>, StatusError>> {
        // A user can give a Pod any owner reference.
        if name::validate(run).is_err() {
            return Box::pin(std::future::ready(Ok(None)));
        }
        Box::pin(self.read_kept(run, request, warnings))
    }
}

fn damaged() -> io::Error {
    io::Error::other("the archived log is damaged")
}

/// Keeps the status of a part that could not be fetched.
fn unreadable(error: io::Error) -> StatusError {
    error
        .downcast::<StatusError>()
        .unwrap_or_else(|error| status::internal_error(format!("cannot read the log: {error}")))
}

/// An archived log that is being sent, in the chunks that an agent would send.
struct Reading {
    reader: Reader,
    /// The reader blocks while it waits for one.
    has_parts: bool,
    is_damaged: bool,
    run: u32,
    request: OutputRequest,
    warnings: LaterWarnings,
    _memory: OwnedSemaphorePermit,
}

impl Reading {
    fn into_logs(mut self) -> Logs {
        let mut losses = self.reader.take_known_losses();
        losses.extend(self.is_damaged.then_some(Loss::Damaged));
        let opening = self.chunk(Vec::new(), &losses);
        let chunks = stream::try_unfold(self, |reading: Reading| async move {
            if !reading.has_parts {
                return reading.next_chunk().await;
            }
            let next = threads::blocking(move || futures::executor::block_on(reading.next_chunk()));
            next.await.map_err(status::internal_error)?
        });
        Logs { opening, chunks: chunks.boxed() }
    }

    async fn next_chunk(mut self) -> Result<Option<(OutputChunk, Reading)>, StatusError> {
        let next = match self.warnings {
            LaterWarnings::Separate => self.reader.next_chunk().await,
            LaterWarnings::Inline => self.reader.next().await.map(|data| data.map(|data| Chunk { data, loss: None })),
        };
        let Some(Chunk { data, loss }) = next.map_err(unreadable)? else { return Ok(None) };
        Ok(Some((self.chunk(data, loss.as_slice()), self)))
    }

    fn chunk(&self, data: Vec<u8>, losses: &[Loss]) -> OutputChunk {
        let position = self.request.resume.as_ref().map(|_| format!("{}.{}", self.run, self.reader.bookmark()));
        let (warning, stream) = (options::warning(&self.request, losses), self.reader.stream().to_owned());
        OutputChunk { data, warning, position: position.unwrap_or_default(), stream }
    }
}

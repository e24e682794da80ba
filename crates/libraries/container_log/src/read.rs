//! Reads the log of one run of a container, to its present end or for as long as the container runs, and reports what is missing.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use proto::raftsman_v1::PackedLog;
use tokio::time::Instant;

use super::archived::Archived;
use super::bookmark::{Bookmark, Position};
use super::files::Files;
use super::lines::{Flush, Lines, Selection};
use super::parts::Source;
pub use super::records::Loss;
use super::records::{Item, Records, Timestamp};
use super::tail;

/// A follower looks this often; a person does not notice it.
const POLL: Duration = Duration::from_millis(100);
/// How long a follower holds one stream back for an open line of the other.
const HOLD: Duration = Duration::from_secs(5);
/// A chunk ends with the record that reaches this size. It stays below 64 KiB, at which Python's HTTP client would split it.
const CHUNK_BYTES: usize = 40 * 1024;
/// Records between two yields to the scheduler.
const RECORDS_PER_TURN: usize = 4096;
const EPOCH: Timestamp = *b"1970-01-01T00:00:00.000000000Z";

/// What a reader asked for.
#[derive(Clone, Debug, Default)]
pub struct Request {
    pub selection: Selection,
    /// Only the last lines.
    pub tail: Option<usize>,
    /// Until the container has ended.
    pub follow: bool,
}

/// A piece of a log.
#[derive(Debug, Default, PartialEq)]
pub struct Chunk {
    pub data: Vec<u8>,
    /// What is missing after `data`.
    pub loss: Option<Loss>,
}

/// What follows when all waiting lines have been written.
#[derive(Clone, Copy, PartialEq)]
enum Next {
    Record,
    Report(Loss),
    Sleep,
    End,
    CutOff,
}

/// An open read.
pub struct Reader {
    files: Files,
    follow: bool,
    records: Records,
    lines: Lines,
    next: Next,
    /// The end of the log when it was opened.
    end: Position,
    /// The run had ended before the last look at its files.
    has_ended: bool,
    limit: Option<u64>,
    since: Option<String>,
    /// Known when the log was opened, and not reported yet.
    known_losses: Vec<Loss>,
    /// The latest loss, while no record has followed it.
    just_reported: Option<Loss>,
    /// [`HOLD`], except in tests.
    pub(super) hold: Duration,
    /// Since when a stream has waited for an open line.
    held_since: Option<Instant>,
    /// Of the latest record, or else of the first.
    time: Timestamp,
}

impl Reader {
    /// Blocking.
    pub fn open(dir: PathBuf, request: Request) -> io::Result<Reader> {
        Reader::open_at(dir, request, None)
    }

    /// Continues at `resume` if it is given. Blocking.
    pub fn open_at(dir: PathBuf, request: Request, resume: Option<Bookmark>) -> io::Result<Reader> {
        Reader::new(Files::Directory(dir), request, resume)
    }

    /// Like [`Reader::open_at`], for an archived log. A bookmark from the node is valid here too. Blocking; if the log has parts,
    /// so is each read.
    pub fn open_packed(
        log: PackedLog,
        parts: Box<dyn Source>,
        request: Request,
        resume: Option<Bookmark>,
    ) -> io::Result<Reader> {
        Reader::new(Files::Packed(Arc::new(Archived::new(log, parts)?)), request, resume)
    }

    fn new(files: Files, request: Request, resume: Option<Bookmark>) -> io::Result<Reader> {
        let has_ended = files.has_ended();
        let numbers = files.numbers()?;
        let file = numbers.first().copied().unwrap_or(0);
        let first = Position { file, offset: files.open(file)?.map_or(0, |file| file.start()) };
        let end = tail::end(&files, &numbers)?;
        let (start, is_from_first) = match (resume, request.tail) {
            (Some(bookmark), _) => (bookmark, false),
            (None, Some(count)) => tail::last_lines(&files, &numbers, end, count)?,
            (None, None) => (Bookmark::at(first), true),
        };
        let mut records = Records::open(files.clone(), start.earliest())?;
        if has_ended {
            records.hold_the_rest()?;
        }
        let time = first_time(&files, start.earliest())?;
        let is_needed = wants_earlier(request.selection.since.as_deref(), time);
        let cause = if files.is_cut() { Loss::Cut } else { Loss::Beginning };
        let beginning = (is_from_first && first != Position::default() && is_needed).then_some(cause);
        let known_losses = beginning.into_iter().chain(loss_at_exit(&files).filter(|_| has_ended)).collect();
        Ok(Reader {
            files,
            follow: request.follow,
            records,
            limit: request.selection.limit,
            since: request.selection.since.clone(),
            lines: Lines::new(request.selection, start),
            next: Next::Record,
            end,
            has_ended,
            known_losses,
            just_reported: None,
            hold: HOLD,
            held_since: None,
            time: time.unwrap_or(EPOCH),
        })
    }

    /// What was known to be missing when the log was opened. Unless it is taken here, the first chunks report it.
    pub fn take_known_losses(&mut self) -> Vec<Loss> {
        std::mem::take(&mut self.known_losses)
    }

    /// Where to continue after the chunks so far.
    pub fn bookmark(&self) -> Bookmark {
        self.lines.bookmark(self.records.position())
    }

    /// The stream of the latest chunk, or empty if the streams are merged.
    pub fn stream(&self) -> &'static str {
        self.lines.stream().unwrap_or_default()
    }

    /// The next bytes, never none; `None`: the end. A loss is reported as a line among them.
    pub async fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        while let Some(Chunk { mut data, loss }) = self.next_chunk().await? {
            if let Some(loss) = loss {
                let mut line = Vec::new();
                self.lines.break_line(&mut line);
                self.lines.insert(&format!("[raftsman: {loss}]"), self.time, &mut line);
                data.extend(self.within_limit(line));
            }
            if !data.is_empty() {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }

    /// The next chunk, which has data or a loss; `None`: the end.
    ///
    /// # Errors
    /// Also if the rest of the log was deleted during the read.
    pub async fn next_chunk(&mut self) -> io::Result<Option<Chunk>> {
        if !self.known_losses.is_empty() {
            return Ok(Some(Chunk { data: Vec::new(), loss: Some(self.known_losses.remove(0)) }));
        }
        while self.limit != Some(0) {
            let mut data = Vec::new();
            let loss = self.fill(&mut data)?;
            if !data.is_empty() || loss.is_some() {
                let data = self.within_limit(data);
                return Ok(Some(Chunk { data, loss: loss.filter(|_| self.limit != Some(0)) }));
            }
            match self.next {
                Next::End => break,
                Next::CutOff => {
                    return Err(io::Error::other("the rest of the log was deleted before it could be read"));
                }
                Next::Sleep => {
                    tokio::time::sleep(POLL).await;
                    self.next = Next::Record;
                }
                Next::Record | Next::Report(_) => tokio::task::yield_now().await,
            }
        }
        Ok(None)
    }

    /// Appends what is ready to `out`, up to the size of a chunk or to a loss.
    fn fill(&mut self, out: &mut Vec<u8>) -> io::Result<Option<Loss>> {
        for _ in 0..RECORDS_PER_TURN {
            let flush = match self.next {
                Next::Record => Flush::None,
                Next::Sleep if self.held_since.is_none_or(|since| since.elapsed() < self.hold) => Flush::CaughtUp,
                _ => Flush::All,
            };
            while out.len() < CHUNK_BYTES && self.lines.write(flush, out) {}
            if !self.lines.is_waiting() {
                self.held_since = None;
            }
            match self.next {
                _ if out.len() >= CHUNK_BYTES || self.lines.is_switching() => break,
                Next::Record => self.next = self.read(out)?,
                Next::Report(loss) => {
                    self.next = Next::Record;
                    self.lines.break_line(out);
                    return Ok(Some(loss));
                }
                Next::Sleep if self.lines.is_waiting() => {
                    self.held_since.get_or_insert_with(Instant::now);
                    break;
                }
                Next::Sleep | Next::End | Next::CutOff => break,
            }
        }
        Ok(None)
    }

    /// Consumes one item of the files.
    fn read(&mut self, out: &mut Vec<u8>) -> io::Result<Next> {
        let at = self.records.position();
        if !self.follow && at >= self.end {
            return Ok(Next::End);
        }
        match self.records.read()? {
            Item::Record(record) => {
                (self.time, self.just_reported) = (record.time, None);
                self.lines.push(record, at, out);
                Ok(Next::Record)
            }
            Item::Gap(loss) => self.at_gap(loss),
            Item::Skipped => Ok(Next::Record),
            Item::End => self.at_end(at),
        }
    }

    fn at_gap(&mut self, loss: Loss) -> io::Result<Next> {
        if matches!(loss, Loss::Dropped { .. }) && !self.wants_the_gap()? {
            return Ok(Next::Record);
        }
        Ok(if self.just_reported.replace(loss) == Some(loss) { Next::Record } else { Next::Report(loss) })
    }

    /// Whether the gap before the next record can have had selected lines.
    fn wants_the_gap(&self) -> io::Result<bool> {
        let Some(since) = self.since.as_deref() else { return Ok(true) };
        Ok(wants_earlier(Some(since), first_time(&self.files, self.records.position())?))
    }

    fn at_end(&mut self, at: Position) -> io::Result<Next> {
        if self.has_ended || !self.follow {
            return Ok(if at < self.end || self.records.is_cut_off() { Next::CutOff } else { Next::End });
        }
        // The files are read once more after the exit has been seen, so the last bytes are never missed.
        self.has_ended = self.files.has_ended();
        if !self.has_ended {
            return Ok(Next::Sleep);
        }
        self.records.hold_the_rest()?;
        Ok(loss_at_exit(&self.files).map_or(Next::Record, Next::Report))
    }

    fn within_limit(&mut self, mut data: Vec<u8>) -> Vec<u8> {
        if let Some(limit) = &mut self.limit {
            data.truncate(usize::try_from(*limit).unwrap_or(usize::MAX));
            *limit -= data.len() as u64;
        }
        data
    }
}

/// Whether lines before the record of this time can be selected.
fn wants_earlier(since: Option<&str>, time: Option<Timestamp>) -> bool {
    since.zip(time).is_none_or(|(since, time)| since.as_bytes() <= time.as_slice())
}

fn first_time(files: &Files, from: Position) -> io::Result<Option<Timestamp>> {
    let mut records = Records::open(files.clone(), from)?;
    loop {
        match records.read()? {
            Item::Record(record) => return Ok(Some(record.time)),
            Item::End => return Ok(None),
            Item::Gap(_) | Item::Skipped => {}
        }
    }
}

/// A loss that only the exit record may tell, because no marker could be written.
fn loss_at_exit(files: &Files) -> Option<Loss> {
    let ending = files.ending();
    if ending.not_stored { Some(Loss::NotStored) } else { ending.crashed.then_some(Loss::Crashed) }
}

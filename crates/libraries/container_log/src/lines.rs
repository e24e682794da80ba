//! Joins the records of stdout and stderr into lines that never mix.
//!
//! A line is written when its last part has arrived, so lines are ordered and stamped by their ends. An unfinished line is written
//! when the reader has caught up, or when it is too long to hold. That line is then *open*, and the other stream has to wait. If
//! it cannot wait any longer, the open line gets a line break, and its remainder becomes a line of its own.
//!
//! With [`Selection::separate`], records pass through unchanged, and one of the other stream waits for the next chunk.

use std::collections::VecDeque;

use chrono::{DateTime, SecondsFormat, TimeDelta};

use super::bookmark::{Bookmark, Position};
use super::records::{Record, STREAMS, Timestamp};

/// Memory for the waiting parts of one stream.
pub const QUEUE_BYTES_MAX: usize = 4 << 20;

/// What of the output is wanted, line by line.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    pub timestamps: bool,
    /// Lines that ended before it are left out.
    pub since: Option<String>,
    /// What may still be given, in bytes.
    pub limit: Option<u64>,
    /// Only what was written to this one, `stdout` or `stderr`.
    pub stream: Option<&'static str>,
    /// Each chunk has the exact bytes of one stream, without timestamps.
    pub separate: bool,
}

/// What [`Lines::write`] may do besides writing finished lines.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Flush {
    /// Nothing, because more records are ready.
    None,
    /// Open an unfinished line, and break a progress bar for a finished line.
    CaughtUp,
    /// Write everything.
    All,
}

struct Part {
    at: Position,
    time: Timestamp,
    is_full: bool,
    text: Vec<u8>,
}

#[derive(Default)]
struct Queue {
    parts: VecDeque<Part>,
    bytes: usize,
    finished_lines: usize,
    /// Its previous line was broken, so a line break alone adds nothing.
    was_broken: bool,
}

impl Queue {
    fn push(&mut self, part: Part) {
        self.bytes += size_of::<Part>() + part.text.len();
        self.finished_lines += usize::from(part.is_full);
        self.parts.push_back(part);
    }

    fn pop(&mut self) -> Option<Part> {
        let part = self.parts.pop_front()?;
        self.bytes -= size_of::<Part>() + part.text.len();
        self.finished_lines -= usize::from(part.is_full);
        Some(part)
    }

    /// The index of the last part of the first line, if that line is due.
    fn due(&self, flush: Flush) -> Option<usize> {
        if self.finished_lines > 0 {
            return self.parts.iter().position(|part| part.is_full);
        }
        self.parts.len().checked_sub(1).filter(|_| flush != Flush::None || self.bytes > QUEUE_BYTES_MAX)
    }
}

pub struct Lines {
    selection: Selection,
    from: [Position; 2],
    queues: [Queue; 2],
    /// The stream whose line has been written in part.
    open: Option<usize>,
    /// The open line has a carriage return, so it may never end.
    is_progress: bool,
    last_time: Option<Timestamp>,
    /// With separate streams: that of the latest chunk.
    current: usize,
}

impl Lines {
    pub fn new(selection: Selection, Bookmark { from, open }: Bookmark) -> Lines {
        let open = open.filter(|_| !selection.separate);
        Lines { selection, from, queues: Default::default(), open, is_progress: false, last_time: None, current: 0 }
    }

    /// Where to continue after what has been written, if the next record is at `next`.
    pub fn bookmark(&self, next: Position) -> Bookmark {
        let from =
            |stream: usize| self.queues[stream].parts.front().map_or(next.max(self.from[stream]), |part| part.at);
        Bookmark { from: [from(0), from(1)], open: self.open }
    }

    /// Whether anything waits to be written.
    pub fn is_waiting(&self) -> bool {
        self.queues.iter().any(|queue| !queue.parts.is_empty())
    }

    /// The stream of the latest chunk. `None`: the streams are merged.
    pub fn stream(&self) -> Option<&'static str> {
        self.selection.separate.then_some(STREAMS[self.current])
    }

    /// Whether the chunk must end, because a record of the other stream is next.
    pub fn is_switching(&self) -> bool {
        self.selection.separate && self.is_waiting()
    }

    /// Takes the record at `at`. Call it only after [`Lines::write`] has returned false.
    pub fn push(&mut self, record: Record, at: Position, out: &mut Vec<u8>) {
        let Record { time, stream, is_full, text } = record;
        if at < self.from[stream] || self.selection.stream.is_some_and(|wanted| wanted != STREAMS[stream]) {
            return;
        }
        if self.selection.separate {
            if self.is_recent(&time) {
                self.queues[stream].push(Part { at, time, is_full, text: text.to_vec() });
            }
            return;
        }
        let queue = &mut self.queues[stream];
        if std::mem::take(&mut queue.was_broken) && text.is_empty() {
            return;
        }
        if !is_full || self.open.is_some() || !queue.parts.is_empty() {
            queue.push(Part { at, time, is_full, text: text.to_vec() });
        } else if self.is_recent(&time) {
            self.stamp(time, out);
            out.extend_from_slice(text);
            out.push(b'\n');
        }
    }

    /// Writes at most one part. Returns false if nothing is due.
    pub fn write(&mut self, flush: Flush, out: &mut Vec<u8>) -> bool {
        if self.selection.separate {
            return self.pass_through(out);
        }
        let Some(stream) = self.open else { return self.open_line(flush, out) };
        if let Some(part) = self.queues[stream].pop() {
            self.is_progress |= !part.is_full && part.text.contains(&b'\r');
            out.extend_from_slice(&part.text);
            if part.is_full {
                out.push(b'\n');
                self.open = None;
            }
            return true;
        }
        let other = &self.queues[1 - stream];
        let must_break = other.bytes > QUEUE_BYTES_MAX
            || (flush == Flush::All && !other.parts.is_empty())
            || (flush == Flush::CaughtUp && self.is_progress && other.finished_lines > 0);
        if must_break {
            self.break_line(out);
        }
        must_break
    }

    /// Ends the open line, if there is one.
    pub fn break_line(&mut self, out: &mut Vec<u8>) {
        if let Some(stream) = self.open.take() {
            self.queues[stream].was_broken = true;
            out.push(b'\n');
        }
    }

    /// Writes a line that is not from the container. No line may be open.
    pub fn insert(&mut self, text: &str, fallback_time: Timestamp, out: &mut Vec<u8>) {
        self.stamp(self.last_time.unwrap_or(fallback_time), out);
        out.extend_from_slice(text.as_bytes());
        out.push(b'\n');
    }

    fn pass_through(&mut self, out: &mut Vec<u8>) -> bool {
        if out.is_empty() && !self.queues[1 - self.current].parts.is_empty() {
            self.current = 1 - self.current;
        }
        let Some(part) = self.queues[self.current].pop() else { return false };
        out.extend_from_slice(&part.text);
        out.extend(part.is_full.then_some(b'\n'));
        true
    }

    fn open_line(&mut self, flush: Flush, out: &mut Vec<u8>) -> bool {
        if self.queues[0].parts.is_empty() && self.queues[1].parts.is_empty() {
            return false;
        }
        let due = self.queues.iter().enumerate().filter_map(|(stream, queue)| {
            let index = queue.due(flush)?;
            let last = &queue.parts[index];
            Some((!last.is_full, last.at, last.time, stream, index))
        });
        let Some((_, _, time, stream, index)) = due.min() else { return false };
        if !self.is_recent(&time) {
            (0..=index).for_each(|_| drop(self.queues[stream].pop()));
            return true;
        }
        self.stamp(time, out);
        (self.open, self.is_progress) = (Some(stream), false);
        // With its timestamp, so that no chunk ends between the two.
        self.write(flush, out)
    }

    fn is_recent(&self, time: &Timestamp) -> bool {
        self.selection.since.as_ref().is_none_or(|since| time.as_slice() >= since.as_bytes())
    }

    /// Keeps the timestamps rising where the stored ones do not: in the files of released shims, and for an unfinished line.
    fn stamp(&mut self, time: Timestamp, out: &mut Vec<u8>) {
        if self.selection.timestamps {
            let time = self.last_time.filter(|last| *last >= time).and_then(successor).unwrap_or(time);
            self.last_time = Some(time);
            out.extend_from_slice(&time);
            out.push(b' ');
        }
    }
}

/// One nanosecond later.
fn successor(mut time: Timestamp) -> Option<Timestamp> {
    let last_digit = &mut time[28];
    if (b'0'..=b'8').contains(last_digit) {
        *last_digit += 1;
        return Some(time);
    }
    let later = DateTime::parse_from_rfc3339(str::from_utf8(&time).ok()?).ok()? + TimeDelta::nanoseconds(1);
    later.to_rfc3339_opts(SecondsFormat::Nanos, true).as_bytes().try_into().ok()
}

//! Reads the records of one run in order, while its shim appends to the files and rotates them.

use std::collections::VecDeque;
use std::io::{self, BufRead};

use shim::output::{CONTINUED, Extent, LOST, Line};

use super::bookmark::Position;
use super::files::{File, Files};

/// Several times the longest record.
pub const BLOCK_BYTES: usize = 64 * 1024;
/// Files are opened ahead of the reader, because an open file survives rotation and the deletion of its Pod.
const OPEN_AHEAD: usize = 16;
/// The same once the run has ended: all files of a log within the default limits.
const OPEN_AHEAD_ENDED: usize = 512;

pub const STREAMS: [&str; 2] = ["stdout", "stderr"];

/// RFC 3339 with nine digits, which sorts as text.
pub type Timestamp = [u8; 30];

/// A line, or a part of one.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    pub time: Timestamp,
    /// An index into [`STREAMS`].
    pub stream: usize,
    pub is_full: bool,
    pub text: &'a [u8],
}

impl Record<'_> {
    /// `stored` has no line break.
    pub fn parse(stored: &[u8]) -> Option<Record<'_>> {
        let Line { time, stream, is_full, text } = Line::parse(stored)?;
        let stream = STREAMS.iter().position(|name| name.as_bytes() == stream)?;
        Some(Record { time: time.try_into().ok()?, stream, is_full, text })
    }
}

/// Why a part of a log is missing.
#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
pub enum Loss {
    #[error("earlier output was dropped by log rotation")]
    Beginning,
    #[error("some output was dropped by log rotation before it could be read")]
    Rotated,
    #[error("{bytes} bytes of output are missing after the first {after}, because the log exceeded its size limit")]
    Dropped { after: u64, bytes: u64 },
    /// A reader has resumed in a file that is gone.
    #[error("up to {bytes} bytes of output are missing before byte {before}, because the log exceeded its size limit")]
    Overtaken { before: u64, bytes: u64 },
    #[error("some output could not be stored on the node's disk")]
    NotStored,
    #[error("some output was left out because the log file is damaged")]
    Damaged,
    #[error("the last output may not have been stored, because the node or the container's shim stopped abruptly")]
    Crashed,
    #[error("earlier output was dropped because the log exceeded the archive's size limit")]
    Cut,
}

pub enum Item<'a> {
    Record(Record<'a>),
    Gap(Loss),
    /// Something other than a record was consumed.
    Skipped,
    /// There is nothing more for now.
    End,
}

pub struct Records {
    files: Files,
    /// Of the next record.
    position: Position,
    /// `None`: the file at `position` did not exist.
    current: Option<File>,
    ahead: VecDeque<(u64, File)>,
    ahead_max: usize,
    /// Whole records, of which `consumed` bytes are before `position`.
    block: Vec<u8>,
    consumed: usize,
    /// The current file has ended with the marker of a successor.
    is_continued: bool,
}

impl Records {
    pub fn open(files: Files, position: Position) -> io::Result<Records> {
        let current = files.open(position.file)?;
        let mut records = Records {
            files,
            position,
            current,
            ahead: VecDeque::new(),
            ahead_max: OPEN_AHEAD,
            block: Vec::new(),
            consumed: 0,
            is_continued: false,
        };
        records.open_ahead()?;
        Ok(records)
    }

    /// For a run that has ended, whose files may be deleted at any time.
    pub fn hold_the_rest(&mut self) -> io::Result<()> {
        self.ahead_max = OPEN_AHEAD_ENDED;
        self.open_ahead()?;
        // Across the gap, too.
        let last = self.ahead.back().map_or(self.position.file, |(number, _)| *number);
        if self.ahead.len() < self.ahead_max && self.open_after(last)? {
            self.open_ahead()?;
        }
        Ok(())
    }

    pub fn position(&self) -> Position {
        self.position
    }

    /// After [`Item::End`] of a run that has ended: whether later files were deleted before they could be opened.
    pub fn is_cut_off(&self) -> bool {
        self.is_continued
    }

    pub fn read(&mut self) -> io::Result<Item<'_>> {
        if self.consumed == self.block.len() {
            return self.fill();
        }
        let rest = &self.block[self.consumed..];
        let stored = &rest[..{ rest }.skip_until(b'\n')?];
        self.consumed += stored.len();
        self.position.offset += stored.len() as u64;
        Ok(match Record::parse(&stored[..stored.len() - 1]) {
            Some(record) => Item::Record(record),
            None if stored == CONTINUED => {
                self.is_continued = true;
                Item::Skipped
            }
            None if Extent::parse(stored).is_some() => Item::Skipped,
            None if stored == LOST => Item::Gap(Loss::NotStored),
            None => Item::Gap(Loss::Damaged),
        })
    }

    /// Reads the next block, or moves on to the next file.
    fn fill(&mut self) -> io::Result<Item<'_>> {
        // Before the read: a file is complete once its successor exists.
        self.open_ahead()?;
        self.consumed = 0;
        self.block.clear();
        let mut length = 0;
        if let Some(file) = &self.current {
            if self.position.offset < file.start() {
                self.position.offset = file.start();
                return Ok(Item::Gap(Loss::Cut));
            }
            let mut block = vec![0; BLOCK_BYTES];
            length = file.read_at(&mut block, self.position.offset)?;
            // A record without its end is read again: the shim either completes it or takes it back.
            block.truncate(block[..length].iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1));
            self.block = block;
        }
        if !self.block.is_empty() {
            return Ok(Item::Skipped);
        }
        if length == BLOCK_BYTES {
            self.position.offset += length as u64;
            return Ok(Item::Gap(Loss::Damaged));
        }
        let Some((number, file)) = self.ahead.pop_front() else {
            // Rotation may have overtaken this reader.
            return Ok(if self.open_after(self.position.file)? { Item::Skipped } else { Item::End });
        };
        let is_adjacent = self.current.is_some() && number == self.position.file + 1;
        let loss = if is_adjacent { (length > 0).then_some(Loss::Damaged) } else { Some(self.gap_before(&file)?) };
        (self.position, self.current, self.is_continued) = (Position { file: number, offset: 0 }, Some(file), false);
        Ok(loss.map_or(Item::Skipped, Item::Gap))
    }

    /// What is missing between the current position and this file.
    fn gap_before(&self, next: &File) -> io::Result<Loss> {
        let unmeasured = if self.files.is_cut() { Loss::Cut } else { Loss::Rotated };
        let Some((Extent { start: before, .. }, _)) = next.extent()? else { return Ok(unmeasured) };
        let end_of = |file: &File| file.extent().map(|found| found.map(|(extent, _)| extent.end));
        if let Some(current) = &self.current {
            let dropped = |after: u64| Loss::Dropped { after, bytes: before.saturating_sub(after) };
            return Ok(end_of(current)?.map_or(unmeasured, dropped));
        }
        let mut kept = 0;
        if let Some(number) = self.files.numbers()?.into_iter().rfind(|number| *number < self.position.file)
            && let Some(earlier) = self.files.open(number)?
        {
            kept = end_of(&earlier)?.unwrap_or(0);
        }
        Ok(Loss::Overtaken { before, bytes: before.saturating_sub(kept) })
    }

    fn open_ahead(&mut self) -> io::Result<()> {
        while self.ahead.len() < self.ahead_max {
            let number = self.ahead.back().map_or(self.position.file, |(number, _)| *number) + 1;
            let Some(file) = self.files.open(number)? else { break };
            self.ahead.push_back((number, file));
        }
        Ok(())
    }

    /// Opens the first file after this one. Returns whether one was listed.
    fn open_after(&mut self, last: u64) -> io::Result<bool> {
        let Some(number) = self.files.numbers()?.into_iter().find(|number| *number > last) else { return Ok(false) };
        self.ahead.extend(self.files.open(number)?.map(|file| (number, file)));
        Ok(true)
    }
}

//! Finds the end of a log and its last lines by reading the files backward.

use std::io;
use std::ops::ControlFlow;

use super::bookmark::{Bookmark, Position};
use super::files::Files;
use super::records::{BLOCK_BYTES, Record};

/// How many bytes of other records are searched for an earlier part of a wanted line, or for an unfinished line.
const LOOK_BACK: usize = 4 << 20;

/// The position after the last whole record in these files.
pub fn end(files: &Files, numbers: &[u64]) -> io::Result<Position> {
    let last = &numbers[numbers.len().saturating_sub(1)..];
    let mut end = Position { file: last.first().copied().unwrap_or(0), offset: 0 };
    let _ = scan_backward(files, last, None, |at, stored| {
        end.offset = at.offset + stored.len() as u64;
        ControlFlow::Break(())
    })?;
    Ok(end)
}

/// Where the last `count` lines before `end` start, and whether they reach back to the start of these files.
pub fn last_lines(files: &Files, numbers: &[u64], end: Position, count: usize) -> io::Result<(Bookmark, bool)> {
    if count == 0 {
        return Ok((Bookmark::at(end), false));
    }
    let mut search = Search { count, ..Search::default() };
    let flow = scan_backward(files, numbers, Some(end), |at, stored| search.visit(at, stored))?;
    let is_all = flow.is_continue() && !search.has_more;
    // Unfinished lines come last in a log.
    search.lines.sort_by_key(|line| line.is_full);
    let mut bookmark = Bookmark::at(end);
    for line in search.lines.iter().take(count) {
        bookmark.from[line.stream] = line.start;
    }
    Ok((bookmark, is_all))
}

struct Found {
    stream: usize,
    is_full: bool,
    start: Position,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum State {
    #[default]
    Unseen,
    /// Earlier parts belong to the line with this index.
    InLine(usize),
    Done,
}

#[derive(Default)]
struct Search {
    count: usize,
    /// Latest first.
    lines: Vec<Found>,
    streams: [State; 2],
    has_more: bool,
    /// Bytes since the last record of a wanted line.
    passed: usize,
}

impl Search {
    fn visit(&mut self, at: Position, stored: &[u8]) -> ControlFlow<()> {
        self.passed += stored.len();
        if let Some(Record { stream, is_full, .. }) = Record::parse(&stored[..stored.len() - 1]) {
            match self.streams[stream] {
                State::Done => {}
                State::InLine(index) if !is_full => (self.lines[index].start, self.passed) = (at, 0),
                _ if is_full && self.lines.len() >= self.count => {
                    (self.streams[stream], self.has_more) = (State::Done, true);
                }
                _ => {
                    (self.streams[stream], self.passed) = (State::InLine(self.lines.len()), 0);
                    self.lines.push(Found { stream, is_full, start: at });
                }
            }
        }
        if self.streams == [State::Done; 2] || (self.has_more && self.passed > LOOK_BACK) {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }
}

/// Visits the stored lines before `end`, latest first, each with its line break.
fn scan_backward(
    files: &Files,
    numbers: &[u64],
    end: Option<Position>,
    mut visit: impl FnMut(Position, &[u8]) -> ControlFlow<()>,
) -> io::Result<ControlFlow<()>> {
    let mut buffer = vec![0; BLOCK_BYTES];
    for &number in numbers.iter().rev() {
        let Some(file) = files.open(number)? else { continue };
        let mut left = match end {
            Some(end) if end.file == number => end.offset,
            _ => file.end()?,
        };
        while left > file.start() {
            let start = left.saturating_sub(BLOCK_BYTES as u64).max(file.start());
            let length = file.read_at(&mut buffer[..(left - start) as usize], start)?;
            let block = &buffer[..length];
            // The first line of a block may have begun before it, so the next block ends with that line.
            let first_end = block.iter().position(|byte| *byte == b'\n').map(|end| end + 1);
            let cut = first_end.filter(|cut| start > file.start() && *cut < length).unwrap_or(0);
            let mut offset = start + length as u64;
            for stored in block[cut..].split_inclusive(|byte| *byte == b'\n').rev() {
                offset -= stored.len() as u64;
                if stored.ends_with(b"\n") && visit(Position { file: number, offset }, stored).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            left = start + cut as u64;
        }
    }
    Ok(ControlFlow::Continue(()))
}

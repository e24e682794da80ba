//! What the container prints, kept as lines in the CRI format:
//!
//! ```text
//! 2026-11-24T20:33:16.123456789Z stdout F a whole line
//! 2026-11-24T20:33:16.123456790Z stderr P the first 16 KiB of a longer one ...
//! ```
//!
//! in files `output.0`, `output.1`, ...: when one is full the next is begun, and the full one is compressed to `output.N.zst`. So a
//! reader that holds a number and an offset never sees the records change under it. [`Files`] bounds the size of the log.
//!
//! Timestamps rise strictly across both streams. A line is stored in parts when it is long, or when it stays unfinished for a
//! while, and records of the other stream may come between its parts. Three markers, [`CONTINUED`], [`LOST`] and [`Extent`], let a
//! reader tell whether it has seen everything, and how much it has not. Shims up to 0.5.0 write no [`Extent`], compress nothing, and
//! drop the oldest file.

mod background;
mod compressed;
mod stored;
mod writer;

use std::io::Write;

pub use compressed::compressor;
pub use stored::{Stored, compressed_path, numbers, path, paths};
pub use writer::Files;

/// Longest text of one stored line; a longer line is stored in parts marked `P`, the last `F`.
pub const LINE_BYTES_MAX: usize = 16 * 1024;

/// Follows the last record of a file that has a successor.
pub const CONTINUED: &[u8] = b"#continued\n";
/// Stands where records could not be written.
pub const LOST: &[u8] = b"#lost\n";

/// The time, the stream, the tag and their spaces.
const PREFIX_BYTES: usize = 40;

/// How many bytes of the program's output a stored line with its line break holds.
fn printed_bytes(record: &[u8]) -> u64 {
    let is_full = record.get(PREFIX_BYTES - 2) == Some(&b'F');
    record.len().saturating_sub(PREFIX_BYTES + usize::from(!is_full)) as u64
}

/// Which bytes of the program's output a file holds. It is the last line of a full file.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Extent {
    pub start: u64,
    pub end: u64,
}

impl Extent {
    /// More than its line and the line break before it.
    pub const BYTES_MAX: usize = 64;
    const MARKER: &str = "#bytes ";

    fn line(self) -> String {
        format!("{}{} {}\n", Extent::MARKER, self.start, self.end)
    }

    /// `line` has its line break.
    pub fn parse(line: &[u8]) -> Option<Extent> {
        let numbers = str::from_utf8(line.strip_prefix(Extent::MARKER.as_bytes())?).ok()?;
        let (start, end) = numbers.strip_suffix('\n')?.split_once(' ')?;
        Some(Extent { start: start.parse().ok()?, end: end.parse().ok()? })
    }

    /// The extent in the last bytes of a file, and the length of its line.
    pub fn at_end(bytes: &[u8]) -> Option<(Extent, usize)> {
        let line = &bytes[bytes.strip_suffix(b"\n")?.iter().rposition(|byte| *byte == b'\n')? + 1..];
        Some((Extent::parse(line)?, line.len()))
    }
}

/// A stored line.
#[derive(Debug, PartialEq)]
pub struct Line<'a> {
    /// RFC 3339 with nine digits and Z: sorts as text.
    pub time: &'a [u8],
    /// `stdout` or `stderr`.
    pub stream: &'a [u8],
    /// False for a part that the next stored line of its stream goes on with.
    pub is_full: bool,
    pub text: &'a [u8],
}

impl Line<'_> {
    /// `None`: no line of ours (the disk was full, say).
    pub fn parse(bytes: &[u8]) -> Option<Line<'_>> {
        let mut parts = bytes.splitn(4, |byte| *byte == b' ');
        let (time, stream, tag, text) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
        Some(Line { time, stream, is_full: tag == b"F", text })
    }
}

/// Assigns the timestamps of one container's records. They rise strictly, also when the wall clock is set back, because clients
/// such as Dagster join lines that share one.
#[derive(Default)]
pub struct Timestamps {
    next_ns: i64,
}

impl Timestamps {
    /// The next timestamp is not earlier than `wall_ns`.
    pub fn advance_to(&mut self, wall_ns: i64) {
        self.next_ns = self.next_ns.max(wall_ns);
    }

    fn take(&mut self) -> i64 {
        let taken = self.next_ns;
        self.next_ns = taken.saturating_add(1);
        taken
    }
}

/// One of the container's two streams, and the line it is in the middle of.
pub struct Stream {
    name: &'static str,
    partial: Vec<u8>,
}

impl Stream {
    pub fn new(name: &'static str) -> Stream {
        Stream { name, partial: Vec::new() }
    }

    /// Takes what was read and appends every line that is now complete to `out`.
    pub fn feed(&mut self, mut bytes: &[u8], times: &mut Timestamps, out: &mut Vec<u8>) {
        while let Some(end) = bytes.iter().position(|byte| *byte == b'\n') {
            self.fill(&bytes[..end], times, out);
            self.emit(b"F", self.partial.len(), times, out);
            bytes = &bytes[end + 1..];
        }
        self.fill(bytes, times, out);
    }

    /// Whether a part of an unfinished line has not been stored.
    pub fn has_partial(&self) -> bool {
        !self.partial.is_empty()
    }

    /// Stores the unfinished line up to its last whole character. Some clients decode each chunk of a response by itself.
    pub fn flush(&mut self, times: &mut Timestamps, out: &mut Vec<u8>) {
        let length = whole_characters(&self.partial);
        if length > 0 {
            self.emit(b"P", length, times, out);
        }
    }

    /// At the stream's end: a last line without a line break is stored as a part, so that a reader
    /// adds none either.
    pub fn finish(&mut self, times: &mut Timestamps, out: &mut Vec<u8>) {
        if self.has_partial() {
            self.emit(b"P", self.partial.len(), times, out);
        }
    }

    fn fill(&mut self, mut bytes: &[u8], times: &mut Timestamps, out: &mut Vec<u8>) {
        while self.partial.len() + bytes.len() > LINE_BYTES_MAX {
            let (fits, rest) = bytes.split_at(LINE_BYTES_MAX - self.partial.len());
            self.partial.extend_from_slice(fits);
            self.flush(times, out);
            bytes = rest;
        }
        self.partial.extend_from_slice(bytes);
    }

    fn emit(&mut self, tag: &[u8], length: usize, times: &mut Timestamps, out: &mut Vec<u8>) {
        write_rfc3339(out, times.take());
        for part in [b" ", self.name.as_bytes(), b" ", tag, b" ", &self.partial[..length], b"\n"] {
            out.extend_from_slice(part);
        }
        self.partial.drain(..length);
    }
}

/// The length of `text` without an incomplete UTF-8 sequence at its end.
fn whole_characters(text: &[u8]) -> usize {
    let is_incomplete =
        |from: &usize| str::from_utf8(&text[*from..]).is_err_and(|e| e.valid_up_to() == 0 && e.error_len().is_none());
    (text.len().saturating_sub(3)..text.len()).find(is_incomplete).unwrap_or(text.len())
}

/// The file that a container finds at its `terminationMessagePath`.
pub const LAST_WORDS: &str = "termination-log";

/// `2026-11-24T20:33:16.123456789Z` into `out`, always with nine digits, so that times sort as text.
fn write_rfc3339(out: &mut Vec<u8>, wall_ns: i64) {
    let seconds: libc::time_t = wall_ns.div_euclid(1_000_000_000);
    // SAFETY: an all-zero tm is valid, and both pointers are for the time of the call.
    let tm = unsafe {
        let mut tm: libc::tm = std::mem::zeroed();
        libc::gmtime_r(&seconds, &mut tm);
        tm
    };
    let (year, month, day) = (tm.tm_year + 1900, tm.tm_mon + 1, tm.tm_mday);
    let (hour, minute, second) = (tm.tm_hour, tm.tm_min, tm.tm_sec);
    let nanos = wall_ns.rem_euclid(1_000_000_000);
    write!(out, "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{nanos:09}Z")
        .expect("a Vec takes every write");
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The records without their timestamps.
    fn lines(stream: &mut Stream, input: &[&[u8]]) -> String {
        let (mut times, mut out) = (Timestamps::default(), Vec::new());
        for bytes in input {
            stream.feed(bytes, &mut times, &mut out);
        }
        stream.finish(&mut times, &mut out);
        String::from_utf8(out).unwrap().split_inclusive('\n').map(|line| line.split_once(' ').unwrap().1).collect()
    }

    #[test]
    fn timestamps_rise_within_a_read_and_when_the_clock_is_set_back() {
        let (mut times, mut out) = (Timestamps::default(), Vec::new());
        for (name, wall_ns) in [("stdout", 100), ("stderr", 50), ("stdout", 200)] {
            times.advance_to(wall_ns);
            Stream::new(name).feed(b"a\nb\n", &mut times, &mut out);
        }
        let out = String::from_utf8(out).unwrap();
        let nanos: Vec<&str> = out.lines().map(|line| &line[26..29]).collect();
        assert_eq!(nanos, ["100", "101", "102", "103", "200", "201"]);
    }

    #[test]
    fn parts_end_between_characters() {
        let text = "€".repeat(LINE_BYTES_MAX);
        let stored = lines(&mut Stream::new("stdout"), &[text.as_bytes()]);
        assert_eq!(stored.replace("stdout P ", "").replace('\n', ""), text);
        assert_eq!([&b"a\xe2\x82"[..], b"a\xff", b"\xf0\x9f\x98", b""].map(whole_characters), [1, 2, 0, 0]);
    }

    #[test]
    fn times_are_written_with_nine_digits() {
        let cases = [
            (0, "1970-01-01T00:00:00.000000000Z"),
            (951_782_399_000_000_001, "2000-02-28T23:59:59.000000001Z"),
            (951_782_400_000_000_000, "2000-02-29T00:00:00.000000000Z"),
            (1_795_552_396_123_456_789, "2026-11-24T20:33:16.123456789Z"),
            (-1_000_000_000, "1969-12-31T23:59:59.000000000Z"),
        ];
        for (ns, text) in cases {
            let mut out = Vec::new();
            write_rfc3339(&mut out, ns);
            assert_eq!(String::from_utf8(out).unwrap(), text);
        }
    }

    #[test]
    fn lines_are_cut_at_line_breaks_only() {
        let mut stream = Stream::new("stdout");
        assert_eq!(lines(&mut stream, &[b"a\nb", b"c\n\nd"]), "stdout F a\nstdout F bc\nstdout F \nstdout P d\n");
    }

    #[test]
    fn a_long_line_comes_in_parts_and_is_whole_again() {
        let mut stream = Stream::new("stderr");
        let long = vec![b'x'; LINE_BYTES_MAX * 2 + 5];
        let out = lines(&mut stream, &[&long, b"\n"]);
        let sizes: Vec<(usize, bool)> =
            out.lines().map(|line| (line.len() - "stderr F ".len(), line.contains(" P "))).collect();
        assert_eq!(sizes, [(LINE_BYTES_MAX, true), (LINE_BYTES_MAX, true), (5, false)]);
    }
}

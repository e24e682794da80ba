//! What the container prints, kept as lines in the CRI format:
//!
//! ```text
//! 2026-11-24T20:33:16.123456789Z stdout F a whole line
//! 2026-11-24T20:33:16.123456790Z stderr P the first 16 KiB of a longer one ...
//! ```
//!
//! in files `output.0`, `output.1`, ...: when one is full the next is begun and the oldest removed. So a
//! reader that holds a number never sees a file change under it, and the size on disk is bounded.
//!
//! Timestamps rise strictly across both streams. A line is stored in parts when it is long, or when it stays unfinished for a
//! while, and records of the other stream may come between its parts. Two markers, [`CONTINUED`] and [`LOST`], let a reader tell
//! whether it has seen everything. Released shims write neither, and released agents skip both.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Longest text of one stored line; a longer line is stored in parts marked `P`, the last `F`.
pub const LINE_BYTES_MAX: usize = 16 * 1024;

/// The last line of a file that has a successor.
pub const CONTINUED: &[u8] = b"#continued\n";
/// Stands where records could not be written.
pub const LOST: &[u8] = b"#lost\n";

/// The output file of this number.
pub fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("output.{number}"))
}

/// The numbers of the output files that are there, ascending.
pub fn numbers(dir: &Path) -> io::Result<Vec<u64>> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut numbers: Vec<u64> = entries
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.strip_prefix("output.")?.parse().ok())
        .collect();
    numbers.sort_unstable();
    Ok(numbers)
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

/// The files of one container start.
pub struct Files {
    dir: PathBuf,
    current: File,
    number: u64,
    size: u64,
    bytes_max: u64,
    files_max: u64,
    /// What could not be written, on a full disk say: the container must not stand still for it.
    pub lost_bytes: u64,
    /// A [`LOST`] marker has to precede the next record.
    has_gap: bool,
}

impl Files {
    pub fn create(dir: PathBuf, bytes_max: u64, files_max: u64) -> io::Result<Files> {
        let current = open(&dir, 0)?;
        let files_max = files_max.max(1);
        Ok(Files { dir, current, number: 0, size: 0, bytes_max, files_max, lost_bytes: 0, has_gap: false })
    }

    /// Appends whole records. A file exceeds the size limit only if a single record does.
    pub fn append(&mut self, mut records: &[u8]) {
        if self.has_gap {
            self.has_gap = self.store(&mut { LOST }).is_err();
        }
        if self.has_gap || self.store(&mut records).is_err() {
            self.has_gap = true;
            self.lost_bytes += records.len() as u64;
        }
    }

    /// After an error, `records` is what was not stored.
    fn store(&mut self, records: &mut &[u8]) -> io::Result<()> {
        while !records.is_empty() {
            let room = self.bytes_max.saturating_sub(self.size + CONTINUED.len() as u64);
            let length = match whole_records(records, room) {
                0 if self.size > 0 => {
                    self.rotate()?;
                    continue;
                }
                0 => records.iter().position(|byte| *byte == b'\n').map_or(records.len(), |end| end + 1),
                length => length,
            };
            let before = self.size;
            let written = self.write(&records[..length]);
            *records = &records[(self.size - before) as usize..];
            written?;
        }
        Ok(())
    }

    /// After a short write it removes the torn record, which would swallow the next one.
    fn write(&mut self, records: &[u8]) -> io::Result<()> {
        let Err(error) = self.current.write_all(records) else {
            self.size += records.len() as u64;
            return Ok(());
        };
        let written = self.current.metadata()?.len().saturating_sub(self.size);
        self.size += whole_records(records, written) as u64;
        self.current.set_len(self.size)?;
        Err(error)
    }

    /// Before the exit is told: its output and its last words survive what its exit code survives.
    pub fn sync(&self) -> io::Result<()> {
        numbers(&self.dir)?.into_iter().rev().try_for_each(|number| crate::disk::sync(&path(&self.dir, number)))?;
        // This comes last, because the container can make it fail.
        crate::disk::sync(&self.dir.join(LAST_WORDS))
    }

    fn rotate(&mut self) -> io::Result<()> {
        let next = open(&self.dir, self.number + 1)?;
        // Neither a missing marker nor a file too many is a reason to lose records.
        let _ = self.write(CONTINUED);
        self.current = next;
        self.number += 1;
        self.size = 0;
        if let Some(oldest) = self.number.checked_sub(self.files_max) {
            let _ = fs::remove_file(path(&self.dir, oldest));
        }
        Ok(())
    }
}

/// The length of the records that fit into `room` bytes.
fn whole_records(records: &[u8], room: u64) -> usize {
    let room = records.len().min(usize::try_from(room).unwrap_or(usize::MAX));
    records[..room].iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1)
}

fn open(dir: &Path, number: u64) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).open(path(dir, number))
}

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

    fn directory(name: &str) -> PathBuf {
        let dir = std::env::temp_dir().join(format!("raftsman-output-{}-{name}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        dir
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
    fn records_that_cannot_be_written_leave_a_marker() {
        let dir = directory("lost");
        let mut files = Files::create(dir.clone(), 30, 3).unwrap();
        fs::create_dir(path(&dir, 1)).unwrap();
        files.append(b"the first record\nsecond\n");
        fs::remove_dir(path(&dir, 1)).unwrap();
        files.append(b"third\n");
        assert_eq!((files.lost_bytes, fs::read(path(&dir, 1)).unwrap()), (7, b"#lost\nthird\n".to_vec()));
        fs::remove_dir_all(&dir).unwrap();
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

    #[test]
    fn old_files_go_and_none_grows_past_its_bound() {
        let dir = directory("bound");
        let mut files = Files::create(dir.clone(), 100, 3).unwrap();
        files.append(format!("{}\n", "x".repeat(27)).repeat(40).as_bytes());
        assert!(fs::read(path(&dir, 12)).unwrap().ends_with(CONTINUED));
        let mut names: Vec<_> = fs::read_dir(&dir)
            .unwrap()
            .map(|entry| {
                let entry = entry.unwrap();
                assert!(entry.metadata().unwrap().len() <= 100);
                entry.file_name().into_string().unwrap()
            })
            .collect();
        names.sort();
        assert_eq!(names, ["output.11", "output.12", "output.13"]);
        fs::remove_dir_all(&dir).unwrap();
    }
}

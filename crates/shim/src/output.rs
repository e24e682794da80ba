//! What the container prints, kept as lines in the CRI format:
//!
//! ```text
//! 2026-11-24T20:33:16.123456789Z stdout F a whole line
//! 2026-11-24T20:33:16.123456790Z stderr P the first 16 KiB of a longer one ...
//! ```
//!
//! in files `output.0`, `output.1`, ...: when one is full the next is begun and the oldest removed. So a
//! reader that holds a number never sees a file change under it, and the size on disk is bounded.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Longest text of one stored line; a longer line is stored in parts marked `P`, the last `F`.
pub const LINE_BYTES_MAX: usize = 16 * 1024;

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
    pub fn feed(&mut self, mut bytes: &[u8], wall_ns: i64, out: &mut Vec<u8>) {
        while let Some(end) = bytes.iter().position(|byte| *byte == b'\n') {
            self.fill(&bytes[..end], wall_ns, out);
            self.emit(b"F", wall_ns, out);
            bytes = &bytes[end + 1..];
        }
        self.fill(bytes, wall_ns, out);
    }

    /// At the stream's end: a last line without a line break is stored as a part, so that a reader
    /// adds none either.
    pub fn finish(&mut self, wall_ns: i64, out: &mut Vec<u8>) {
        if !self.partial.is_empty() {
            self.emit(b"P", wall_ns, out);
        }
    }

    fn fill(&mut self, mut bytes: &[u8], wall_ns: i64, out: &mut Vec<u8>) {
        while self.partial.len() + bytes.len() > LINE_BYTES_MAX {
            let (fits, rest) = bytes.split_at(LINE_BYTES_MAX - self.partial.len());
            self.partial.extend_from_slice(fits);
            self.emit(b"P", wall_ns, out);
            bytes = rest;
        }
        self.partial.extend_from_slice(bytes);
    }

    fn emit(&mut self, tag: &[u8], wall_ns: i64, out: &mut Vec<u8>) {
        write_rfc3339(out, wall_ns);
        for part in [b" ", self.name.as_bytes(), b" ", tag, b" ", &self.partial, b"\n"] {
            out.extend_from_slice(part);
        }
        self.partial.clear();
    }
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
}

impl Files {
    pub fn create(dir: PathBuf, bytes_max: u64, files_max: u64) -> io::Result<Files> {
        let current = open(&dir, 0)?;
        Ok(Files { dir, current, number: 0, size: 0, bytes_max, files_max: files_max.max(1), lost_bytes: 0 })
    }

    /// Appends whole lines.
    pub fn append(&mut self, lines: &[u8]) {
        let length = lines.len() as u64;
        if self.size > 0 && self.size + length > self.bytes_max && self.rotate().is_err() {
            self.lost_bytes += length;
            return;
        }
        match self.current.write_all(lines) {
            Ok(()) => self.size += length,
            Err(_) => self.lost_bytes += length,
        }
    }

    /// Before the exit is told: its output and its last words survive what its exit code survives.
    pub fn sync(&self) -> io::Result<()> {
        numbers(&self.dir)?.into_iter().rev().try_for_each(|number| crate::disk::sync(&path(&self.dir, number)))?;
        // This comes last, because the container can make it fail.
        crate::disk::sync(&self.dir.join(LAST_WORDS))
    }

    fn rotate(&mut self) -> io::Result<()> {
        let next = open(&self.dir, self.number + 1)?;
        self.current = next;
        self.number += 1;
        self.size = 0;
        if let Some(oldest) = self.number.checked_sub(self.files_max) {
            match fs::remove_file(path(&self.dir, oldest)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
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

    fn lines(stream: &mut Stream, input: &[&[u8]]) -> String {
        let mut out = Vec::new();
        for bytes in input {
            stream.feed(bytes, 0, &mut out);
        }
        stream.finish(0, &mut out);
        String::from_utf8(out).unwrap().replace("1970-01-01T00:00:00.000000000Z ", "")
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
        let dir = std::env::temp_dir().join(format!("raftsman-output-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let mut files = Files::create(dir.clone(), 100, 3).unwrap();
        for _ in 0..40 {
            files.append(&[b'x'; 30]);
        }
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

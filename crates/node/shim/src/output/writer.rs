//! Writes the output files of one container start, and keeps them within their limits.
//!
//! The limits count the bytes that the program has printed. A log is divided into *segments* of these bytes, and is whole while it
//! has no more than the permitted number. Beyond that, the first segment and the end stay.

use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};

use super::background::Background;
use super::{CONTINUED, Extent, LAST_WORDS, LOST, compressed_path, path, paths, printed_bytes};

/// A file ends with its segment, or at this size, so that little is uncompressed however short the lines are.
const FILE_BYTES_MAX: u64 = 10 << 20;

/// The files of one container start.
pub struct Files {
    dir: PathBuf,
    segment_bytes: u64,
    segments: u64,
    current: File,
    number: u64,
    size: u64,
    /// The program's bytes in the current file.
    extent: Extent,
    /// The full files after the first segment, oldest first.
    droppable: VecDeque<(u64, Extent)>,
    /// The program's bytes in the files that were dropped.
    dropped_bytes: u64,
    background: Option<Background>,
    /// What could not be written, on a full disk say: the container must not stand still for it.
    pub lost_bytes: u64,
    /// A [`LOST`] marker has to precede the next record.
    has_gap: bool,
}

impl Files {
    pub fn create(dir: PathBuf, segment_bytes: u64, segments: u64) -> io::Result<Files> {
        Ok(Files {
            current: open(&dir, 0)?,
            dir,
            segment_bytes: segment_bytes.max(1),
            segments,
            number: 0,
            size: 0,
            extent: Extent::default(),
            droppable: VecDeque::new(),
            dropped_bytes: 0,
            background: None,
            lost_bytes: 0,
            has_gap: false,
        })
    }

    /// Appends whole records.
    pub fn append(&mut self, mut records: &[u8]) {
        if self.has_gap {
            self.has_gap = self.store(&mut { LOST }).is_err();
        }
        if self.has_gap || self.store(&mut records).is_err() {
            self.has_gap = true;
            self.lost_bytes += each_record(records).map(printed_bytes).sum::<u64>();
        }
        self.drop_excess();
    }

    /// After an error, `records` is what was not stored.
    fn store(&mut self, records: &mut &[u8]) -> io::Result<()> {
        while !records.is_empty() {
            if self.is_full(self.size, self.extent.end) {
                self.rotate()?;
            }
            let mut length = 0;
            let mut printed = self.extent.end;
            for record in each_record(records) {
                length += record.len();
                printed += printed_bytes(record);
                if self.is_full(self.size + length as u64, printed) {
                    break;
                }
            }
            let before = self.size;
            let written = self.write(&records[..length]);
            let (stored, rest) = records.split_at((self.size - before) as usize);
            if written.is_err() {
                printed = self.extent.end + each_record(stored).map(printed_bytes).sum::<u64>();
            }
            self.extent.end = printed;
            *records = rest;
            written?;
        }
        Ok(())
    }

    /// Whether the current file takes no more records at this size, and after this many of the program's bytes.
    fn is_full(&self, size: u64, printed: u64) -> bool {
        size >= FILE_BYTES_MAX || printed / self.segment_bytes > self.extent.start / self.segment_bytes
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

    fn rotate(&mut self) -> io::Result<()> {
        let next = open(&self.dir, self.number + 1)?;
        // Neither a missing marker nor an uncompressed file is a reason to lose records.
        let _ = self.write(&[CONTINUED, self.extent.line().as_bytes()].concat());
        if self.background.is_none() {
            self.background = Background::start(self.dir.clone()).ok();
        }
        if let Some(background) = &self.background {
            background.add(self.number);
        }
        if self.extent.start >= self.segment_bytes {
            self.droppable.push_back((self.number, self.extent));
        }
        self.current = next;
        self.number += 1;
        self.size = 0;
        self.extent.start = self.extent.end;
        Ok(())
    }

    /// The newest full file stays: the current one may be nearly empty, and does not say where it starts.
    fn drop_excess(&mut self) {
        let bytes_max = self.segment_bytes.saturating_mul(self.segments);
        while self.extent.end - self.dropped_bytes > bytes_max && self.droppable.len() > 1 {
            let Some((number, extent)) = self.droppable.pop_front() else { break };
            // In this order, so that a compression that ends meanwhile leaves nothing.
            let _ = fs::remove_file(path(&self.dir, number));
            let _ = fs::remove_file(compressed_path(&self.dir, number));
            self.dropped_bytes += extent.end - extent.start;
        }
    }

    /// Returns when all full files are compressed.
    pub fn await_compression(&mut self) {
        if let Some(background) = self.background.take() {
            background.finish();
        }
    }

    /// Before the exit is told: its output and its last words survive what its exit code survives. No file changes afterward.
    pub fn sync(&mut self) -> io::Result<()> {
        if let Some(background) = self.background.take() {
            background.cancel();
        }
        paths(&self.dir)?.iter().rev().try_for_each(|path| crate::disk::sync(path))?;
        // This comes last, because the container can make it fail.
        crate::disk::sync(&self.dir.join(LAST_WORDS))
    }
}

/// Each with its line break.
fn each_record(mut records: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let all = records;
        let length = records.skip_until(b'\n').ok().filter(|length| *length > 0)?;
        Some(&all[..length])
    })
}

/// The length of the records that fit into `room` bytes.
fn whole_records(records: &[u8], room: u64) -> usize {
    let room = records.len().min(usize::try_from(room).unwrap_or(usize::MAX));
    records[..room].iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1)
}

fn open(dir: &Path, number: u64) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).open(path(dir, number))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{Line, Stored, Stream, Timestamps, numbers};

    fn directory(name: &str) -> PathBuf {
        let dir = std::env::temp_dir().join(format!("raftsman-output-{}-{name}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        dir
    }

    fn records(text: &str) -> Vec<u8> {
        let mut records = Vec::new();
        Stream::new("stdout").feed(text.as_bytes(), &mut Timestamps::default(), &mut records);
        records
    }

    fn content(dir: &Path, number: u64) -> Vec<u8> {
        let file = Stored::open(dir, number).unwrap().unwrap();
        let mut content = vec![0; file.end().unwrap() as usize];
        assert_eq!(file.read_at(&mut content, 0).unwrap(), content.len());
        content
    }

    /// What the program has printed, as far as the files have it.
    fn printed(dir: &Path) -> String {
        let stored: Vec<u8> = numbers(dir).unwrap().into_iter().flat_map(|number| content(dir, number)).collect();
        let lines = stored.split(|byte| *byte == b'\n').filter_map(Line::parse);
        lines.map(|line| format!("{}\n", str::from_utf8(line.text).unwrap())).collect()
    }

    #[test]
    fn records_that_cannot_be_written_leave_a_marker() {
        let dir = directory("lost");
        let mut files = Files::create(dir.clone(), 15, 3).unwrap();
        fs::create_dir(path(&dir, 1)).unwrap();
        files.append(&records("the first record\nsecond\n"));
        fs::remove_dir(path(&dir, 1)).unwrap();
        files.append(&records("third\n"));
        files.sync().unwrap();
        assert_eq!((files.lost_bytes, content(&dir, 1)), (7, [LOST, &records("third\n")].concat()));
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn a_log_is_whole_up_to_its_limit_and_then_keeps_its_first_segment_and_its_end() {
        let dir = directory("bound");
        let lines = |from: u32, to: u32| (from..to).map(|line| format!("{line:04}\n")).collect::<String>();
        let mut files = Files::create(dir.clone(), 100, 4).unwrap();
        files.append(&records(&lines(0, 80)));
        files.await_compression();
        assert_eq!(printed(&dir), lines(0, 80));
        files.append(&records(&lines(80, 81)));
        files.await_compression();
        assert_eq!(printed(&dir), lines(0, 20) + &lines(40, 81));
        (81..2010).for_each(|line| files.append(&records(&lines(line, line + 1))));
        files.await_compression();
        assert_eq!(printed(&dir), lines(0, 20) + &lines(1960, 2010));
        assert_eq!(Extent::at_end(&content(&dir, 98)).unwrap().0, Extent { start: 9800, end: 9900 });
        let mut names: Vec<_> = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        assert_eq!(names, ["output.0.zst", "output.100", "output.98.zst", "output.99.zst"]);
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn framing_does_not_count_and_is_compressed() {
        let dir = directory("short");
        let mut files = Files::create(dir.clone(), 300_000, 2).unwrap();
        let thousand = records(&"x\n".repeat(1000));
        (0..300).for_each(|_| files.append(&thousand));
        files.await_compression();
        assert!(printed(&dir) == "x\n".repeat(300_000));
        assert!(fs::metadata(compressed_path(&dir, 0)).unwrap().len() < 1 << 20);
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn damage_to_a_compressed_file_reads_as_zeros() {
        let dir = directory("damage");
        let mut files = Files::create(dir.clone(), 20_000, 2).unwrap();
        files.append(&records(&"x\n".repeat(10_001)));
        files.await_compression();
        let whole = content(&dir, 0);
        let mut stored = fs::read(compressed_path(&dir, 0)).unwrap();
        assert!(zstd::decode_all(&stored[..]).unwrap() == whole);
        stored[100] ^= 1;
        fs::write(compressed_path(&dir, 0), &stored).unwrap();
        assert!(content(&dir, 0) == [&[0; 128 << 10][..], &whole[128 << 10..]].concat());
        for length in [stored.len() - 1, 0] {
            fs::write(compressed_path(&dir, 0), &stored[..length]).unwrap();
            assert_eq!(content(&dir, 0).last(), Some(&0));
        }
        fs::remove_dir_all(&dir).unwrap();
    }
}

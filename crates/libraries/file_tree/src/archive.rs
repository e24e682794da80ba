//! A tar archive that exists only as a list of entries. Any range of it is read from the original files.

use std::io::ErrorKind;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use crate::entry::{Attributes, END_BYTES, Entry};
use crate::error::Error;

/// Its attributes are [`Attributes::Normalized`].
#[derive(Debug, Default)]
pub struct Archive {
    entries: Vec<Entry>,
    /// The offset of each entry.
    starts: Vec<u64>,
    end: u64,
}

impl Archive {
    pub fn push(&mut self, entry: Entry) {
        self.starts.push(self.end);
        self.end += entry.archived_bytes();
        self.entries.push(entry);
    }

    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Its size, with the end marker.
    pub fn bytes(&self) -> u64 {
        self.end + END_BYTES
    }

    /// The bytes of a range, and one of its files that has been modified since its entry was made, if any.
    pub fn read(&self, range: Range<u64>) -> Result<(Vec<u8>, Option<PathBuf>), Error> {
        let (mut data, mut modified) = (vec![0; (range.end - range.start) as usize], None);
        // For a part of the archive: how much of it precedes the range, and its place in `data`.
        let overlap = |start: u64, length: u64| {
            let (from, to) = (start.max(range.start), (start + length).min(range.end));
            (from < to).then(|| (from - start, (from - range.start) as usize..(to - range.start) as usize))
        };
        let first = self.starts.partition_point(|start| *start <= range.start).saturating_sub(1);
        let starts = self.starts[first..].iter().take_while(|start| **start < range.end);
        for (entry, &start) in self.entries[first..].iter().zip(starts) {
            let headers = entry.headers(Attributes::Normalized);
            if let Some((offset, place)) = overlap(start, headers.len() as u64) {
                data[place.clone()].copy_from_slice(&headers[offset as usize..][..place.len()]);
            }
            if let Some((offset, place)) = overlap(start + headers.len() as u64, entry.size) {
                let file = entry.open()?;
                file.read_exact_at(&mut data[place], offset).map_err(|source| match source.kind() {
                    ErrorKind::UnexpectedEof => Error::Changed(entry.source()),
                    _ => Error::Read { path: entry.source(), source },
                })?;
                if entry.has_changed(&file) {
                    modified = Some(entry.source());
                }
            }
        }
        Ok((data, modified))
    }
}

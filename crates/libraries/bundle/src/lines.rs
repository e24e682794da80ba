//! Reads single lines of the text files at the root of a bundle, and fetches only the chunks that lead to them.
//!
//! A tar archive has no directory. But an upload is sorted by name, and a chunk that is not full ends between two entries, so
//! bisection finds a header near the file. For any other archive, the headers are followed from the start.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;

use proto::raftsman_v1::BundleIndex;

use crate::chunk::CHUNK_BYTES_MAX;

pub(crate) const BLOCK: u64 = 512;
const CACHED_CHUNKS: usize = 4;
/// The number of headers that one search follows.
const ENTRIES_MAX: usize = 1000;

/// Where the chunks of a bundle come from.
pub trait Chunks {
    type Error;
    fn index(&self) -> &BundleIndex;
    /// The uncompressed and verified chunk at this position of the index.
    fn read(&self, position: usize) -> impl Future<Output = Result<Vec<u8>, Self::Error>> + Send;
}

pub struct Lines<C> {
    chunks: C,
    /// The offset of each chunk, then the size of the archive.
    starts: Vec<u64>,
    cached: VecDeque<(usize, Vec<u8>)>,
    /// By the offset of its header, the name and the content of an entry.
    entries: HashMap<u64, (Vec<u8>, Range<u64>)>,
    /// By name, the known starts of a file's lines, and its end.
    files: HashMap<String, (Vec<u64>, u64)>,
}

impl<C: Chunks> Lines<C> {
    pub fn new(chunks: C) -> Lines<C> {
        let mut starts = vec![0];
        chunks.index().chunks.iter().for_each(|chunk| starts.push(starts[starts.len() - 1] + u64::from(chunk.size)));
        Lines { chunks, starts, cached: VecDeque::new(), entries: HashMap::new(), files: HashMap::new() }
    }

    /// The line of this `number`, from 0 and with its newline. Empty if there is no such file or line. If that line or an
    /// earlier one is longer than `bytes_max`, returns `bytes_max + 1` bytes of the long one.
    pub async fn line(&mut self, file: &str, number: usize, bytes_max: usize) -> Result<Vec<u8>, C::Error> {
        if !self.files.contains_key(file) {
            let content = self.find(file.as_bytes()).await?;
            self.files.insert(file.to_owned(), (vec![content.start], content.end));
        }
        loop {
            let (starts, end) = &self.files[file];
            let known = number.min(starts.len() - 1);
            let (start, end) = (starts[known], *end);
            let line = self.read(start..end.min(start + bytes_max as u64 + 1), Some(b'\n')).await?;
            if known == number || line.is_empty() || line.len() > bytes_max {
                return Ok(line);
            }
            self.files.get_mut(file).expect("inserted above").0.push(start + line.len() as u64);
        }
    }

    /// Empty if there is no such file.
    async fn find(&mut self, name: &[u8]) -> Result<Range<u64>, C::Error> {
        let cuts: Vec<u64> =
            self.starts.windows(2).filter(|it| it[1] - it[0] < CHUNK_BYTES_MAX as u64).map(|it| it[1]).collect();
        let (mut near, mut open) = (0, 0..cuts.len());
        while !open.is_empty() {
            let middle = open.start.midpoint(open.end);
            match self.entry(cuts[middle]).await? {
                Some((found, _)) if found.as_slice() <= name => (near, open.start) = (cuts[middle], middle + 1),
                _ => open.end = middle,
            }
        }
        for mut offset in [near, 0] {
            for _ in 0..ENTRIES_MAX {
                match self.entry(offset).await? {
                    Some((found, content)) if found == name => return Ok(content),
                    Some((_, content)) => offset = content.end.next_multiple_of(BLOCK),
                    None => break,
                }
            }
        }
        Ok(0..0)
    }

    /// `None` if no header starts at this offset.
    async fn entry(&mut self, offset: u64) -> Result<Option<(Vec<u8>, Range<u64>)>, C::Error> {
        if !self.entries.contains_key(&offset) {
            let start = offset + BLOCK;
            let parsed = parse_header(&self.read(offset..start, None).await?);
            self.entries.extend(parsed.map(|(name, size)| (offset, (name, start..start + size))));
        }
        Ok(self.entries.get(&offset).cloned())
    }

    /// The size of the archive.
    pub(crate) fn size(&self) -> u64 {
        self.starts[self.starts.len() - 1]
    }

    /// The position of the chunk that has this offset.
    pub(crate) fn chunk_at(&self, offset: u64) -> usize {
        self.starts.partition_point(|start| *start <= offset) - 1
    }

    /// Stops early after the byte `until`, or at the end of the archive.
    pub(crate) async fn read(&mut self, mut range: Range<u64>, until: Option<u8>) -> Result<Vec<u8>, C::Error> {
        let mut bytes = Vec::new();
        range.end = range.end.min(self.size());
        while !range.is_empty() && bytes.last().is_none_or(|last| Some(*last) != until) {
            let position = self.chunk_at(range.start);
            let cached = self.cached.iter().position(|(known, _)| *known == position);
            let data = match cached.and_then(|at| self.cached.remove(at)) {
                Some((_, data)) => data,
                None => self.chunks.read(position).await?,
            };
            let base = self.starts[position];
            let part = &data[(range.start - base) as usize..data.len().min((range.end - base) as usize)];
            bytes.extend_from_slice(part.split_inclusive(|byte| Some(*byte) == until).next().unwrap_or_default());
            range.start += part.len() as u64;
            self.cached.push_front((position, data));
            self.cached.truncate(CACHED_CHUNKS);
        }
        Ok(bytes)
    }
}

/// The name and the size of an entry. Text is never mistaken for a header, because it has no NUL.
pub(crate) fn parse_header(block: &[u8]) -> Option<(Vec<u8>, u64)> {
    let field = |range: Range<usize>| block.get(range)?.split(|byte| *byte == 0).next();
    let (name, size) = (field(0..100)?, u64::from_str_radix(str::from_utf8(field(124..136)?).ok()?.trim(), 8).ok()?);
    block.contains(&0).then(|| (name.strip_prefix(b"./").unwrap_or(name).to_vec(), size))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
    use std::task::{Context, Poll, Waker};

    use super::*;

    struct Stored(BundleIndex, Vec<Vec<u8>>, AtomicUsize);

    impl Chunks for Stored {
        type Error = ();

        fn index(&self) -> &BundleIndex {
            &self.0
        }

        async fn read(&self, position: usize) -> Result<Vec<u8>, ()> {
            self.2.fetch_add(1, Relaxed);
            Ok(self.1[position].clone())
        }
    }

    fn entry(name: &str, text: &str) -> Vec<u8> {
        let mut bytes = format!("{name:\0<124}{:\0<388}{text}", format!("{:011o}", text.len())).into_bytes();
        bytes.resize(bytes.len().next_multiple_of(512), 0);
        bytes
    }

    fn open(chunks: Vec<Vec<u8>>) -> Lines<Stored> {
        let index = BundleIndex { chunks: chunks.iter().map(|data| crate::chunk::describe(data)).collect() };
        Lines::new(Stored(index, chunks, AtomicUsize::new(0)))
    }

    fn line(lines: &mut Lines<Stored>, file: &str, number: usize) -> String {
        let polled = std::pin::pin!(lines.line(file, number, 10)).poll(&mut Context::from_waker(Waker::noop()));
        let Poll::Ready(Ok(line)) = polled else { panic!("{polled:?}") };
        String::from_utf8(line).unwrap()
    }

    #[test]
    fn a_line_of_a_sorted_archive_needs_few_chunks() {
        let mut chunks: Vec<_> = (0..100).map(|n| entry(&format!("{n}.jsonl"), &format!("a\n{n}\n"))).collect();
        chunks.sort();
        for n in 0..100 {
            let mut lines = open(chunks.clone());
            assert_eq!(line(&mut lines, &format!("{n}.jsonl"), 1), format!("{n}\n"));
            assert!(lines.chunks.2.load(Relaxed) <= 8, "{n}");
        }
    }

    #[test]
    fn the_order_and_the_cuts_of_an_archive_change_no_line() {
        let archive = [entry("z", "one\n\nthree"), entry("./a", "x\n0123456789abc\ny\n"), vec![0; 1024]].concat();
        for size in [3, 512, 515, 1024, 9999] {
            let mut lines = open(archive.chunks(size).map(<[u8]>::to_vec).collect());
            let wanted = [("z", 2), ("a", 0), ("z", 0), ("z", 1), ("z", 7), ("b", 0), ("a", 2)];
            let found = wanted.map(|(file, number)| line(&mut lines, file, number));
            assert_eq!(found, ["three", "x\n", "one\n", "\n", "", "", "0123456789a"], "{size}");
        }
        assert_eq!(line(&mut open(vec![archive[..514].to_vec()]), "z", 1), "");
    }
}

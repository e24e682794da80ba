//! Reads the files of a packed log. It holds one uncompressed block, and of a large log one part.

use std::io;
use std::ops::Range;

use parking_lot::Mutex;
use proto::raftsman_v1::PackedLog;

use super::packed::{self, Ending, Span};
use super::parts::{self, Source};

pub(crate) struct Archived {
    log: PackedLog,
    spans: Vec<Span>,
    source: Box<dyn Source>,
    /// The index and the blocks of the part that was read last.
    part: Mutex<Option<(usize, PackedLog)>>,
    /// The block that was read last.
    block: Mutex<Option<(Span, Vec<u8>)>>,
}

impl Archived {
    pub fn new(log: PackedLog, source: Box<dyn Source>) -> io::Result<Archived> {
        packed::validate(&log).map_err(io::Error::other)?;
        Ok(Archived { spans: packed::spans(&log), log, source, part: Mutex::default(), block: Mutex::default() })
    }

    pub fn is_cut(&self) -> bool {
        self.log.cut_bytes > 0
    }

    pub fn ending(&self) -> Ending {
        Ending { not_stored: self.log.not_stored, crashed: self.log.crashed }
    }

    pub fn numbers(&self) -> Vec<u64> {
        let mut numbers: Vec<u64> = self.spans.iter().map(|span| span.file).collect();
        numbers.dedup();
        numbers
    }

    /// The offsets of this file that the log has.
    pub fn range(&self, file: u64) -> Option<Range<u64>> {
        let first = self.spans.partition_point(|span| span.file < file);
        let own = &self.spans[first..self.spans.partition_point(|span| span.file <= file)];
        Some(own.first()?.offset..own.last()?.end())
    }

    /// Fills `buffer`, unless the file ends before.
    pub fn read_at(&self, file: u64, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut current = self.block.lock();
        let mut filled = 0;
        while filled < buffer.len() {
            let at = offset + filled as u64;
            let Some(index) = find(&self.spans, file, at) else { break };
            let (span, content) = match current.take() {
                Some((span, content)) if find(&[span], file, at).is_some() => (span, content),
                _ => self.decompress(index, file, at)?,
            };
            let rest = &content[(at - span.offset) as usize..];
            let length = rest.len().min(buffer.len() - filled);
            buffer[filled..filled + length].copy_from_slice(&rest[..length]);
            filled += length;
            *current = Some((span, content));
        }
        Ok(filled)
    }

    /// The block with this offset, which is in the block or the part with this index.
    fn decompress(&self, index: usize, file: u64, at: u64) -> io::Result<(Span, Vec<u8>)> {
        let Some(wanted) = self.log.parts.get(index) else {
            return Ok((self.spans[index], packed::decompress(&self.log.blocks[index])?));
        };
        let mut current = self.part.lock();
        let part = match current.take().filter(|(cached, _)| *cached == index) {
            Some((_, part)) => part,
            None => {
                let part = self.source.load(wanted)?;
                if parts::validate(&part).ok().as_ref() != Some(wanted) {
                    return Err(packed::damaged());
                }
                part
            }
        };
        let spans = packed::spans(&part);
        let block = find(&spans, file, at).ok_or_else(packed::damaged)?;
        let content = packed::decompress(&part.blocks[block])?;
        *current = Some((index, part));
        Ok((spans[block], content))
    }
}

/// The index of the span with this offset.
fn find(spans: &[Span], file: u64, at: u64) -> Option<usize> {
    let index = spans.partition_point(|span| (span.file, span.end()) <= (file, at));
    spans.get(index).filter(|span| span.file == file && span.offset <= at).map(|_| index)
}

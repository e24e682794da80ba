//! The parts of a large packed log. Each is uploaded, stored and read by itself, so nobody holds the whole log.
//!
//! A part is a packed log with the blocks of a range of one file, and is named by their digest. The log's *manifest* is a packed
//! log that lists its parts.

use std::io;
use std::path::Path;

use proto::raftsman_v1::{PackedLog, PackedLogBlock, PackedLogPart};
use sha2::{Digest, Sha256};
use shim::output;

use super::packed::{self, Invalid, Packer};

/// The cluster version from which servers store parts.
pub const SINCE: u32 = 6;
/// The compressed size of all parts of a log. The default 100 MiB of output stay below it, however short the lines are.
pub const TOTAL_BYTES_MAX: u64 = 1 << 30;
pub const PARTS_MAX: usize = 4096;
/// A part ends with the block that reaches this size.
const PART_BYTES: u64 = 2 << 20;
pub const PART_BYTES_MAX: u64 = 3 << 20;
const PART_BLOCKS_MAX: usize = 1024;
const DIGEST_DIGITS: usize = 16;

/// Gives a reader the parts of one log.
pub trait Source: Send + Sync {
    /// Blocking.
    fn load(&self, part: &PackedLogPart) -> io::Result<PackedLog>;
}

/// The entry in a manifest for the part with these blocks.
pub fn describe(blocks: &[PackedLogBlock]) -> PackedLogPart {
    let mut hash = Sha256::new();
    for block in blocks {
        for number in [block.file, block.offset, block.length.into(), block.data.len() as u64] {
            hash.update(number.to_le_bytes());
        }
        hash.update(&block.data);
    }
    let mut digest = format!("{:x}", hash.finalize());
    digest.truncate(DIGEST_DIGITS);
    PackedLogPart {
        file: blocks.first().map_or(0, |block| block.file),
        offset: blocks.first().map_or(0, |block| block.offset),
        length: blocks.iter().map(|block| u64::from(block.length)).sum(),
        bytes: blocks.iter().map(|block| block.data.len() as u64).sum(),
        digest,
    }
}

pub fn is_digest(text: &str) -> bool {
    text.len() == DIGEST_DIGITS && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

pub(crate) fn is_valid(part: &PackedLogPart) -> bool {
    part.bytes <= PART_BYTES_MAX && is_digest(&part.digest)
}

/// Checks an uploaded part, and returns its entry.
pub fn validate(part: &PackedLog) -> Result<PackedLogPart, Invalid> {
    packed::validate(part)?;
    let described = describe(&part.blocks);
    if !part.blocks.is_empty() && is_valid(&described) { Ok(described) } else { Err(Invalid::Parts) }
}

/// The manifest of a finished run. It compresses the whole log, and keeps nothing of it. Blocking.
pub fn manifest(run_dir: &Path) -> io::Result<PackedLog> {
    let numbers = output::numbers(run_dir)?;
    let mut packer = Packer::new(run_dir)?;
    let mut parts = Vec::new();
    for &number in &numbers {
        let file = packer.open(number)?;
        let mut blocks = Vec::new();
        let mut bytes = 0;
        for block in packer.blocks(&file, number, 0..file.end()?) {
            let block = block?;
            bytes += block.data.len() as u64;
            blocks.push(block);
            if bytes >= PART_BYTES || blocks.len() == PART_BLOCKS_MAX {
                parts.push(describe(&std::mem::take(&mut blocks)));
                bytes = 0;
            }
        }
        parts.extend((!blocks.is_empty()).then(|| describe(&blocks)));
    }
    let mut log = PackedLog { parts, ..packed::empty(run_dir, &numbers) };
    cut(&mut log, TOTAL_BYTES_MAX);
    Ok(log)
}

/// One part of that manifest. Blocking.
pub fn pack(run_dir: &Path, part: &PackedLogPart) -> io::Result<PackedLog> {
    let mut packer = Packer::new(run_dir)?;
    let file = packer.open(part.file)?;
    let range = part.offset..part.offset + part.length;
    let blocks = packer.blocks(&file, part.file, range).collect::<io::Result<Vec<_>>>()?;
    if describe(&blocks) != *part {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the log changed while it was read"));
    }
    Ok(PackedLog { blocks, ..PackedLog::default() })
}

pub fn total_bytes(parts: &[PackedLogPart]) -> u64 {
    parts.iter().map(|part| part.bytes).sum()
}

/// Whether the archive takes all of a log that has these files and bytes on a disk, however badly it compresses.
pub fn surely_fits(files: usize, bytes: u64) -> bool {
    bytes <= TOTAL_BYTES_MAX / 10 * 9 && files <= PARTS_MAX / 2
}

/// Removes files from the middle of a manifest that exceeds `bytes_max` or [`PARTS_MAX`]. The beginning gets up to a quarter.
pub fn cut(log: &mut PackedLog, bytes_max: u64) {
    let parts = &log.parts;
    if total_bytes(parts) <= bytes_max && parts.len() <= PARTS_MAX {
        return;
    }
    let starts_file = |index: &usize| parts.get(*index).is_some_and(|part| part.offset == 0);
    let head = (0..=fitting(parts.iter(), bytes_max / 4, PARTS_MAX / 4)).rev().find(starts_file).unwrap_or(0);
    let kept = fitting(parts.iter().rev(), bytes_max - total_bytes(&parts[..head]), PARTS_MAX - head);
    let tail = parts.len() - kept.max(1);
    // Only the first part of a log may start within a file.
    let dropped = (tail..parts.len()).find(starts_file).map_or(0..tail, |tail| head..tail);
    let bytes: u64 = log.parts.drain(dropped).map(|part| part.length).fold(0, u64::saturating_add);
    log.cut_bytes = log.cut_bytes.saturating_add(bytes);
}

/// How many of these parts are within both limits.
fn fitting<'a>(parts: impl Iterator<Item = &'a PackedLogPart>, bytes_max: u64, count_max: usize) -> usize {
    let totals = parts.scan(0_u64, |total, part| {
        *total += part.bytes;
        Some(*total)
    });
    totals.take(count_max).take_while(|total| *total <= bytes_max).count()
}

//! The archived form of a log: its files, compressed in independent blocks.
//!
//! Blocks keep their file numbers and offsets, so a reader needs only one of them uncompressed at a time, and a read that
//! started on the node can continue in the archive.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::path::Path;

use parking_lot::Mutex;
use proto::raftsman_v1::{PackedLog, PackedLogBlock};
use shim::record::Exit;
use zstd::bulk::Compressor;
use zstd::zstd_safe::CParameter;

/// The compressed size of one log. Older blocks are dropped.
pub const LOG_BYTES_MAX: usize = 10 << 20;
/// The size of one upload request.
pub const UPLOAD_BYTES_MAX: usize = 12 << 20;
/// The runs in one upload request.
pub const UPLOAD_RUNS_MAX: usize = 256;
/// The runs in one `PendingLogs`.
pub const PENDING_RUNS_MAX: usize = 5000;

/// With [`BLOCK_BYTES`], this bounds the uncompressed size to 1 GiB.
const BLOCKS_MAX: usize = 4096;
const BLOCK_BYTES: usize = 256 << 10;
const BLOCK_BYTES_MAX: u32 = 1 << 20;
const LEVEL: i32 = 1;

/// Losses that only the exit record tells, because no marker could be written.
#[derive(Clone, Copy, Default)]
pub(crate) struct Ending {
    pub not_stored: bool,
    pub crashed: bool,
}

impl Ending {
    pub fn read(dir: &Path) -> Ending {
        let Ok(Some(exit)) = Exit::read(dir) else { return Ending::default() };
        Ending {
            not_stored: exit.has_lost_output,
            crashed: matches!(exit.reason.as_str(), "ContainerStatusUnknown" | "Unknown"),
        }
    }
}

/// Packs the log of a finished run. Blocking.
pub fn pack(run_dir: &Path) -> io::Result<PackedLog> {
    pack_within(run_dir, LOG_BYTES_MAX)
}

pub(crate) fn pack_within(dir: &Path, bytes_max: usize) -> io::Result<PackedLog> {
    let numbers = shim::output::numbers(dir)?;
    // A shim creates its first log file before the start record, so this run has lost its log, which is not the same as an empty one.
    let is_lost = numbers.is_empty() && (dir.join("start").exists() || !dir.exists());
    let mut compressor = Compressor::new(LEVEL)?;
    compressor.set_parameter(CParameter::ChecksumFlag(true))?;
    let (mut blocks, mut bytes, mut cut_bytes) = (VecDeque::new(), 0, 0);
    for number in numbers {
        let mut file = File::open(shim::output::path(dir, number))?;
        let (mut buffer, mut offset, mut is_last) = (Vec::new(), 0, false);
        while !is_last {
            (&mut file).take((BLOCK_BYTES - buffer.len()) as u64).read_to_end(&mut buffer)?;
            is_last = buffer.len() < BLOCK_BYTES;
            // Blocks end with a record, so that any of them can become the first.
            let last_break = buffer.iter().rposition(|byte| *byte == b'\n').filter(|_| !is_last);
            let length = last_break.map_or(buffer.len(), |end| end + 1);
            let data = if length == 0 { Vec::new() } else { compressor.compress(&buffer[..length])? };
            buffer.drain(..length);
            bytes += data.len();
            // The compressor allocates for the worst case.
            let data = data.into_boxed_slice().into_vec();
            blocks.push_back(PackedLogBlock { file: number, offset, length: length as u32, data });
            offset += length as u64;
            while bytes > bytes_max || blocks.len() > BLOCKS_MAX {
                let oldest: PackedLogBlock = blocks.pop_front().expect("only blocks have a size");
                bytes -= oldest.data.len();
                cut_bytes += u64::from(oldest.length);
            }
        }
    }
    let Ending { not_stored, crashed } = Ending::read(dir);
    Ok(PackedLog { blocks: blocks.into(), cut_bytes, not_stored: not_stored || is_lost, crashed })
}

/// Why a packed log is not valid.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum Invalid {
    #[error("the log exceeds {} MiB or {BLOCKS_MAX} blocks", LOG_BYTES_MAX >> 20)]
    Size,
    #[error("the blocks of the log are too long, or not in order")]
    Blocks,
}

/// Checks the sizes and the order of the blocks. Their content is checked when it is read.
pub fn validate(log: &PackedLog) -> Result<(), Invalid> {
    if log.blocks.len() > BLOCKS_MAX || log.blocks.iter().map(|block| block.data.len()).sum::<usize>() > LOG_BYTES_MAX {
        return Err(Invalid::Size);
    }
    let fits = |block: &PackedLogBlock| block.length <= BLOCK_BYTES_MAX && block.file.max(block.offset) < 1 << 62;
    let follows = |pair: &[PackedLogBlock]| match pair[0].file.cmp(&pair[1].file) {
        std::cmp::Ordering::Less => pair[1].offset == 0,
        std::cmp::Ordering::Equal => pair[1].offset == end(&pair[0]),
        std::cmp::Ordering::Greater => false,
    };
    if log.blocks.iter().all(fits) && log.blocks.windows(2).all(follows) { Ok(()) } else { Err(Invalid::Blocks) }
}

fn end(block: &PackedLogBlock) -> u64 {
    block.offset + u64::from(block.length)
}

/// A valid packed log that is being read.
pub(crate) struct Packed {
    log: PackedLog,
    /// The index and the content of the block that was read last.
    current: Mutex<Option<(usize, Vec<u8>)>>,
}

impl Packed {
    pub fn new(log: PackedLog) -> io::Result<Packed> {
        validate(&log).map_err(io::Error::other)?;
        Ok(Packed { log, current: Mutex::default() })
    }

    pub fn is_cut(&self) -> bool {
        self.log.cut_bytes > 0
    }

    pub fn ending(&self) -> Ending {
        Ending { not_stored: self.log.not_stored, crashed: self.log.crashed }
    }

    pub fn numbers(&self) -> Vec<u64> {
        let mut numbers: Vec<u64> = self.log.blocks.iter().map(|block| block.file).collect();
        numbers.dedup();
        numbers
    }

    /// The offsets of this file that the log has.
    pub fn range(&self, file: u64) -> Option<Range<u64>> {
        let blocks = &self.log.blocks;
        let first = blocks.partition_point(|block| block.file < file);
        let own = &blocks[first..blocks.partition_point(|block| block.file <= file)];
        Some(own.first()?.offset..end(own.last()?))
    }

    /// Fills `buffer`, unless the file ends before.
    pub fn read_at(&self, file: u64, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let (blocks, mut filled) = (&self.log.blocks, 0);
        let mut current = self.current.lock();
        while filled < buffer.len() {
            let at = offset + filled as u64;
            let index = blocks.partition_point(|block| (block.file, end(block)) <= (file, at));
            let Some(block) = blocks.get(index).filter(|block| block.file == file && block.offset <= at) else { break };
            let content = match current.take() {
                Some((cached, content)) if cached == index => content,
                _ => decompress(block)?,
            };
            let rest = &content[(at - block.offset) as usize..];
            let length = rest.len().min(buffer.len() - filled);
            buffer[filled..filled + length].copy_from_slice(&rest[..length]);
            filled += length;
            *current = Some((index, content));
        }
        Ok(filled)
    }
}

fn decompress(block: &PackedLogBlock) -> io::Result<Vec<u8>> {
    let length = block.length as usize;
    let content = zstd::bulk::decompress(&block.data, length).ok().filter(|content| content.len() == length);
    content.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the archived log is damaged"))
}

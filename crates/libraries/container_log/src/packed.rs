//! The archived form of a log: its files, compressed in independent blocks.
//!
//! Blocks keep their file numbers and offsets, so a reader needs only one of them uncompressed at a time, and a read that
//! started on the node can continue in the archive. A small log has its blocks, and a large one lists [`crate::parts`] that have them.

use std::io;
use std::ops::Range;
use std::path::Path;

use proto::raftsman_v1::{PackedLog, PackedLogBlock};
use shim::output;
use shim::record::Exit;
use zstd::bulk::Compressor;

use super::files::{File, Files};
use super::parts::{self, PART_BYTES_MAX, PARTS_MAX};

/// The compressed size of a log without parts.
pub const LOG_BYTES_MAX: usize = 10 << 20;
/// The size of one upload request.
pub const UPLOAD_BYTES_MAX: usize = 12 << 20;
/// The runs or parts in one upload request.
pub const UPLOAD_RUNS_MAX: usize = 256;
/// The runs in one `PendingLogs`.
pub const PENDING_RUNS_MAX: usize = 5000;

const BLOCKS_MAX: usize = 4096;
const BLOCK_BYTES: u64 = 256 << 10;
const BLOCK_BYTES_MAX: u32 = 1 << 20;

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

/// The log of a run that has these files, still without their content.
pub(crate) fn empty(dir: &Path, numbers: &[u64]) -> PackedLog {
    // A shim creates its first log file before the start record, so this run has lost its log, which is not the same as an empty one.
    let is_lost = numbers.is_empty() && (dir.join("start").exists() || !dir.exists());
    let Ending { not_stored, crashed } = Ending::read(dir);
    PackedLog { not_stored: not_stored || is_lost, crashed, ..PackedLog::default() }
}

/// Compresses the files of a run.
pub(crate) struct Packer {
    files: Files,
    compressor: Compressor<'static>,
}

impl Packer {
    pub fn new(dir: &Path) -> io::Result<Packer> {
        Ok(Packer { files: Files::Directory(dir.to_owned()), compressor: output::compressor()? })
    }

    pub fn open(&self, number: u64) -> io::Result<File> {
        self.files.open(number)?.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the log has been deleted"))
    }

    /// The blocks of a range of a file; one if it is empty.
    pub fn blocks<'a>(
        &'a mut self,
        file: &'a File,
        number: u64,
        range: Range<u64>,
    ) -> impl Iterator<Item = io::Result<PackedLogBlock>> + 'a {
        let Range { start, end } = range;
        (start..end.max(start + 1)).step_by(BLOCK_BYTES as usize).map(move |offset| {
            let mut content = vec![0; (end - offset).min(BLOCK_BYTES) as usize];
            if file.read_at(&mut content, offset)? < content.len() {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the log changed while it was read"));
            }
            let data = if content.is_empty() { Vec::new() } else { self.compressor.compress(&content)? };
            // The compressor allocates for the worst case.
            let data = data.into_boxed_slice().into_vec();
            Ok(PackedLogBlock { file: number, offset, length: content.len() as u32, data })
        })
    }
}

/// Packs the log of a finished run as servers of every release read it. `None`: it needs parts. Blocking.
pub fn pack(run_dir: &Path) -> io::Result<Option<PackedLog>> {
    let numbers = output::numbers(run_dir)?;
    if numbers.windows(2).any(|pair| pair[0] + 1 != pair[1]) {
        return Ok(None);
    }
    let mut packer = Packer::new(run_dir)?;
    let mut blocks = Vec::new();
    let mut bytes = 0;
    for &number in &numbers {
        let file = packer.open(number)?;
        // Only a log with a gap needs the extents, and 0.5.0 would take them for damage.
        let end = file.end()? - file.extent()?.map_or(0, |(_, length)| length as u64);
        for block in packer.blocks(&file, number, 0..end) {
            let block = block?;
            bytes += block.data.len();
            blocks.push(block);
            if bytes > LOG_BYTES_MAX || blocks.len() > BLOCKS_MAX {
                return Ok(None);
            }
        }
    }
    Ok(Some(PackedLog { blocks, ..empty(run_dir, &numbers) }))
}

/// Why a packed log is not valid.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum Invalid {
    #[error("the log exceeds {} MiB or {BLOCKS_MAX} blocks", LOG_BYTES_MAX >> 20)]
    Size,
    #[error("the blocks of the log are too long, or not in order")]
    Blocks,
    #[error("a log may have either blocks or at most {PARTS_MAX} parts, each of at most {} MiB", PART_BYTES_MAX >> 20)]
    Parts,
}

/// A range of one file.
#[derive(Clone, Copy)]
pub(crate) struct Span {
    pub file: u64,
    pub offset: u64,
    pub length: u64,
}

impl Span {
    pub fn end(&self) -> u64 {
        self.offset + self.length
    }
}

/// Of its blocks, or of its parts.
pub(crate) fn spans(log: &PackedLog) -> Vec<Span> {
    let blocks =
        log.blocks.iter().map(|block| Span { file: block.file, offset: block.offset, length: block.length.into() });
    let parts = log.parts.iter().map(|part| Span { file: part.file, offset: part.offset, length: part.length });
    blocks.chain(parts).collect()
}

/// Checks the sizes and the order of the blocks or parts. Their content is checked when it is read.
pub fn validate(log: &PackedLog) -> Result<(), Invalid> {
    if log.blocks.len() > BLOCKS_MAX || log.blocks.iter().map(|block| block.data.len()).sum::<usize>() > LOG_BYTES_MAX {
        return Err(Invalid::Size);
    }
    let has_both = !log.parts.is_empty() && !log.blocks.is_empty();
    if has_both || log.parts.len() > PARTS_MAX || !log.parts.iter().all(parts::is_valid) {
        return Err(Invalid::Parts);
    }
    let spans = spans(log);
    let fits = |span: &Span| span.file.max(span.offset).max(span.length) < 1 << 62;
    let follows = |pair: &[Span]| match pair[0].file.cmp(&pair[1].file) {
        std::cmp::Ordering::Less => pair[1].offset == 0,
        std::cmp::Ordering::Equal => pair[1].offset == pair[0].end(),
        std::cmp::Ordering::Greater => false,
    };
    let is_valid = log.blocks.iter().all(|block| block.length <= BLOCK_BYTES_MAX)
        && spans.iter().all(fits)
        && spans.windows(2).all(follows);
    if is_valid { Ok(()) } else { Err(Invalid::Blocks) }
}

/// Whether the log is valid, and all its own blocks match their checksums.
pub fn is_intact(log: &PackedLog) -> bool {
    validate(log).is_ok() && log.blocks.iter().all(|block| block.length == 0 || decompress(block).is_ok())
}

pub(crate) fn decompress(block: &PackedLogBlock) -> io::Result<Vec<u8>> {
    let length = block.length as usize;
    zstd::bulk::decompress(&block.data, length).ok().filter(|content| content.len() == length).ok_or_else(damaged)
}

pub(crate) fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the archived log is damaged")
}

//! A full output file, compressed in independent blocks so that it can be read from any offset.
//!
//! Each block is a zstd frame after a skippable frame with its two lengths, so `zstd -d` reads the file too.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::sync::{Mutex, PoisonError};

use zstd::bulk::Compressor;
use zstd::zstd_safe::CParameter;

/// Small, because it bounds the memory of the shim and of each reader.
const BLOCK_BYTES: usize = 128 << 10;
const LEVEL: i32 = 1;
/// The magic number of a skippable frame, and the length of its content.
const SKIPPABLE: [u8; 8] = [0x50, 0x2a, 0x4d, 0x18, 8, 0, 0, 0];
const HEADER_BYTES: usize = 16;

/// Its frames have checksums.
pub fn compressor() -> io::Result<Compressor<'static>> {
    let mut compressor = Compressor::new(LEVEL)?;
    compressor.set_parameter(CParameter::ChecksumFlag(true))?;
    Ok(compressor)
}

/// Fails as soon as `is_cancelled`.
pub(super) fn write(from: &mut File, to: &mut File, is_cancelled: impl Fn() -> bool) -> io::Result<()> {
    let mut compressor = compressor()?;
    let mut content = Vec::with_capacity(BLOCK_BYTES);
    while !is_cancelled() {
        content.clear();
        if Read::by_ref(from).take(BLOCK_BYTES as u64).read_to_end(&mut content)? == 0 {
            return Ok(());
        }
        let frame = compressor.compress(&content)?;
        let [length, frame_bytes] = [content.len(), frame.len()].map(|bytes| (bytes as u32).to_le_bytes());
        to.write_all(&[&SKIPPABLE[..], &length, &frame_bytes].concat())?;
        to.write_all(&frame)?;
    }
    Err(io::ErrorKind::Interrupted.into())
}

#[derive(Clone, Copy)]
struct Block {
    /// Of its content, in the uncompressed file.
    offset: u64,
    length: usize,
    /// Of its frame, in the compressed file.
    position: u64,
    frame_bytes: usize,
}

impl Block {
    fn end(&self) -> u64 {
        self.offset + self.length as u64
    }
}

#[derive(Default)]
struct Cache {
    /// `None` until the first read.
    blocks: Option<Vec<Block>>,
    /// The index and the content of the block that was read last.
    current: Option<(usize, Vec<u8>)>,
}

/// An open compressed file. What is damaged reads as zeros, which are no record, so readers report it and go on.
pub struct Compressed {
    file: File,
    cache: Mutex<Cache>,
}

impl Compressed {
    pub(super) fn new(file: File) -> Compressed {
        Compressed { file, cache: Mutex::default() }
    }

    /// The uncompressed length.
    pub(super) fn end(&self) -> io::Result<u64> {
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(self.blocks(&mut cache.blocks)?.last().map_or(0, Block::end))
    }

    /// Fills `buffer`, unless the file ends before.
    pub(super) fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let Cache { blocks, current } = &mut *cache;
        let blocks = self.blocks(blocks)?;
        let mut filled = 0;
        while filled < buffer.len() {
            let at = offset + filled as u64;
            let index = blocks.partition_point(|block| block.end() <= at);
            let Some(block) = blocks.get(index) else { break };
            let content = match current.take() {
                Some((cached, content)) if cached == index => content,
                _ => self.content(block)?,
            };
            let rest = &content[(at - block.offset) as usize..];
            let length = rest.len().min(buffer.len() - filled);
            buffer[filled..filled + length].copy_from_slice(&rest[..length]);
            filled += length;
            *current = Some((index, content));
        }
        Ok(filled)
    }

    fn blocks<'a>(&self, known: &'a mut Option<Vec<Block>>) -> io::Result<&'a [Block]> {
        if known.is_none() {
            *known = Some(self.scan()?);
        }
        Ok(known.as_deref().unwrap_or_default())
    }

    fn scan(&self) -> io::Result<Vec<Block>> {
        let size = self.file.metadata()?.len();
        let mut blocks: Vec<Block> = Vec::new();
        let mut position = 0;
        // An empty file has lost its content too.
        while position < size || blocks.is_empty() {
            let offset = blocks.last().map_or(0, Block::end);
            let mut header = [0; HEADER_BYTES];
            self.file.read_at(&mut header, position)?;
            position += HEADER_BYTES as u64;
            let number = |at: usize| u32::from_le_bytes([0, 1, 2, 3].map(|byte| header[at + byte])) as usize;
            let block = Block { offset, length: number(8), position, frame_bytes: number(12) };
            position += block.frame_bytes as u64;
            let is_valid = header.starts_with(&SKIPPABLE)
                && (1..=BLOCK_BYTES).contains(&block.length)
                && block.frame_bytes <= 2 * BLOCK_BYTES
                && position <= size;
            if !is_valid {
                blocks.push(Block { offset, length: 1, position: 0, frame_bytes: 0 });
                break;
            }
            blocks.push(block);
        }
        Ok(blocks)
    }

    fn content(&self, block: &Block) -> io::Result<Vec<u8>> {
        let mut frame = vec![0; block.frame_bytes];
        self.file.read_exact_at(&mut frame, block.position)?;
        let content = zstd::bulk::decompress(&frame, block.length).ok();
        Ok(content.filter(|content| content.len() == block.length).unwrap_or_else(|| vec![0; block.length]))
    }
}

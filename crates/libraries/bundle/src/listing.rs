//! Lists the first regular files of a bundle, and reads one of them. It follows the headers, and skips the chunks between them.

use std::ops::Range;

use crate::lines::{BLOCK, Chunks, Lines, parse_header};

const FILES_MAX: usize = 200;
/// Headers of any kind.
const HEADERS_MAX: usize = 2000;
/// The chunks from which headers are read.
const CHUNKS_MAX: usize = 32;
const PATH_BYTES_MAX: u64 = 4096;
const TYPE_FLAG: usize = 156;

/// A regular file of a bundle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// It may contain any character.
    pub path: String,
    content: Range<u64>,
}

impl File {
    pub fn bytes(&self) -> u64 {
        self.content.end - self.content.start
    }
}

#[derive(Debug, Default)]
pub struct Listing {
    pub files: Vec<File>,
    /// It ended at a limit or at a damaged entry, so the bundle may have more files.
    pub is_truncated: bool,
}

impl<C: Chunks> Lines<C> {
    pub async fn list(&mut self) -> Result<Listing, C::Error> {
        let mut listing = Listing::default();
        let mut offset = 0;
        let mut long_name = None;
        let mut chunks = Vec::new();
        for _ in 0..HEADERS_MAX {
            chunks.push(self.chunk_at(offset));
            chunks.dedup();
            if chunks.len() > CHUNKS_MAX {
                break;
            }
            let header = self.read(offset..offset + BLOCK, None).await?;
            if header.iter().all(|byte| *byte == 0) {
                return Ok(listing);
            }
            let Some((name, size)) = parse_header(&header) else { break };
            let content = offset + BLOCK..offset + BLOCK + size;
            if content.end > self.size() || listing.files.len() == FILES_MAX {
                break;
            }
            offset = content.end.next_multiple_of(BLOCK);
            match header[TYPE_FLAG] {
                // GNU tar's long name of the next entry.
                b'L' => {
                    let name = self.read(content.start..content.start + size.min(PATH_BYTES_MAX), None).await?;
                    long_name = name.split(|byte| *byte == 0).next().map(<[u8]>::to_vec);
                }
                // Other extensions of the next entry.
                b'K' | b'x' => {}
                b'0' | 0 => {
                    let path = String::from_utf8_lossy(&long_name.take().unwrap_or(name)).into_owned();
                    listing.files.push(File { path, content });
                }
                _ => long_name = None,
            }
        }
        Ok(Listing { is_truncated: true, ..listing })
    }

    /// The whole file, whose size the caller has checked.
    pub async fn content(&mut self, file: &File) -> Result<Vec<u8>, C::Error> {
        self.read(file.content.clone(), None).await
    }
}

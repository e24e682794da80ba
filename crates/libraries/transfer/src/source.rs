//! A bundle to be uploaded: its index, and where its chunks can be read again.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bundle::chunk;
use file_tree::{Archive, END_BYTES};
use futures::{StreamExt, stream};
use proto::raftsman_v1::{BundleChunk, BundleIndex};
use tokio::io::AsyncReadExt;

use crate::chunking::cut;
use crate::error::Error;
use crate::session::{PARALLEL, blocking};
use crate::stream::{Cursor, Reader, Reopen};

/// A stream up to this size stays in memory, because reopening it starts a process.
const KEPT_BYTES_MAX: u64 = 64 << 10;

#[derive(Clone)]
pub struct Source {
    origin: Origin,
    ranges: Arc<[Range<u64>]>,
    pub(crate) index: Arc<BundleIndex>,
}

#[derive(Clone)]
enum Origin {
    Seekable(Arc<Content>),
    Stream(Arc<Reopen>),
}

enum Content {
    Tar(File),
    /// One chunk of a stream.
    Chunk(Vec<u8>),
    Tree(Arc<Archive>),
}

impl Content {
    /// See [`Archive::read`].
    fn read(&self, range: Range<u64>) -> Result<(Vec<u8>, Option<PathBuf>), file_tree::Error> {
        match self {
            Content::Tree(archive) => archive.read(range),
            Content::Chunk(data) => Ok((data.clone(), None)),
            Content::Tar(file) => {
                let mut data = vec![0; (range.end - range.start) as usize];
                file.read_exact_at(&mut data, range.start).map_err(file_tree::Error::Archive)?;
                Ok((data, None))
            }
        }
    }
}

impl Source {
    /// Hashes a tar file, which must not change afterwards. It may be renamed or deleted.
    pub async fn from_tar(path: &Path) -> Result<Source, Error> {
        Source::from_open_tar(File::open(path).map_err(file_tree::Error::reading(path))?).await
    }

    pub async fn from_open_tar(file: File) -> Result<Source, Error> {
        Source::from_tar_within(file, chunk::BYTES_MAX).await
    }

    /// The same with the limit of a checkpoint.
    pub async fn from_checkpoint(file: File) -> Result<Source, Error> {
        Source::from_tar_within(file, chunk::CHECKPOINT_BYTES_MAX).await
    }

    async fn from_tar_within(file: File, limit: u64) -> Result<Source, Error> {
        let bytes = file.metadata().map_err(file_tree::Error::Archive)?.len();
        if bytes > limit {
            return Err(chunk::Error::TooLarge { bytes, limit }.into());
        }
        // An agent hashes the results of many Pods at once, so each gets one thread and one buffer.
        Source::hash(Content::Tar(file), cut([(&b""[..], bytes)]), 1, &|_| {}).await
    }

    /// Hashes files where they are. `on_read` gets the size of each finished chunk.
    pub async fn from_archive(archive: Arc<Archive>, on_read: &(dyn Fn(u64) + Sync)) -> Result<Source, Error> {
        let ranges = {
            let parts =
                archive.entries().iter().map(|entry| (entry.name.as_os_str().as_bytes(), entry.archived_bytes()));
            cut(parts.chain([(&b""[..], END_BYTES)]))
        };
        Source::hash(Content::Tree(archive), ranges, PARALLEL, on_read).await
    }

    /// Hashes a tar archive, and keeps only a small one. `reopen` must produce the same bytes. `None`: the stream is empty.
    pub async fn from_stream(
        mut reader: Reader,
        reopen: impl Fn() -> io::Result<Reader> + Send + Sync + 'static,
    ) -> Result<Option<Source>, Error> {
        let (mut index, mut ranges, mut end) = (BundleIndex::default(), Vec::new(), 0);
        while end <= chunk::CHECKPOINT_BYTES_MAX {
            let mut data = Vec::with_capacity(chunk::CHUNK_BYTES_MAX);
            let read = (&mut reader).take(chunk::CHUNK_BYTES_MAX as u64).read_to_end(&mut data).await;
            let size = read.map_err(file_tree::Error::Archive)? as u64;
            if size == 0 {
                break;
            }
            if end + size <= KEPT_BYTES_MAX {
                data.shrink_to_fit();
                return Source::hash(Content::Chunk(data), Vec::from_iter(Some(0..size)), 1, &|_| {}).await.map(Some);
            }
            index.chunks.push(blocking(move || chunk::describe(&data)).await);
            ranges.push(end..end + size);
            end += size;
        }
        if end == 0 {
            return Ok(None);
        }
        chunk::validate(&index, chunk::CHECKPOINT_BYTES_MAX)?;
        let origin = Origin::Stream(Arc::new(Box::new(reopen)));
        Ok(Some(Source { origin, ranges: ranges.into(), index: Arc::new(index) }))
    }

    async fn hash(
        content: Content,
        ranges: Vec<Range<u64>>,
        threads: usize,
        on_read: &(dyn Fn(u64) + Sync),
    ) -> Result<Source, Error> {
        let (content, mut index) = (Arc::new(content), BundleIndex::default());
        let describe = |range| {
            let content = content.clone();
            blocking(move || match content.read(range)? {
                (data, None) => Ok(chunk::describe(&data)),
                (_, Some(modified)) => Err(file_tree::Error::Changed(modified)),
            })
        };
        let mut chunks = stream::iter(ranges.clone()).map(describe).buffered(threads);
        while let Some(chunk) = chunks.next().await.transpose()? {
            on_read(chunk.size.into());
            index.chunks.push(chunk);
        }
        chunk::validate(&index, chunk::CHECKPOINT_BYTES_MAX)?;
        Ok(Source { origin: Origin::Seekable(content.clone()), ranges: ranges.into(), index: Arc::new(index) })
    }

    /// The size of the tar archive.
    pub fn bytes(&self) -> u64 {
        chunk::bytes(&self.index)
    }

    pub fn digest(&self) -> String {
        chunk::digest(&self.index)
    }

    /// The positions of one `cursor` must ascend.
    pub(crate) async fn chunk(&self, cursor: &mut Cursor, position: usize) -> Result<Chunk, Error> {
        let range = self.ranges[position].clone();
        let content = match &self.origin {
            Origin::Seekable(content) => content.clone(),
            Origin::Stream(reopen) => {
                Arc::new(Content::Chunk(cursor.read(reopen, range.clone()).await.map_err(file_tree::Error::Archive)?))
            }
        };
        Ok(Chunk { content, range, expected: self.index.chunks[position].clone() })
    }
}

/// A chunk that can be sent repeatedly. Only that of a stream holds its data.
#[derive(Clone)]
pub(crate) struct Chunk {
    content: Arc<Content>,
    range: Range<u64>,
    expected: BundleChunk,
}

impl Chunk {
    /// As it is sent. A file that was only touched or appended to since it was hashed still has the right bytes.
    pub async fn compressed(self) -> Result<Vec<u8>, Error> {
        blocking(move || match self.content.read(self.range)? {
            (data, Some(modified)) if chunk::describe(&data) != self.expected => {
                Err(file_tree::Error::Changed(modified).into())
            }
            (data, _) => Ok(chunk::compress(&data)),
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use file_tree::{Entry, Root};

    use super::*;

    async fn compressed(source: &Source, cursor: &mut Cursor, position: usize) -> Result<Vec<u8>, Error> {
        source.chunk(cursor, position).await?.compressed().await
    }

    #[tokio::test]
    async fn a_stream_is_read_again_for_the_chunks_that_are_missing() {
        let open = |chunks: u8| -> Reader {
            let parts = Vec::from_iter((0..chunks).map(|byte| vec![byte; chunk::CHUNK_BYTES_MAX - 1]));
            Box::new(io::Cursor::new(parts.concat()))
        };
        assert!(Source::from_stream(open(0), move || Ok(open(0))).await.unwrap().is_none());
        let source = Source::from_stream(open(4), move || Ok(open(4))).await.unwrap().unwrap();
        let mut cursor = Cursor::default();
        for position in [1, 3] {
            let frame = compressed(&source, &mut cursor, position).await.unwrap();
            assert!(chunk::decompress(&source.index.chunks[position], &frame).is_ok());
        }
        let cut_short = Source::from_stream(open(2), move || Ok(open(1))).await.unwrap().unwrap();
        assert!(compressed(&cut_short, &mut Cursor::default(), 1).await.is_err());
    }

    #[tokio::test]
    async fn only_a_small_stream_is_sent_without_reopening_it() {
        for bytes in [KEPT_BYTES_MAX, KEPT_BYTES_MAX + 1] {
            let reader = Box::new(io::Cursor::new(vec![7; bytes as usize]));
            let source = Source::from_stream(reader, || Err(io::Error::other("reopened"))).await.unwrap().unwrap();
            let frame = compressed(&source, &mut Cursor::default(), 0).await;
            let is_sent = frame.is_ok_and(|frame| chunk::decompress(&source.index.chunks[0], &frame).is_ok());
            assert_eq!((source.bytes(), is_sent), (bytes, bytes == KEPT_BYTES_MAX));
        }
    }

    #[tokio::test]
    async fn only_the_bytes_that_were_hashed_are_sent() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "one").unwrap();
        let root = Arc::new(Root { source: file.path().into(), name: "log".into() });
        let mut archive = Archive::default();
        archive.push(Entry::new(&root, &root.name, &file.path().metadata().unwrap()).unwrap());
        let archive = Arc::new(archive);
        let source = Source::from_archive(archive.clone(), &|_| {}).await.unwrap();
        let is_changed = |error| matches!(error, Error::Tree(file_tree::Error::Changed(path)) if path == file.path());

        std::fs::write(&file, "one two").unwrap();
        assert!(
            chunk::decompress(&source.index.chunks[0], &compressed(&source, &mut Cursor::default(), 0).await.unwrap())
                .is_ok()
        );
        assert!(Source::from_archive(archive, &|_| {}).await.is_err_and(is_changed));
        std::fs::write(&file, "three").unwrap();
        assert!(compressed(&source, &mut Cursor::default(), 0).await.is_err_and(is_changed));
    }
}
